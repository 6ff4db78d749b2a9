//! Four stock clients at every listener of the secured node. Only `alice` may use the topic, so a
//! login that ends with `ok` has also led to the right principal.

use std::fs;
use std::path::Path;

use millrace_testkit::Properties;
use millrace_testkit::certificates::{self, Authority, Store};

use crate::Case;
use crate::bench::Bench;
use crate::golden::base64;
use crate::issuer::Issuer;
use crate::programs::Client;
use crate::secured::{self, AUDIENCE, MECHANISMS, PASSWORD, SCRAM, STORES, password};
use crate::tool_tokens::Token;

pub const CASES: &[Case] = &[
    ("secured_logins_of_java", |bench| check(bench, Client::Java)),
    ("secured_logins_of_librdkafka", |bench| check(bench, Client::Librdkafka)),
    ("secured_logins_of_franz_go", |bench| check(bench, Client::FranzGo)),
    ("secured_logins_of_kafka_python", |bench| check(bench, Client::KafkaPython)),
];

/// A listener, credentials, and what must come of them.
struct Attempt(&'static str, Properties, Outcome);

#[derive(Debug)]
enum Outcome {
    Served,
    /// The client is logged in, and may not use the topic.
    Denied,
    /// The login fails with these words in the client's error.
    Refused(String),
}

use Outcome::{Denied, Refused, Served};

fn check(bench: &mut Bench, client: Client) {
    let topic = format!("logins-{client:?}");
    let rights = "--add --allow-principal User:alice --producer --consumer";
    bench
        .run("kafka-acls.sh", &format!("{rights} --topic {topic} --group {topic}"))
        .expect_success();
    let token = Token::create(bench, "--owner-principal User:alice");
    bench.make_spread_topic(&topic, 1);
    let other_authority = Authority::new("Shop CA");
    let other_issuer = Issuer::new();

    let mut attempts = with_certificates(&bench.keys().authority, &other_authority, client);
    attempts.extend(with_passwords());
    attempts.extend(with_signed_tokens(&bench.keys().issuer, &other_issuer));
    // The other two clients cannot send SCRAM extensions.
    if matches!(client, Client::Java | Client::FranzGo) {
        attempts.extend(with_delegation_token(&token));
    }
    let logins = attempts.iter().map(|Attempt(listener, credentials, _)| {
        bench.client(listener).and(credentials).with("topic", &topic)
    });
    let logins: Vec<Properties> = logins.collect();

    let mut wrong = String::new();
    for (found, Attempt(listener, credentials, expected)) in
        client.log_in(bench, &logins).iter().zip(&attempts)
    {
        let is_right = match expected {
            Served => found == "ok",
            Denied => found.starts_with("denied:"),
            // This client drops an answer that it reads together with the end of the connection.
            Refused(_)
                if client == Client::KafkaPython && found.ends_with("socket disconnected") =>
            {
                found.starts_with("refused:")
            }
            Refused(words) => {
                found.starts_with("refused:")
                    && found.to_lowercase().contains(&words.to_lowercase())
            }
        };
        if !is_right {
            wrong += &format!("{listener}: expected {expected:?}, found {found}\n{credentials}\n");
        }
    }
    assert!(wrong.is_empty(), "{wrong}");
    // Stock Kafka logs a token whose signature it refuses.
    if bench.cluster.system().is_millrace() {
        expect_no_secret(bench, &token, &logins);
    }
}

fn with_certificates(trusted: &Authority, other: &Authority, client: Client) -> Vec<Attempt> {
    let issue = |authority: &Authority, name: &str, days| {
        authority.issue_for(
            &format!("{name}-{days}-{client:?}"),
            &format!("/O=Shop/CN={name}"),
            days,
        )
    };
    let alice = issue(trusted, "Alice", 1);
    let mut attempts = Vec::new();
    for (listener, store) in STORES {
        // Where the client can read the listener's type of store, it uses that type too.
        let credentials = match (client, store) {
            (Client::Java, Store::Jks | Store::Pkcs12) => {
                alice.key_store(store).and(&trusted.trust_store(store))
            }
            (Client::Java, _) | (Client::Librdkafka, Store::Pkcs12) => alice.key_store(store),
            _ => alice.key_store(Store::Pem),
        };
        attempts.push(Attempt(listener, credentials, Served));
    }
    let alert = if client == Client::FranzGo { "remote error: tls" } else { "alert" };
    let bob = issue(trusted, "Bob", 1).key_store(Store::Pem);
    attempts.extend([
        // The login names the principal, and the certificate does not.
        Attempt("BOTH", password(SCRAM, "alice", PASSWORD).and(&bob), Served),
        Attempt("PEM", bob, Denied),
        // With TLS 1.2 a client gets the alert during its handshake.
        Attempt("JKS", Properties::new(), Refused(alert.into())),
        Attempt("JKS", issue(other, "Alice", 1).key_store(Store::Pem), Refused(alert.into())),
    ]);
    attempts
}

fn with_passwords() -> Vec<Attempt> {
    let mut attempts = vec![
        Attempt("CLEAR", password(SCRAM, "alice", PASSWORD), Served),
        Attempt("CLEAR", password("PLAIN", "alice", PASSWORD), Refused("mechanism".into())),
        Attempt(
            "BRIEF",
            password(SCRAM, "alice", PASSWORD).with("session.ms", secured::SESSION_MS),
            Served,
        ),
        Attempt("SASL", password(SCRAM, "bob", PASSWORD), Denied),
    ];
    for mechanism in MECHANISMS {
        attempts.extend([
            Attempt("SASL", password(mechanism, "alice", PASSWORD), Served),
            Attempt("SASL", password(mechanism, "alice", "guessed"), invalid(mechanism)),
            Attempt("SASL", password(mechanism, "unknown", PASSWORD), invalid(mechanism)),
        ]);
    }
    attempts
}

fn with_signed_tokens(trusted: &Issuer, other: &Issuer) -> [Attempt; 3] {
    [
        (trusted.token("alice", AUDIENCE), Served),
        (trusted.token("alice", "billing"), Refused("invalid_token".into())),
        (other.token("alice", AUDIENCE), Refused("invalid_token".into())),
    ]
    .map(|(url, outcome)| Attempt("SASL", secured::bearer_token(&url), outcome))
}

fn with_delegation_token(Token { id, hmac }: &Token) -> [Attempt; 4] {
    [
        Attempt("SASL", secured::delegation_token("SCRAM-SHA-256", id, hmac), Served),
        Attempt("SASL", secured::delegation_token(SCRAM, id, hmac), Served),
        Attempt("SASL", secured::delegation_token(SCRAM, id, "guessed"), invalid(SCRAM)),
        Attempt("SASL", password(SCRAM, id, hmac), invalid(SCRAM)),
    ]
}

/// Kafka's words for a wrong password and for an unknown user.
fn invalid(mechanism: &str) -> Outcome {
    Refused(match mechanism {
        "PLAIN" => "Authentication failed: Invalid username or password".to_owned(),
        _ => format!(
            "Authentication failed during authentication due to invalid credentials with SASL \
             mechanism {mechanism}"
        ),
    })
}

/// No secret that was used is in the node's log, data, command line or described configs
/// (CVE-2019-12399, CVE-2026-33558).
fn expect_no_secret(bench: &mut Bench, token: &Token, logins: &[Properties]) {
    let described = bench.run("kafka-configs.sh", "--describe --all --broker 1").expect_success();
    let node = bench.cluster.node(1);
    let places = [
        ("described configs", described.output),
        ("log", node.output()),
        ("command line", text_of(Path::new(&format!("/proc/{}/cmdline", node.pid())))),
        ("data", text_of(node.data())),
    ];
    let mut secrets = [PASSWORD, secured::TOKEN_KEY, certificates::PASSWORD, &token.hmac]
        .map(str::to_owned)
        .to_vec();
    secrets.push(String::from_utf8_lossy(&base64::decode(&token.hmac)).into_owned());
    secrets.extend(text_of(&bench.keys().node.key()).lines().nth(1).map(str::to_owned));
    let urls = logins.iter().filter_map(|login| login.get("sasl.oauthbearer.token.endpoint.url"));
    secrets.extend(urls.map(|url| text_of(Path::new(url.trim_start_matches("file:")))));
    for (place, text) in places {
        for secret in &secrets {
            assert!(!text.contains(secret), "{secret} is in the node's {place}");
        }
    }
}

/// A file, or all files below a folder except the indexes, which are large and hold only numbers.
fn text_of(path: &Path) -> String {
    match fs::read_dir(path) {
        Ok(entries) => entries.flatten().map(|entry| text_of(&entry.path())).collect(),
        Err(_) if path.to_string_lossy().ends_with("index") => String::new(),
        Err(_) => String::from_utf8_lossy(&fs::read(path).unwrap_or_default()).into_owned(),
    }
}

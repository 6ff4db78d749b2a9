//! A person has the same rights in the console as at the brokers, or fewer.

use millrace_client::this_host;
use millrace_host::tls::Tls;
use millrace_security::LoginModule;
use millrace_testkit::{ports, wait};
use serde_json::{Value, json};

use super::{Browser, CHANGES};
use crate::{MINUTE, Node};

const STORES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../host/src/tls/stores");
const TOKENS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../security/src/tests");
const SCRAM: &str = "SCRAM-SHA-256";

/// A node with a console at `url` for one of the listeners SSL and LOGIN. The node's certificate
/// and `admin` are super users.
fn launch(url: &str, listener: &str, more: &str) -> Node {
    let controller = ports::free();
    let ssl = ports::free();
    let sasl = ports::free();
    let properties = format!(
        "listeners=CONTROLLER://127.0.0.1:{controller},SSL://127.0.0.1:{ssl},LOGIN://127.0.0.1:{sasl}
         listener.security.protocol.map=CONTROLLER:SSL,SSL:SSL,LOGIN:SASL_SSL
         inter.broker.listener.name=SSL\nssl.client.auth=requested
         ssl.principal.mapping.rules=RULE:^.*$/node/
         ssl.truststore.type=PEM\nssl.truststore.location={STORES}/ca.pem
         ssl.keystore.location={STORES}/node.jks\nssl.keystore.password=store-secret
         sasl.enabled.mechanisms=PLAIN,{SCRAM},OAUTHBEARER
         listener.name.login.plain.sasl.jaas.config={} required user_admin=pencil;
         sasl.oauthbearer.jwks.endpoint.url=file:{TOKENS}/keys.json
         sasl.oauthbearer.expected.issuer=idp\nsasl.oauthbearer.expected.audience=kafka
         authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer
         super.users=User:node;User:admin
         millrace.console.listener={url}\nmillrace.console.broker.listener.name={listener}
         {CHANGES}\n{more}\n",
        LoginModule::Plain.class()
    );
    Node::launch(1, &[controller], &properties)
}

/// Without a `key` of its own, the console has that of the broker.
fn start_with_https(listener: &str, key: &str) -> (Node, Browser) {
    let port = ports::free();
    let mut node = launch(&format!("https://127.0.0.1:{port}"), listener, key);
    node.wait_logged("Kafka Server started");
    let authority = format!("{STORES}/ca.pem");
    let trust = |name: &str| match name {
        "ssl.truststore.type" => Some("PEM"),
        "ssl.truststore.location" => Some(authority.as_str()),
        _ => None,
    };
    let tls = Tls::load(&trust, &*this_host().disk).unwrap();
    (node, Browser { tls: Some(tls), ..Browser::new(port) })
}

fn password(mechanism: &str, user: &str) -> Value {
    json!({"mechanism": mechanism, "user": user, "password": "pencil"})
}

async fn log_in(browser: &Browser, credential: Value) -> Browser {
    let answer = browser.call("login", &credential).await;
    assert_eq!(answer.status, 200, "{}", answer.body);
    let line = answer.head.lines().find_map(|line| line.strip_prefix("set-cookie: ")).unwrap();
    let (cookie, attributes) = line.split_once("; ").unwrap();
    assert_eq!(attributes, "Path=/; HttpOnly; SameSite=Strict; Secure");
    browser.with(&format!("cookie: other=ü; {cookie}"))
}

fn acl(permission: &str, user: &str, operation: &str, host: &str) -> Value {
    json!({
        "resource_type": "TOPIC", "name": "orders", "pattern": "LITERAL", "host": host,
        "principal": format!("User:{user}"), "operation": operation, "permission": permission,
    })
}

#[tokio::test]
async fn the_brokers_decide_by_the_login_of_the_person() {
    let key = format!(
        "millrace.console.ssl.keystore.location={STORES}/node.jks
         millrace.console.ssl.keystore.password=store-secret"
    );
    let (mut node, stranger) = start_with_https("LOGIN", &key);
    assert_eq!(stranger.get("session").await["logged_in"], false);
    stranger.fails("cluster", Value::Null, "login").await;
    stranger.fails("topics/create", json!({"topic": "orders"}), "login").await;
    stranger.fails("login", password("PLAIN", "alice"), "login").await;
    stranger.fails("login", password("MILLRACE-NODE", "1"), "invalid").await;
    let admin = log_in(&stranger, password("PLAIN", "admin")).await;
    for topic in ["orders", "wages", "orders", "wages"] {
        admin.call("topics/create", &json!({"topic": topic})).await;
        admin.post("messages/produce", json!({"topic": topic, "value": "x"})).await;
    }
    admin.post("users/set", password(SCRAM, "alice")).await;
    assert_eq!(admin.column("users", "user").await, json!(["alice"]));
    admin.post("acls/create", acl("ALLOW", "alice", "DESCRIBE", "*")).await;
    assert_eq!(
        admin.get("acls?q=ALICE").await["items"],
        json!([acl("ALLOW", "alice", "DESCRIBE", "*")])
    );

    let alice = log_in(&stranger, password(SCRAM, "alice")).await;
    assert_eq!(alice.column("topics", "name").await, json!(["orders"]));
    assert_eq!(alice.get("cluster").await["topics"], 1);
    assert_eq!(alice.get("topic?topic=orders").await["operations"], json!(["DESCRIBE"]));
    let page = admin.get("messages?topic=orders&limit=1").await;
    let reads = "topic?topic=wages messages?topic=orders disks?broker=1 quorum acls users \
                 group?group=g configs?kind=broker&name=1 messages?topic=orders&cursor=";
    for path in format!("{reads}{}", page["cursor"].as_str().unwrap()).split(' ') {
        alice.fails(path, Value::Null, "denied").await;
    }
    alice.fails("messages/produce", json!({"topic": "orders"}), "denied").await;
    let record = json!({"topic": "orders", "partition": 0, "offset": 0});
    alice.fails("messages/resend", record, "denied").await;
    alice.fails("topics/delete", json!({"topic": "orders"}), "denied").await;
    alice.fails("acls/create", acl("ALLOW", "alice", "ALL", "*"), "denied").await;
    alice.fails("users/set", password(SCRAM, "admin"), "denied").await;
    // The audit log names the client.
    node.wait_logged("millrace-console");

    let tokens: Value =
        serde_json::from_slice(&std::fs::read(format!("{TOKENS}/tokens.json")).unwrap()).unwrap();
    let token = tokens["RS256"].as_str().unwrap();
    let bearer = |token| json!({"mechanism": "OAUTHBEARER", "token": token});
    stranger.fails("login", bearer(&token[..token.len() - 6]), "login").await;
    let by_token = log_in(&stranger, bearer(token)).await;
    check_acls_by_host(&admin, &by_token).await;

    admin.post("users/delete", json!({"user": "alice", "mechanism": SCRAM})).await;
    alice.fails("topics", Value::Null, "login").await;
    let shown = admin.get("configs?kind=broker&name=1").await.to_string() + &node.process.output();
    assert!(["pencil", "store-secret", token].iter().all(|secret| !shown.contains(secret)));
    admin.post("logout", json!({})).await;
    admin.fails("topics", Value::Null, "login").await;
}

async fn check_acls_by_host(admin: &Browser, alice: &Browser) {
    let proxied = alice.with("x-forwarded-for: 127.0.0.1");
    for (rule, errors) in [
        (acl("ALLOW", "alice", "READ", "*"), [None, None]),
        (acl("ALLOW", "alice", "READ", "127.0.0.1"), [None, Some("guard")]),
        (acl("ALLOW", "alice", "READ", "127.0.0.2"), [Some("guard"); 2]),
        (acl("ALLOW", "alice", "DESCRIBE", "127.0.0.2"), [Some("denied"); 2]),
        (acl("ALLOW", "bob", "READ", "127.0.0.2"), [Some("denied"); 2]),
        (acl("DENY", "*", "WRITE", "127.0.0.0/8"), [Some("guard"); 2]),
        (acl("DENY", "alice", "WRITE", "127.0.0.2"), [Some("denied"), Some("guard")]),
    ] {
        admin.post("acls/create", rule.clone()).await;
        for (browser, error) in [alice, &proxied].into_iter().zip(errors) {
            let answer = browser.call("messages?topic=orders", &Value::Null).await;
            assert_eq!(answer.body["error"].as_str(), error, "{rule}");
        }
        admin.post("acls/delete", rule).await;
    }
}

#[tokio::test]
async fn no_certificate_is_lent_to_a_visitor() {
    let (_node, visitor) = start_with_https("SSL", "");
    assert_eq!(visitor.get("cluster").await["operations"], json!([]));
    visitor.fails("topics/create", json!({"topic": "orders"}), "denied").await;
}

#[test]
fn unsafe_settings_end_the_start() {
    const OWN_KEY: &str = "millrace.console.ssl.keystore.location=missing.jks";
    for (url, listener, more, words) in [
        ("http://0.0.0.0:0", "LOGIN", "", "passwords without TLS"),
        ("http://127.0.0.1:0", "", "", "one of SSL, LOGIN"),
        ("http://127.0.0.1:0", "SSL", "ssl.client.auth=required", "cannot log a person in"),
        ("http://127.0.0.1:0", "LOGIN", OWN_KEY, "set both or neither"),
        // The broker's key does not stand in for a key that is wrong.
        ("https://127.0.0.1:0", "LOGIN", OWN_KEY, "Check millrace.console.ssl."),
        ("", "LOGIN", "millrace.console.read.only=true", "millrace.console.read.only"),
    ] {
        let mut node = launch(url, listener, more);
        wait::until("the node's end", MINUTE, || {
            if node.process.is_running() { Err(node.process.output()) } else { Ok(()) }
        });
        assert!(node.process.output().contains(words), "{}", node.process.output());
    }
}

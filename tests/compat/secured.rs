//! One node with an authorizer and a listener for every way to connect, and its clients' properties.
//!
//! | listener | protocol | |
//! |---|---|---|
//! | `JKS`, `PKCS12`, `PEM`, `INLINE` | SSL | stores of this type; clients need a certificate; `JKS` speaks TLS 1.2 |
//! | `SASL` | SASL_SSL | all mechanisms |
//! | `BOTH` | SASL_SSL | clients need a certificate and SCRAM-SHA-512 |
//! | `CLEAR` | SASL_PLAINTEXT | SCRAM-SHA-512 only |
//! | `BRIEF` | SASL_SSL | sessions last [`SESSION_MS`] |

use millrace_testkit::certificates::{Authority, Identity, Store};
use millrace_testkit::{Cluster, Options, Properties};

use crate::issuer::{self, Issuer};

/// The SSL listeners.
pub const STORES: [(&str, Store); 4] = [
    ("JKS", Store::Jks),
    ("PKCS12", Store::Pkcs12),
    ("PEM", Store::Pem),
    ("INLINE", Store::Inline),
];

/// The mechanism of the tools.
pub const SCRAM: &str = "SCRAM-SHA-512";

/// The mechanisms by which `admin` (a super user), `alice` and `bob` log in with [`PASSWORD`].
pub const MECHANISMS: [&str; 3] = ["PLAIN", "SCRAM-SHA-256", SCRAM];

/// The password of all users.
pub const PASSWORD: &str = "open-sesame";

/// The node's `delegation.token.secret.key`.
pub const TOKEN_KEY: &str = "key-of-all-tokens";

/// The audience that the node expects in signed tokens.
pub const AUDIENCE: &str = "kafka";

/// How long a login holds at the listener `BRIEF`.
pub const SESSION_MS: &str = "2500";

const USERS: [&str; 3] = ["admin", "alice", "bob"];
const PACKAGE: &str = "org.apache.kafka.common.security";

/// What the node trusts.
pub struct Keys {
    pub authority: Authority,
    pub issuer: Issuer,
    /// The node's own certificate.
    pub node: Identity,
}

impl Keys {
    pub fn new() -> Keys {
        let authority = Authority::new("Shop CA");
        Keys { node: authority.issue("node"), authority, issuer: Issuer::new() }
    }

    /// The node. Millrace logs at trace level, so that a case can search its output for secrets.
    pub fn options(&self) -> Options {
        let stores = |store| self.node.key_store(store).and(&self.authority.trust_store(store));
        let key_set = self.issuer.key_set();
        let allowed = format!("-Dorg.apache.kafka.sasl.oauthbearer.allowed.urls={key_set}");
        let mut options = Options::three()
            .nodes(1)
            .variable("KAFKA_OPTS", &allowed)
            .variable("RUST_LOG", "trace,openraft=info")
            .with(
                "authorizer.class.name",
                "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
            )
            .with("super.users", "User:admin;User:ANONYMOUS")
            .with("ssl.client.auth", "required")
            .with("ssl.principal.mapping.rules", "RULE:^CN=(.*),O=Shop$/$1/L,DEFAULT")
            .with("delegation.token.secret.key", TOKEN_KEY)
            .with("offsets.topic.num.partitions", "1")
            .with("transaction.state.log.num.partitions", "1")
            .with("listener.name.jks.ssl.enabled.protocols", "TLSv1.2")
            .with("listener.name.both.ssl.client.auth", "required")
            .with("listener.name.brief.scram-sha-512.connections.max.reauth.ms", SESSION_MS);
        for (name, store) in STORES {
            options = options.listener(name, "SSL").with_all(&stores(store).for_listener(name));
        }
        let scram = Properties::new()
            .with("sasl.enabled.mechanisms", SCRAM)
            .with("scram-sha-512.sasl.jaas.config", jaas(SCRAM, ""));
        for name in ["SASL", "BOTH", "BRIEF"] {
            let properties = stores(Store::Pem).and(&scram).for_listener(name);
            options = options.listener(name, "SASL_SSL").with_all(&properties);
        }
        for user in USERS {
            options = options
                .scram_user("SCRAM-SHA-256", user, PASSWORD)
                .scram_user(SCRAM, user, PASSWORD);
        }
        options
            .listener("CLEAR", "SASL_PLAINTEXT")
            .with_all(&scram.for_listener("CLEAR"))
            .with_all(&other_mechanisms(&key_set).for_listener("SASL"))
    }

    /// The properties of a client of this listener, without credentials.
    pub fn client(&self, cluster: &Cluster, listener: &str) -> Properties {
        let protocol = match listener {
            "CLEAR" => "SASL_PLAINTEXT",
            "SASL" | "BOTH" | "BRIEF" => "SASL_SSL",
            _ => "SSL",
        };
        self.authority
            .trust_store(Store::Pem)
            .with("bootstrap.servers", cluster.bootstrap_of(listener))
            .with("security.protocol", protocol)
    }
}

/// A client's properties for a login with a password.
pub fn password(mechanism: &str, user: &str, password: &str) -> Properties {
    login(mechanism, &format!(r#"username="{user}" password="{password}""#))
}

/// A client's properties for a login with a delegation token.
pub fn delegation_token(mechanism: &str, id: &str, hmac: &str) -> Properties {
    login(mechanism, &format!(r#"username="{id}" password="{hmac}" tokenauth="true""#))
}

/// A client's properties for a login with the signed token at a `file:` URL.
pub fn bearer_token(url: &str) -> Properties {
    let handler = format!("{PACKAGE}.oauthbearer.OAuthBearerLoginCallbackHandler");
    login("OAUTHBEARER", "")
        .with("sasl.login.callback.handler.class", handler)
        .with("sasl.oauthbearer.token.endpoint.url", url)
}

fn login(mechanism: &str, options: &str) -> Properties {
    Properties::new()
        .with("sasl.mechanism", mechanism)
        .with("sasl.jaas.config", jaas(mechanism, options))
}

fn other_mechanisms(key_set: &str) -> Properties {
    let users = USERS.map(|user| format!(r#"user_{user}="{PASSWORD}""#)).join(" ");
    let handler = format!("{PACKAGE}.oauthbearer.OAuthBearerValidatorCallbackHandler");
    Properties::new()
        .with("sasl.enabled.mechanisms", MECHANISMS.join(",") + ",OAUTHBEARER")
        .with("plain.sasl.jaas.config", jaas("PLAIN", &users))
        .with("scram-sha-256.sasl.jaas.config", jaas("SCRAM-SHA-256", ""))
        .with("oauthbearer.sasl.jaas.config", jaas("OAUTHBEARER", ""))
        .with("oauthbearer.sasl.server.callback.handler.class", handler)
        .with("sasl.oauthbearer.jwks.endpoint.url", key_set)
        .with("sasl.oauthbearer.expected.issuer", issuer::NAME)
        .with("sasl.oauthbearer.expected.audience", AUDIENCE)
}

fn jaas(mechanism: &str, options: &str) -> String {
    let module = match mechanism {
        "PLAIN" => "plain.PlainLoginModule",
        "OAUTHBEARER" => "oauthbearer.OAuthBearerLoginModule",
        _ => "scram.ScramLoginModule",
    };
    format!("{PACKAGE}.{module} required {options};")
}

//! How a client secures its connections, read from the properties of Kafka's Java client.

mod tokens;

use std::fmt::Display;
use std::path::Path;
use std::sync::Arc;

use millrace_host::gssapi::{self, Initiator};
use millrace_host::tls::{Lookup, Tls};
use millrace_host::{Host, disk, text};
use millrace_model::Secret;
use millrace_model::limits::MAX_PROPERTIES_FILE_BYTES;
use millrace_security::{
    ADMIN_NODE, ClientCredential, JaasEntry, JaasFile, Mechanism, SettingError,
};

pub use self::tokens::TokenSource;

const JAAS: &str = "sasl.jaas.config";

/// Properties that name a Java class, each with those of Kafka's classes that this client has.
const CLASSES: [(&str, &[&str]); 4] = [
    ("sasl.client.callback.handler.class", &[]),
    ("sasl.login.class", &[]),
    (
        "sasl.login.callback.handler.class",
        &["OAuthBearerLoginCallbackHandler", "OAuthBearerUnsecuredLoginCallbackHandler"],
    ),
    (
        "sasl.oauthbearer.jwt.retriever.class",
        &["DefaultJwtRetriever", "ClientCredentialsJwtRetriever", "FileJwtRetriever"],
    ),
];

/// A security protocol with its stores and credential. The default is PLAINTEXT.
#[derive(Clone, Default)]
pub struct Security {
    tls: Option<Arc<Tls>>,
    sasl: Option<Arc<Sasl>>,
    /// What an MQTT gateway shows after each login, if it writes and reads by the grant of a route.
    pub(crate) route_proof: Option<Arc<Secret<Vec<u8>>>>,
}

/// Where each login gets its credential.
pub enum Sasl {
    /// A fixed credential, from the JAAS entry or from a person.
    Fixed(ClientCredential),
    /// From an identity provider or a file.
    Tokens(TokenSource),
    /// From Kerberos.
    Kerberos {
        /// Holds the tickets.
        initiator: Initiator,
        /// The first component of the brokers' principals.
        service: String,
        /// The client's principal, if the JAAS entry names it.
        principal: Option<String>,
    },
}

impl Security {
    /// The protocol that has these parts.
    pub fn new(tls: Option<Tls>, sasl: Option<Arc<Sasl>>) -> Security {
        Security { tls: tls.map(Arc::new), sasl, route_proof: None }
    }

    /// Reads `security.protocol` and the `ssl.*` and `sasl.*` properties that it needs, and opens
    /// their files. Without `sasl.jaas.config`, `KafkaClient` in `jaas_file` counts. Blocks.
    ///
    /// # Errors
    /// Names the property that cannot be honoured.
    pub fn read(
        host: &Host,
        lookup: Lookup<'_>,
        jaas_file: Option<&str>,
    ) -> Result<Security, SettingError> {
        let protocol = lookup("security.protocol").unwrap_or("PLAINTEXT");
        let (has_tls, has_sasl) = match protocol.to_ascii_uppercase().as_str() {
            "PLAINTEXT" => (false, false),
            "SSL" => (true, false),
            "SASL_PLAINTEXT" => (false, true),
            "SASL_SSL" => (true, true),
            _ => {
                let problem =
                    format!("'{protocol}' is not PLAINTEXT, SSL, SASL_PLAINTEXT or SASL_SSL");
                return Err(invalid("security.protocol", problem));
            }
        };
        let tls = has_tls.then(|| Tls::load(lookup, &*host.disk)).transpose();
        let tls = tls.map_err(|error| SettingError(error.0))?;
        let sasl = has_sasl.then(|| Sasl::read(host, lookup, jaas_file)).transpose()?;
        Ok(Security { route_proof: None, tls: tls.map(Arc::new), sasl: sasl.map(Arc::new) })
    }

    /// The value of `security.protocol`.
    pub fn protocol(&self) -> &'static str {
        match (&self.sasl, &self.tls) {
            (None, None) => "PLAINTEXT",
            (None, Some(_)) => "SSL",
            (Some(_), None) => "SASL_PLAINTEXT",
            (Some(_), Some(_)) => "SASL_SSL",
        }
    }

    /// The stores, if the protocol has TLS.
    pub fn tls(&self) -> Option<&Tls> {
        self.tls.as_deref()
    }

    /// The login, if the protocol has one.
    pub fn sasl(&self) -> Option<&Sasl> {
        self.sasl.as_deref()
    }
}

impl Sasl {
    /// The value of `sasl.mechanism`.
    pub fn mechanism(&self) -> Mechanism {
        match self {
            Sasl::Fixed(credential) => credential.mechanism(),
            Sasl::Tokens(_) => Mechanism::OAuthBearer,
            Sasl::Kerberos { .. } => Mechanism::Gssapi,
        }
    }

    fn read(
        host: &Host,
        lookup: Lookup<'_>,
        jaas_file: Option<&str>,
    ) -> Result<Sasl, SettingError> {
        // A file that names a mechanism means it, also if it is shared with a node.
        if lookup("sasl.mechanism").is_none()
            && let Some(secret) = lookup("millrace.node.secret")
        {
            return Ok(Sasl::Fixed(ClientCredential::Node {
                id: ADMIN_NODE,
                secret: secret.into(),
            }));
        }
        let name = lookup("sasl.mechanism").unwrap_or("GSSAPI");
        let Some(mechanism) = Mechanism::parse(name).filter(|known| *known != Mechanism::Node)
        else {
            let known = "PLAIN, SCRAM-SHA-256, SCRAM-SHA-512, OAUTHBEARER or GSSAPI";
            return Err(invalid("sasl.mechanism", format!("'{name}' is not {known}")));
        };
        check_classes(lookup)?;
        let entry = match (lookup(JAAS), jaas_file) {
            (Some(text), _) => Some(JaasEntry::parse(text).map_err(|why| invalid(JAAS, why))?),
            (None, Some(path)) => {
                entry_in_file(host, path, mechanism).map_err(|why| invalid(path, why))?
            }
            (None, None) => None,
        };
        let class = mechanism.login_module().class();
        let lacks_entry = || {
            SettingError(format!(
                "sasl.mechanism is {mechanism}, which needs {JAAS}={class} required ...;"
            ))
        };
        let entry = entry.ok_or_else(lacks_entry)?;
        match (mechanism, lookup(tokens::URL)) {
            (Mechanism::Gssapi, _) if entry.module != mechanism.login_module() => {
                Err(lacks_entry())
            }
            (Mechanism::Gssapi, _) => Sasl::kerberos(lookup, &entry),
            (Mechanism::OAuthBearer, Some(url)) => {
                TokenSource::new(host, url, lookup, &entry).map(Sasl::Tokens)
            }
            (Mechanism::OAuthBearer, None) if entry.option("clientId").is_some() => {
                Err(invalid(JAAS, format!("clientId needs {}", tokens::URL)))
            }
            _ => ClientCredential::from_jaas(mechanism, &entry).map(Sasl::Fixed),
        }
    }

    fn kerberos(lookup: Lookup<'_>, entry: &JaasEntry) -> Result<Sasl, SettingError> {
        const SERVICE: &str = "sasl.kerberos.service.name";
        let option = |name| entry.option(name).map(str::to_owned);
        let service = lookup(SERVICE).map(str::to_owned).or_else(|| option("serviceName"));
        let service =
            service.ok_or_else(|| SettingError(format!("GSSAPI needs {SERVICE}, often kafka")))?;
        let login = gssapi::Login {
            principal: option("principal"),
            keytab: option("keyTab").filter(|_| entry.is_true("useKeyTab")),
            ticket_cache: option("ticketCache"),
        };
        let initiator = Initiator::new(&login).map_err(|why| invalid(JAAS, why))?;
        Ok(Sasl::Kerberos { initiator, service, principal: login.principal })
    }
}

fn check_classes(lookup: Lookup<'_>) -> Result<(), SettingError> {
    for (property, built_in) in CLASSES {
        let Some(class) = lookup(property).filter(|class| !class.is_empty()) else { continue };
        let of_kafka =
            class.strip_prefix("org.apache.kafka.").and_then(|rest| rest.rsplit('.').next());
        if !of_kafka.is_some_and(|simple| built_in.contains(&simple)) {
            return Err(invalid(
                property,
                format!("{class} needs Java; use Kafka's own tool for this login"),
            ));
        }
    }
    Ok(())
}

fn entry_in_file(
    host: &Host,
    path: &str,
    mechanism: Mechanism,
) -> Result<Option<JaasEntry>, Box<dyn std::error::Error>> {
    let bytes = disk::read_file(&*host.disk, Path::new(path), MAX_PROPERTIES_FILE_BYTES)?;
    Ok(JaasFile::parse(&text::decode(&bytes)?)?.client_entry(mechanism.login_module())?)
}

fn invalid(place: &str, problem: impl Display) -> SettingError {
    SettingError(format!("{place}: {problem}"))
}

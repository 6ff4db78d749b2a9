//! The client's side of a check: the listener that it reaches and the principal that it becomes.

use std::fmt::Display;
use std::path::{Path, PathBuf};

use clap::Args;
use millrace_client::{ClientError, ClusterClient, Sasl};
use millrace_command_support::connect::Bootstrap;
use millrace_command_support::explanation::say;
use millrace_command_support::failure::Failure;
use millrace_command_support::properties::GivenProperties;
use millrace_config::{Config, Endpoint, Key, SecurityProtocol, broker, key};
use millrace_host::tls::Certificate;
use millrace_host::{gssapi, text};
use millrace_model::limits::MAX_PROPERTIES_FILE_BYTES;
use millrace_model::{Principal, Secret};
use millrace_security::{
    ClientCredential, KerberosRules, Mechanism, SslRules, unverified_identity,
};
use millrace_server::broker::inspect;

use super::broker::Broker;

const UNVERIFIED: &str = "is not verified; add --config with the broker's server.properties";

/// Names the client in one of four ways.
#[derive(Args, Debug)]
#[group(required = true, multiple = false)]
pub struct SubjectArgs {
    /// The client's properties file, which the command uses to connect and authenticate
    #[arg(long, value_name = "FILE")]
    pub client: Option<PathBuf>,
    /// The client's certificate, in PEM or DER
    #[arg(long, value_name = "FILE")]
    certificate: Option<PathBuf>,
    /// A file with the client's OAUTHBEARER token
    #[arg(long, value_name = "FILE")]
    token: Option<PathBuf>,
    /// The client's user name, with or without User:
    #[arg(long, value_name = "NAME")]
    user: Option<String>,
}

/// The client that is checked.
pub enum Subject {
    /// A client that has tried to connect, and its error if that failed.
    Client(ClusterClient, Option<ClientError>),
    /// A chain, the client's own certificate first.
    Certificate(Vec<Certificate>),
    /// An OAUTHBEARER token.
    Token(Secret),
    /// A principal, taken as given.
    User(Principal),
}

/// One listener of the broker, which turns credentials into principals.
struct Listener<'a> {
    broker: &'a Broker,
    name: &'a str,
}

impl Subject {
    /// Reads the client's file, and connects with it if it has properties.
    pub async fn read(args: &SubjectArgs, administrator: &Bootstrap) -> Result<Subject, Failure> {
        if let Some(name) = &args.user {
            return Ok(Subject::User(Principal::user(name.strip_prefix("User:").unwrap_or(name))));
        }
        if let Some(path) = &args.certificate {
            let chain = Certificate::read_all(&read(path)?).map_err(|why| unreadable(path, why))?;
            return Ok(Subject::Certificate(chain));
        }
        if let Some(path) = &args.token {
            let token = text::decode(&read(path)?).map_err(|why| unreadable(path, why))?;
            return Ok(Subject::Token(token.trim().into()));
        }
        let mut properties = GivenProperties::read(args.client.as_ref())?;
        let mut of_administrator = GivenProperties::read(administrator.command_config.as_ref())?;
        properties.resolve_providers()?;
        of_administrator.resolve_providers()?;
        let of_administrator = of_administrator.take("bootstrap.servers");
        let bootstrap_server = properties
            .take("bootstrap.servers")
            .or_else(|| administrator.bootstrap_server.clone())
            .or(of_administrator);
        let own = Bootstrap { bootstrap_server, command_config: None };
        let client = own.cluster_with("security-check", &mut properties, None)?;
        let error = client.refresh(Some(&[]), false).await.err();
        let security = client.security();
        let mechanism = security.sasl().map(|sasl| format!(" and {}", sasl.mechanism()));
        let by = format!("by {}{}", security.protocol(), mechanism.unwrap_or_default());
        match &error {
            None => say("Connection", format!("works, {by}")),
            Some(error) => say("Connection", format!("fails, {by}: {error}")),
        }
        Ok(Subject::Client(client, error))
    }

    /// Whether this is a client with properties, and `server` is absent or begins with its address.
    pub fn asks_at(&self, server: Option<&str>) -> bool {
        let Subject::Client(client, _) = self else { return false };
        let first = &client.bootstrap()[0];
        server.is_none_or(|server| server.starts_with(&format!("{}:{}", first.host, first.port)))
    }

    /// Finds and prints the client's listener.
    pub fn listener(&self, config: &Config, named: Option<&str>) -> Result<String, Failure> {
        let mut endpoints = config.advertised_listeners.iter().chain(&config.listeners);
        let found = endpoints.find(|endpoint| match named {
            Some(name) => endpoint.name.eq_ignore_ascii_case(name),
            None => self.reaches(config, endpoint),
        });
        let shown = |Endpoint { name, port, .. }: &Endpoint| {
            format!("{name} ({}, port {port})", config.protocol(name).name())
        };
        // A user may be checked on any listener, for instance before that listener gets a login.
        let is_user = matches!(self, Subject::User(_));
        let Some(found) = found.filter(|found| is_user || self.fits(config, &found.name)) else {
            let all = Vec::from_iter(config.listeners.iter().map(shown)).join(", ");
            return Err(Failure::new(format!(
                "found no listener for this client; broker {} has {all}, and --listener chooses one",
                config.node_id
            )));
        };
        say("Listener", format!("{} of broker {}", shown(found), config.node_id));
        Ok(found.name.clone())
    }

    fn reaches(&self, config: &Config, endpoint: &Endpoint) -> bool {
        let Subject::Client(client, _) = self else {
            return !config.is_controller_listener(&endpoint.name)
                && self.fits(config, &endpoint.name);
        };
        // Metadata has the addresses of the listener that answered, also behind a load balancer.
        match client.nodes().iter().find(|node| node.id == config.node_id) {
            Some(node) => {
                node.port == endpoint.port
                    && (node.host == endpoint.host || endpoint.host.is_empty())
            }
            None => client.bootstrap().iter().any(|node| node.port == endpoint.port),
        }
    }

    /// Whether a listener takes its principals from this kind of credential.
    fn fits(&self, config: &Config, listener: &str) -> bool {
        let protocol = config.protocol(listener);
        let mechanisms =
            config.settings.of_listener(listener).get::<Vec<&str>>(broker::SASL_ENABLED_MECHANISMS);
        match self {
            Subject::Client(..) => true,
            Subject::Certificate(_) => protocol == SecurityProtocol::Ssl,
            Subject::Token(_) => {
                protocol.has_sasl() && mechanisms.contains(&Mechanism::OAuthBearer.name())
            }
            Subject::User(user) if user.is_anonymous() => !protocol.has_sasl(),
            Subject::User(_) => protocol != SecurityProtocol::Plaintext,
        }
    }

    /// Finds and prints the client's principal. Fails if the listener refuses the client.
    pub async fn identify(&self, broker: &Broker, name: &str) -> Result<Principal, Failure> {
        let listener = Listener { broker, name };
        let (principal, origin) = match self {
            Subject::Client(client, error) => listener.of_client(client, error.is_none()).await?,
            Subject::Certificate(chain) => listener.of_certificate(chain)?,
            Subject::Token(token) => listener.of_token(token).await?,
            Subject::User(principal) => (principal.clone(), "as given".to_owned()),
        };
        match self {
            Subject::Client(_, Some(_)) => {
                return Err(listener.refuses(format!("it fails to connect as {principal}")));
            }
            Subject::Certificate(_) if !broker.is_from_file => {
                say("Note", format!("the certificate {UNVERIFIED}"))
            }
            Subject::Token(_) if !broker.is_from_file => {
                say("Note", format!("the token {UNVERIFIED}"))
            }
            _ => {}
        }
        say("Principal", format!("{principal} ({origin})"));
        Ok(principal)
    }
}

/// A principal, and where it comes from.
type PrincipalWithOrigin = Result<(Principal, String), Failure>;

impl Listener<'_> {
    async fn of_client(&self, client: &ClusterClient, is_connected: bool) -> PrincipalWithOrigin {
        let security = client.security();
        let protocol = self.broker.config.protocol(self.name).name();
        if !is_connected && security.protocol() != protocol {
            return Err(self.refuses(format!("set security.protocol={protocol}")));
        }
        match (security.sasl(), security.tls()) {
            (None, None) => Ok((Principal::anonymous(), "there is no login and no TLS".to_owned())),
            (None, Some(tls)) => self.of_certificate(tls.chain()),
            (Some(Sasl::Fixed(credential)), _) => self.of_credential(credential).await,
            (Some(Sasl::Tokens(source)), _) => self.of_token(&source.token().await?).await,
            (Some(Sasl::Kerberos { principal: Some(principal), .. }), _) => {
                self.of_kerberos(principal)
            }
            (Some(Sasl::Kerberos { .. }), _) => Err(Failure::new(
                "the JAAS entry names no principal; add principal=\"...\" as klist shows it, or use --user",
            )),
        }
    }

    async fn of_credential(&self, credential: &ClientCredential) -> PrincipalWithOrigin {
        let cluster = &self.broker.cluster;
        match credential {
            ClientCredential::Scram { user: id, delegation_token: true, .. } => {
                let unknown = || {
                    Failure::new(format!(
                        "the administrator sees no delegation token {id}; it may have expired"
                    ))
                };
                let owner = cluster.token_owner(id).await?.ok_or_else(unknown)?;
                Ok((owner.with_token(true), format!("the owner of delegation token {id}")))
            }
            ClientCredential::Plain { user, .. } | ClientCredential::Scram { user, .. } => {
                Ok((Principal::user(user), "the name of the login".to_owned()))
            }
            ClientCredential::Bearer { token, .. } => self.of_token(token).await,
            ClientCredential::UnsecuredBearer(login) => {
                self.of_token(&login.token(cluster.host().clock.wall())).await
            }
            ClientCredential::Node { .. } => Err(self.refuses("MILLRACE-NODE is only for nodes")),
        }
    }

    fn of_certificate(&self, chain: &[Certificate]) -> PrincipalWithOrigin {
        const RULES: Key<key::Text> = broker::SSL_PRINCIPAL_MAPPING_RULES;
        let Broker { config, cluster, is_from_file, .. } = self.broker;
        let settings = config.settings.of_listener(self.name);
        let anonymous = |why: &str| Ok((Principal::anonymous(), why.to_owned()));
        let Certificate { subject, issuer, not_after, .. } = match (
            settings.text(broker::SSL_CLIENT_AUTH).to_ascii_lowercase().as_str(),
            chain.first(),
        ) {
            ("required" | "requested", Some(certificate)) => certificate,
            ("required", None) => {
                return Err(self.refuses("it needs a certificate; set ssl.keystore.location"));
            }
            ("requested", None) => return anonymous("the client has no certificate"),
            _ => return anonymous("ssl.client.auth is none, so no certificate counts"),
        };
        say("Certificate", format!("{subject}, issued by {issuer}, ends {}", not_after.to_utc()));
        if *is_from_file {
            inspect::check_certificate(config, self.name, cluster.host(), chain)
                .map_err(|why| self.refuses(why))?;
        }
        let rules = SslRules::parse(settings.text(RULES))?;
        let property = settings.spelling(RULES);
        let unmatched = || {
            self.refuses(format!("no rule of {property} matches; add one, or DEFAULT at the end"))
        };
        let (name, rule) = rules.explain(subject).ok_or_else(unmatched)?;
        Ok((Principal::user(&name), format!("by {rule} of {property}")))
    }

    async fn of_token(&self, token: &Secret) -> PrincipalWithOrigin {
        let Broker { config, cluster, is_from_file, .. } = self.broker;
        let settings =
            config.settings.of_listener(self.name).of_mechanism(Mechanism::OAuthBearer.name());
        let verdict = if *is_from_file {
            inspect::check_token(&config.settings, self.name, cluster.host(), token.expose())
                .await
                .map_err(|error| Failure::new(error.to_string()))?
        } else {
            unverified_identity(
                token.expose(),
                settings.text(broker::SASL_OAUTHBEARER_SUB_CLAIM_NAME),
            )
        };
        let identity = verdict.map_err(|why| self.refuses(why))?;
        let end = identity.expires.map(|end| format!(", which ends {}", end.to_utc()));
        Ok((
            Principal::user(&identity.name),
            format!("the subject of the token{}", end.unwrap_or_default()),
        ))
    }

    fn of_kerberos(&self, principal: &str) -> PrincipalWithOrigin {
        const RULES: Key<key::List> = broker::SASL_KERBEROS_PRINCIPAL_TO_LOCAL_RULES;
        let settings = self
            .broker
            .config
            .settings
            .of_listener(self.name)
            .of_mechanism(Mechanism::Gssapi.name());
        let realm = gssapi::default_realm().unwrap_or_default();
        let whole = if principal.contains('@') {
            principal.to_owned()
        } else {
            format!("{principal}@{realm}")
        };
        let name = KerberosRules::parse(settings.text(RULES))?
            .apply(&whole, &realm)
            .map_err(|why| self.refuses(why))?;
        Ok((
            Principal::user(&name),
            format!("{whole} by {}, with the default realm {realm}", settings.spelling(RULES)),
        ))
    }

    fn refuses(&self, why: impl Display) -> Failure {
        Failure::new(format!("the client cannot use the listener {}: {why}", self.name))
    }
}

fn read(path: &Path) -> Result<Vec<u8>, Failure> {
    text::read_bytes(path, MAX_PROPERTIES_FILE_BYTES).map_err(|why| unreadable(path, why))
}

fn unreadable(path: &Path, why: impl Display) -> Failure {
    Failure::new(format!("cannot read {}: {why}", path.display()))
}

//! What every command that talks to a cluster has in common.

use std::cell::RefCell;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use clap::Args;
use millrace_client::{ClusterClient, Security};
use millrace_host::Host;
use millrace_security::{jaas_file_path, system_property};

use crate::failure::Failure;
use crate::properties::GivenProperties;
use crate::wait_notice::tell_long_waits;
use crate::{address, dialect};

/// How long a call may take, retries included, where no property says otherwise.
const CALL_LIMIT: Duration = Duration::from_secs(30);

/// How long a call may take in Java's clients, retries included (`default.api.timeout.ms`).
const JAVA_CALL_LIMIT: Duration = Duration::from_secs(60);

/// The variable of the environment that names a file with the properties of the connection.
const CONFIG_VARIABLE: &str = "MILLRACE_COMMAND_CONFIG";

static WAITS_FOR_BROKERS: AtomicBool = AtomicBool::new(false);

/// Where the cluster is.
#[derive(Args, Clone, Debug, Default)]
pub struct Bootstrap {
    /// The bootstrap brokers, as HOST:PORT,HOST:PORT [default: localhost:9092]
    #[arg(long, value_name = "HOST:PORT,...")]
    pub bootstrap_server: Option<String>,
    /// A properties file for the client: bootstrap.servers, security.protocol, ssl.*, sasl.*, ...
    #[arg(long, value_name = "FILE")]
    pub command_config: Option<PathBuf>,
}

impl Bootstrap {
    /// A client of this cluster, on the current runtime, for a command whose only properties are those
    /// of the connection.
    pub fn cluster(&self, command: &str) -> Result<ClusterClient, Failure> {
        self.cluster_within(command, None)
    }

    /// A client as from [`Bootstrap::cluster`], with a limit for each call that wins over that of
    /// the properties.
    pub fn cluster_within(
        &self,
        command: &str,
        limit: Option<Duration>,
    ) -> Result<ClusterClient, Failure> {
        let mut properties = GivenProperties::read(self.command_config.as_ref())?;
        let cluster = self.cluster_with(command, &mut properties, limit)?;
        properties.warn_of_unused();
        Ok(cluster)
    }

    /// A client of this cluster, for a command that has read its properties. Takes those of the
    /// connection out of `properties`.
    pub fn cluster_with(
        &self,
        command: &str,
        properties: &mut GivenProperties,
        limit: Option<Duration>,
    ) -> Result<ClusterClient, Failure> {
        properties.resolve_providers()?;
        let configured = properties.take("bootstrap.servers");
        let controllers = properties.take("bootstrap.controllers");
        let server = self.bootstrap_server.clone().or(configured).or(controllers);
        let has_own =
            self.command_config.is_some() || properties.peek("security.protocol").is_some();
        if server.is_none() {
            refuse_missing_address(properties)?;
        }
        let file = std::env::var_os(CONFIG_VARIABLE).filter(|file| !file.is_empty());
        let server = match file.filter(|_| !has_own && !dialect::is_stock()) {
            Some(file) => add_default_file(file.into(), server, properties)
                .map_err(|failure| Failure::new(format!("{CONFIG_VARIABLE}: {failure}")))?,
            None => server.unwrap_or_else(address::by_default),
        };
        let client_id =
            properties.take("client.id").unwrap_or_else(|| format!("millrace-{command}"));
        let request_limit = properties.take_ms("request.timeout.ms")?;
        let call_limit = properties.take_ms("default.api.timeout.ms")?;
        let waits = WAITS_FOR_BROKERS.load(Ordering::Relaxed);
        let default_limit = if waits { JAVA_CALL_LIMIT } else { CALL_LIMIT };
        let limit = limit.or(call_limit).or(request_limit).unwrap_or(default_limit);
        let machine = millrace_client::this_host();
        let security = read_security(&machine, properties)?;
        let cluster = ClusterClient::secured(&machine, &server, &client_id, limit, security)?;
        if waits {
            cluster.wait_for_brokers();
        }
        tokio::spawn(tell_long_waits(cluster.clone()));
        Ok(cluster)
    }
}

/// Where the cluster is, for a command that controllers serve too (KIP-919).
#[derive(Args, Clone, Debug, Default)]
pub struct AnyBootstrap {
    /// The brokers, and the properties of the client.
    #[command(flatten)]
    pub brokers: Bootstrap,
    /// Connect to these controllers instead of brokers
    #[arg(long, value_name = "HOST:PORT,...", conflicts_with = "bootstrap_server")]
    pub bootstrap_controller: Option<String>,
}

impl AnyBootstrap {
    /// Whether the command talks to controllers.
    pub fn is_controller(&self) -> bool {
        self.bootstrap_controller.is_some()
    }

    /// A client of the brokers or of the controllers; see [`Bootstrap::cluster`].
    pub fn cluster(&self, command: &str) -> Result<ClusterClient, Failure> {
        let Bootstrap { bootstrap_server, command_config } = self.brokers.clone();
        let bootstrap_server = self.bootstrap_controller.clone().or(bootstrap_server);
        Bootstrap { bootstrap_server, command_config }.cluster(command)
    }
}

/// Adds the properties of `file`, unless the command has `named` other brokers than the file is for: a
/// login must not go to another cluster. Returns the brokers to ask.
fn add_default_file(
    file: PathBuf,
    named: Option<String>,
    properties: &mut GivenProperties,
) -> Result<String, Failure> {
    let mut defaults = GivenProperties::read(Some(&file))?;
    defaults.resolve_providers()?;
    let own = defaults.take("bootstrap.servers");
    if own.is_none() && named.is_none() {
        refuse_missing_address(&defaults)?;
    }
    let own = own.unwrap_or_else(address::by_default);
    let asked = named.unwrap_or_else(|| own.clone());
    if asked.split(',').all(|server| own.split(',').any(|known| known.trim() == server.trim())) {
        properties.add_defaults(defaults);
    }
    Ok(asked)
}

/// Fails if properties without `bootstrap.servers` were probably meant to have it. The command would
/// otherwise act on whichever cluster runs on this machine.
fn refuse_missing_address(properties: &GivenProperties) -> Result<(), Failure> {
    let misspelled = properties.names().find(|name| name.to_lowercase().contains("bootstrap"));
    let problem = match (properties.empty_file(), misspelled) {
        (_, Some(name)) => format!("{name} is not a property of the client"),
        (Some(file), None) if !address::is_in_environment() => {
            format!("{} has no properties", file.display())
        }
        _ => return Ok(()),
    };
    Err(Failure::new(format!(
        "{problem}, so no cluster is specified; set bootstrap.servers, or use --bootstrap-server"
    )))
}

/// Makes the clients of this process wait for a broker that is not up yet, as Java's clients do.
/// Scripts that start beside a broker rely on that.
pub fn wait_for_brokers() {
    WAITS_FOR_BROKERS.store(true, Ordering::Relaxed);
}

/// Has Kerberos read the krb5.conf that `KAFKA_OPTS` names. It must run before any thread starts.
pub fn choose_kerberos_configuration() {
    if let Some(path) = system_property(&kafka_opts(), "java.security.krb5.conf") {
        millrace_host::gssapi::use_configuration(path);
    }
}

fn kafka_opts() -> String {
    std::env::var("KAFKA_OPTS").unwrap_or_default()
}

/// Takes the properties of TLS and SASL out of `properties`. Those that `security.protocol` rules
/// out mean nothing, in Kafka's clients too.
fn read_security(machine: &Host, properties: &mut GivenProperties) -> Result<Security, Failure> {
    let used = RefCell::new(Vec::new());
    let lookup = |name: &str| {
        used.borrow_mut().push(name.to_owned());
        properties.peek(name).map(str::trim)
    };
    let security = Security::read(machine, &lookup, jaas_file_path(&kafka_opts()))?;
    if properties.peek("security.protocol").is_some() {
        if security.sasl().is_none() {
            properties.take_all("sasl.");
        }
        match security.tls() {
            Some(tls) => tls.warnings().iter().for_each(|warning| eprintln!("WARN: {warning}")),
            None => properties.take_all("ssl."),
        }
    }
    for name in used.into_inner() {
        properties.take(&name);
    }
    Ok(security)
}

#[cfg(test)]
mod tests {
    use super::*;

    const SASL: &str = "security.protocol=sasl_plaintext ";
    const PLAIN: &str = "sasl.mechanism=PLAIN";
    const JAAS: &str = "sasl.jaas.config=org.apache.kafka.common.security.plain.PlainLoginModule \
                        required username=a password=b;";

    fn check(lines: &[&str]) -> Result<GivenProperties, String> {
        let lines: Vec<String> = lines.iter().map(|line| (*line).to_owned()).collect();
        let mut properties = GivenProperties::default().with_arguments(&lines);
        match read_security(&millrace_client::this_host(), &mut properties) {
            Ok(_) => Ok(properties),
            Err(failure) => Err(failure.message),
        }
    }

    #[tokio::test]
    async fn security_properties_without_effect_are_left_for_the_warning() {
        let plain = check(&["security.protocol=PLAINTEXT", PLAIN]).unwrap();
        assert_eq!(plain.peek("sasl.mechanism"), None);
        // Without a protocol the property stays for a warning: a person may think that it secures
        // something.
        assert_eq!(check(&[PLAIN]).unwrap().peek("sasl.mechanism"), Some("PLAIN"));
        let misspelt = check(&[SASL, PLAIN, JAAS, "sasl.mechanisms=x"]).unwrap();
        assert_eq!(
            (misspelt.peek("sasl.jaas.config"), misspelt.peek("sasl.mechanisms")),
            (None, Some("x"))
        );
    }

    #[test]
    fn a_file_that_lacks_its_address_does_not_mean_the_default_cluster() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let refusal = |content: &str| {
            std::fs::write(&file, content).unwrap();
            let properties = GivenProperties::read(Some(&file.path().into())).unwrap();
            refuse_missing_address(&properties).err().map(|failure| failure.message)
        };
        for empty in ["", "\u{feff}# bootstrap.servers=a:1\r\n"] {
            assert!(refusal(empty).unwrap().contains("has no properties"));
        }
        assert!(refusal("bootstrap.server=a:1").unwrap().starts_with("bootstrap.server is not"));
        assert_eq!(refusal("client.id=a"), None);
    }

    #[tokio::test]
    async fn a_mistake_names_its_property() {
        for (lines, expected) in [
            (&["security.protocol=TLS"][..], "security.protocol: 'TLS' is not"),
            (&[SASL, JAAS], "sasl.mechanism is GSSAPI, which needs"),
            (&[SASL, PLAIN], "PlainLoginModule required"),
            (&[SASL, "sasl.mechanism=MILLRACE-NODE", JAAS], "is not PLAIN"),
            (&[SASL, PLAIN, JAAS.trim_end_matches(';')], "sasl.jaas.config: expected the closing"),
            (&[SASL, PLAIN, JAAS, "sasl.login.class=my.Login"], "my.Login needs Java"),
            (&["security.protocol=SSL", "ssl.truststore.location=missing.jks"], "missing.jks"),
        ] {
            let error = check(lines).unwrap_err();
            assert!(error.contains(expected), "{error}");
        }
    }
}

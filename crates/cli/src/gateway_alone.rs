//! `millrace gateway`: the gateways as a process of their own, for any Kafka cluster.

use std::fmt::Display;
use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use clap::Args;
use millrace_client::ClusterClient;
use millrace_command_support::failure::Failure;
use millrace_command_support::properties::GivenProperties;
use millrace_config::removed_setting;
use millrace_config::table::{Scope, property};
use millrace_data_path::telemetry::logging;
use millrace_gateway::{
    AuditVerdict, Brokers, Gateways, HTTP_LISTENER, KafkaListener, MQTT_LISTENER, Room, Settings,
};
use millrace_host::{Capacity, log_limited, tls};
use millrace_model::limits::MAX_AUDIT_TEXT_BYTES;
use millrace_model::{Principal, map_of};
use millrace_security::Mechanism;
use tokio::signal::unix::{SignalKind, signal};

/// With these properties the gateway would log in as itself.
const OWN_CREDENTIALS: [&str; 3] =
    ["sasl.jaas.config", "ssl.keystore.location", "ssl.keystore.key"];

/// Serve HTTP and MQTT for any Kafka cluster, with the login of each caller.
#[derive(Args, Debug)]
pub struct GatewayArgs {
    /// The brokers to ask first
    #[arg(long, value_name = "HOST:PORT")]
    bootstrap_server: Option<String>,
    /// Where to serve HTTP [default: http://127.0.0.1:8082, unless only MQTT is asked for]
    #[arg(long, value_name = "URL")]
    http: Option<String>,
    /// Where to serve MQTT, as mqtt://HOST:PORT or mqtts://HOST:PORT
    #[arg(long, value_name = "URL")]
    mqtt: Option<String>,
    /// Properties: millrace.gateway.*, and security.protocol, sasl.mechanism (a list) and
    /// ssl.truststore.* for the brokers
    #[arg(long, value_name = "FILE")]
    command_config: Option<PathBuf>,
    /// A property over those of the file
    #[arg(long = "override", value_name = "NAME=VALUE")]
    overrides: Vec<String>,
}

/// Brokers whose ACLs the gateway cannot see, since it has no rights.
struct OtherBrokers(String);

/// Serves until the process is asked to stop.
pub async fn run(args: GatewayArgs) -> Result<(), Failure> {
    let mut given =
        GivenProperties::read(args.command_config.as_ref())?.with_arguments(&args.overrides);
    given.resolve_providers()?;
    for (setting, url) in [(HTTP_LISTENER, &args.http), (MQTT_LISTENER, &args.mqtt)] {
        url.iter().for_each(|url| given.set(setting, url));
    }
    if !Settings::is_any_on(&|name| given.peek(name)) {
        given.set_default(HTTP_LISTENER, "http://127.0.0.1:8082");
    }
    let bootstrap = args.bootstrap_server.or_else(|| given.take("bootstrap.servers"));
    let bootstrap = bootstrap
        .or_else(|| std::env::var(millrace_command_support::address::VARIABLE).ok())
        .or_else(crate::dev::running::bootstrap_servers)
        .unwrap_or_else(|| "localhost:9092".to_owned());
    let host = millrace_client::this_host();
    // This only checks the form of the addresses.
    ClusterClient::new(&host, &bootstrap, "", Duration::ZERO)?;
    let listener = listener(&mut given)?;
    let is_unknown = |name: &&str| {
        name.starts_with("millrace.gateway.") && property(Scope::Broker, name).is_none()
    };
    if let Some(name) = given.names().find(is_unknown) {
        let why = removed_setting(name, name);
        return Err(Failure::new(
            why.unwrap_or_else(|| format!("{name} is not a gateway setting")),
        ));
    }
    let settings = Settings::read(&|name| given.peek(name)).map_err(Failure::new)?;
    settings.check_outside_broker().map_err(Failure::new)?;
    given.take_all("millrace.gateway.");
    given.warn_of_unused();
    logging::begin_without_node(std::env::var("RUST_LOG").ok().as_deref());
    crate::start::raise_open_files();
    let mut interrupted = signal(SignalKind::interrupt())?;
    let mut terminated = signal(SignalKind::terminate())?;
    let room = Room::of_whole(Capacity::of_this_process());
    let starting =
        Gateways::start(host, settings, room, listener, Arc::new(OtherBrokers(bootstrap)));
    crate::gateways::announce(&Box::pin(starting).await.map_err(Failure::new)?);
    tracing::warn!("brokers see this machine's address; ACLs for it hold for every caller");
    tokio::select! {
        biased;
        _ = interrupted.recv() => Ok(()),
        _ = terminated.recv() => Ok(()),
    }
}

/// Takes the properties that describe the brokers' listener.
fn listener(given: &mut GivenProperties) -> Result<KafkaListener, Failure> {
    if let Some(name) = OWN_CREDENTIALS.into_iter().find(|name| given.peek(name).is_some()) {
        return Err(Failure::new(format!(
            "remove {name}: a gateway has no login of its own, and uses that of each caller"
        )));
    }
    let protocol = given.take("security.protocol").unwrap_or_else(|| "PLAINTEXT".to_owned());
    let protocol = protocol.trim().to_ascii_uppercase();
    if !["PLAINTEXT", "SSL", "SASL_PLAINTEXT", "SASL_SSL"].contains(&protocol.as_str()) {
        return Err(Failure::new(format!(
            "security.protocol is {protocol}; write PLAINTEXT, SSL, SASL_PLAINTEXT or SASL_SSL"
        )));
    }
    let mut mechanisms = Vec::new();
    if protocol.starts_with("SASL") {
        for name in given.take("sasl.mechanism").unwrap_or_default().split(',') {
            let mechanism = Mechanism::parse(name.trim());
            let usable =
                mechanism.filter(|one| !matches!(one, Mechanism::Gssapi | Mechanism::Node));
            mechanisms.push(usable.ok_or_else(|| {
                Failure::new(
                    "set sasl.mechanism to some of SCRAM-SHA-256, SCRAM-SHA-512, PLAIN and OAUTHBEARER",
                )
            })?);
        }
    }
    let claim = given.take("sasl.oauthbearer.sub.claim.name");
    let trust = protocol.ends_with("SSL").then(|| {
        let names = tls::SETTINGS.into_iter().filter(|name| !name.starts_with("ssl.key"));
        let values =
            names.filter_map(|name| Some((name.into(), given.take(name)?.as_str().into())));
        map_of(values)
    });
    Ok(KafkaListener {
        mechanisms,
        subject_claim: claim.unwrap_or_else(|| "sub".to_owned()),
        trust,
    })
}

impl Brokers for OtherBrokers {
    fn bootstrap(&self) -> Option<String> {
        Some(self.0.clone())
    }

    /// This process has no audit file, so the lines go to its log.
    fn audit(&self, verdict: AuditVerdict, fields: &[(&'static str, &dyn Display)]) {
        let quoted = fields.iter().map(|(name, text)| {
            let text = text.to_string();
            format!(" {name}={:?}", &text[..text.floor_char_boundary(MAX_AUDIT_TEXT_BYTES)])
        });
        let line = String::from_iter(quoted);
        match verdict {
            AuditVerdict::LoggedIn => tracing::info!("a caller has logged in:{line}"),
            AuditVerdict::LoginFailed => log_limited!(info, "", "a caller's login failed:{line}"),
            AuditVerdict::Denied => log_limited!(info, "", "a caller was denied access:{line}"),
        }
    }

    fn bypassed_acl(&self, _: &Principal, _: Option<IpAddr>) -> Option<String> {
        None
    }
}

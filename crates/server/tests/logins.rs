//! Listeners with TLS and SASL: logins, sessions, connections of nodes, and refused settings.

mod client;
mod nodes;
mod oauth;
mod sasl;
mod settings;

use millrace_config::{Config, Sources};
use millrace_security::{ClientCredential, ScramHash};
use millrace_server::broker::format::{FormatOptions, format};
use millrace_server::{Broker, Host, Tasks};
use tempfile::TempDir;

use crate::support::node::CLUSTER_ID;
use client::Client;

const STORES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../host/src/tls/stores");

/// PLAIN for alice and bob, and SCRAM, on the listener `SECURE`.
const PASSWORDS: &str = "sasl.enabled.mechanisms=PLAIN,SCRAM-SHA-256\n\
    listener.name.secure.plain.sasl.jaas.config=\
    org.apache.kafka.common.security.plain.PlainLoginModule required username=bob \
    password=\"bob-secret\" user_alice=\"alice-secret\" user_bob=\"bob-secret\";\n";

/// A node with the listeners `PLAINTEXT` and `SECURE`, formatted with the SCRAM user alice.
struct SecuredNode {
    broker: Broker,
    _directory: TempDir,
}

impl SecuredNode {
    async fn start(protocol: &str, properties: &str) -> SecuredNode {
        SecuredNode::try_start(protocol, properties, "").await.unwrap()
    }

    async fn try_start(protocol: &str, properties: &str, kafka_opts: &str) -> Result<Self, String> {
        let directory = TempDir::new().unwrap();
        // The only voter never dials itself, so its port need not be known.
        let text = format!(
            "process.roles=broker,controller\nnode.id=1\ncontroller.listener.names=CONTROLLER\n\
             controller.quorum.bootstrap.servers=127.0.0.1:0\n\
             listeners=PLAINTEXT://127.0.0.1:0,SECURE://127.0.0.1:0,CONTROLLER://127.0.0.1:0\n\
             listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,SECURE:{protocol}\n\
             connection.failed.authentication.delay.ms=0\nlog.dirs={}\n{properties}",
            directory.path().display()
        );
        let mut sources = Sources::of_file(&text).unwrap();
        sources.environment.variables.insert("KAFKA_OPTS".to_owned(), kafka_opts.to_owned());
        let (config, _) = Config::load_for_start(&sources).map_err(|error| error.0)?;
        let options = FormatOptions {
            cluster_id: CLUSTER_ID.to_owned(),
            standalone: true,
            add_scram: vec![
                "SCRAM-SHA-256=[name=alice,password=alice-secret,iterations=4100]".into(),
            ],
            ..FormatOptions::default()
        };
        format(&config, &options, &host()).unwrap();
        let broker = Broker::start(config, host()).await.map_err(|error| error.0)?;
        broker.ready().await.unwrap();
        Ok(SecuredNode { broker, _directory: directory })
    }

    async fn connect(&self) -> Client {
        self.connect_to("SECURE").await
    }

    async fn connect_to(&self, listener: &str) -> Client {
        let port = self.broker.port(listener).unwrap();
        Client(host().network.connect("127.0.0.1", port).await.unwrap())
    }

    async fn log_in(&self, credential: &ClientCredential) -> Result<Client, String> {
        let mut client = self.connect().await;
        client.log_in(credential).await.map(|_| client)
    }
}

fn host() -> Host {
    let tasks = Tasks::on(tokio::runtime::Handle::current());
    Host::real(tasks.clone(), tasks)
}

/// The properties of the key store `name`, and of the trust store.
fn stores(name: &str) -> String {
    format!(
        "ssl.keystore.location={STORES}/{name}.jks\nssl.keystore.password=store-secret\n\
         ssl.truststore.type=PEM\nssl.truststore.location={STORES}/ca.pem\n"
    )
}

fn plain(user: &str) -> ClientCredential {
    ClientCredential::Plain { user: user.to_owned(), password: format!("{user}-secret").into() }
}

fn scram(user: &str, password: &str) -> ClientCredential {
    let user = user.to_owned();
    let password = password.into();
    ClientCredential::Scram { hash: ScramHash::Sha256, user, password, delegation_token: false }
}

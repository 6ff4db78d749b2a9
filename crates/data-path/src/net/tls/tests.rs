//! A listener's stores change while it accepts connections.

use std::fs;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use millrace_host::Tasks;
use millrace_host::tls::Tls;
use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::*;

fn fixture(name: &str) -> String {
    let path = format!("{}/../host/src/tls/stores/{name}", env!("CARGO_MANIFEST_DIR"));
    fs::read_to_string(path).unwrap()
}

fn tasks() -> Tasks {
    Tasks::on(tokio::runtime::Handle::current())
}

/// Replaces the link `name` by one to a new file, as Kubernetes does.
fn mount(folder: &TempDir, name: &str, parts: &[&str]) -> String {
    let file = folder.path().join(parts.concat());
    let next = folder.path().join("next");
    let link = folder.path().join(name);
    fs::write(&file, parts.iter().copied().map(fixture).collect::<String>()).unwrap();
    std::os::unix::fs::symlink(file, &next).unwrap();
    fs::rename(next, &link).unwrap();
    link.display().to_string()
}

/// The TLS of a node with the listener `SSL`.
struct Rig {
    folder: TempDir,
    configs: watch::Sender<Arc<Config>>,
    tls: Arc<NodeTls>,
}

impl Rig {
    async fn start(more: &str, has_sasl: bool) -> Result<Rig, ConfigError> {
        let folder = tempfile::tempdir().unwrap();
        let keys = mount(&folder, "keys", &["node.key", "node.pem"]);
        let trust = mount(&folder, "trust", &["ca.pem"]);
        let config = Config::parse(&format!(
            "process.roles=broker,controller\nnode.id=1\ncontroller.listener.names=CONTROLLER\n\
             listeners=PLAINTEXT://:1,SSL://:2,CONTROLLER://:3\n\
             listener.security.protocol.map=PLAINTEXT:PLAINTEXT,SSL:SSL,CONTROLLER:PLAINTEXT\n\
             controller.quorum.voters=1@localhost:3\nssl.client.auth=required\n\
             ssl.keystore.type=PEM\nssl.keystore.location={keys}\n\
             ssl.truststore.type=PEM\nssl.truststore.location={trust}\n\
             millrace.ssl.reload.interval.ms=3600000\n{more}"
        ))?;
        let host = Host::real(tasks(), tasks());
        let tls = NodeTls::load(&host, &config, &[("SSL".into(), has_sasl)]).await?;
        Ok(Rig { folder, configs: watch::Sender::new(Arc::new(config)), tls })
    }

    fn watch(&self) {
        let metrics = Arc::new(Metrics::new(std::iter::empty()));
        tokio::spawn(self.tls.clone().watch(self.configs.subscribe(), metrics));
    }

    fn stores(&self) -> &Stores {
        &self.tls.listeners[0].0
    }

    fn replace(&self, name: &str, parts: &[&str]) -> Result<(), ConfigError> {
        mount(&self.folder, name, parts);
        self.stores().reload(&self.configs.borrow().settings)
    }

    /// Both ends of a connection that has carried a byte, and the client's subject.
    async fn connect(
        &self,
        client: &Tls,
        host: &str,
    ) -> io::Result<([BoxStream; 2], Option<String>)> {
        let network = &self.tls.host.network;
        let mut socket = network.listen("127.0.0.1", 0).await?;
        let dialled = network.connect("127.0.0.1", socket.local_address()?.port()).await?;
        let accepting = self.tls.accept("SSL", socket.accept().await?);
        let ((server, subject), client) =
            tokio::try_join!(accepting, client.connect(dialled, host))?;
        let mut ends = [server, client];
        carry_a_byte(&mut ends).await;
        Ok((ends, subject))
    }

    /// Waits until the listener serves `renewed.pem`, by asking for a name that only that
    /// certificate has.
    async fn await_renewal(&self, client: &Tls) {
        let renewed = async {
            while self.connect(client, "node.example.test").await.is_err() {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        };
        tokio::time::timeout(Duration::from_secs(30), renewed).await.unwrap();
    }
}

async fn carry_a_byte([server, client]: &mut [BoxStream; 2]) {
    server.write_u8(7).await.unwrap();
    server.flush().await.unwrap();
    assert_eq!(client.read_u8().await.unwrap(), 7);
}

#[tokio::test]
async fn a_replaced_file_is_served_without_a_call_and_open_connections_stay() {
    let rig = Rig::start("millrace.ssl.reload.interval.ms=100", false).await.unwrap();
    rig.watch();
    let client = rig.stores().current();
    let left = rig.stores().report_expiry().unwrap();
    let (mut open, _) = rig.connect(&client, "localhost").await.unwrap();
    mount(&rig.folder, "keys", &["alice.key", "renewed.pem"]);
    rig.await_renewal(&client).await;
    carry_a_byte(&mut open).await;
    let gained_days = (rig.stores().report_expiry().unwrap() - left + 3600) / 86_400;
    assert_eq!(gained_days, 100);
}

#[tokio::test]
async fn a_broker_config_reloads_at_once_even_with_the_same_path() {
    for file in ["keys", "other"] {
        let rig = Rig::start("", false).await.unwrap();
        rig.watch();
        let client = rig.stores().current();
        rig.connect(&client, "localhost").await.unwrap();
        let path = mount(&rig.folder, file, &["alice.key", "node.pem"]);
        let own = [("listener.name.ssl.ssl.keystore.location".to_owned(), path)].into();
        let settings = rig.configs.borrow().settings.with_dynamic(&[].into(), &own);
        assert!(rig.tls.check(&settings).await.is_err());
        mount(&rig.folder, file, &["alice.key", "renewed.pem"]);
        rig.tls.check(&settings).await.unwrap();
        if file == "other" {
            rig.configs.send_modify(|config| Arc::make_mut(config).settings = settings);
        }
        rig.await_renewal(&client).await;
    }
}

#[tokio::test]
async fn a_bad_store_is_refused_and_the_old_one_stays() {
    let rig = Rig::start("", false).await.unwrap();
    let old = rig.stores().current();
    for (parts, reason) in [
        (&["renewed.pem"][..], "0 private keys"),
        (&["node.key", "renewed.pem"], "does not belong to the private key"),
        (&["alice.key", "expired.pem"], "has expired"),
        (&["alice.key", "server-only.pem"], "ssl.allow.dn.changes"),
        (&["alice.key", "moved.pem"], "ssl.allow.san.changes"),
    ] {
        let why = rig.replace("keys", parts).unwrap_err().0;
        assert!(why.starts_with("listener SSL: ") && why.contains(reason), "{why}");
        assert_eq!(rig.stores().current().chain(), old.chain());
        rig.connect(&old, "localhost").await.unwrap();
    }
    let allowed = "ssl.allow.dn.changes=true\nssl.allow.san.changes=true";
    let rig = Rig::start(allowed, false).await.unwrap();
    rig.replace("keys", &["alice.key", "alice.pem"]).unwrap();
    assert_eq!(rig.stores().current().chain()[0].subject, "CN=alice");
}

#[tokio::test]
async fn no_session_is_resumed_past_a_new_trust_store() {
    let rig = Rig::start("", false).await.unwrap();
    let client = rig.stores().current();
    rig.connect(&client, "localhost").await.unwrap();
    rig.replace("trust", &["stranger.pem"]).unwrap();
    assert!(rig.connect(&client, "localhost").await.is_err());
}

#[tokio::test]
async fn brokers_take_no_stores_by_which_they_would_refuse_each_other() {
    let rig = Rig::start("inter.broker.listener.name=SSL", false).await.unwrap();
    let why = rig.replace("trust", &["stranger.pem"]).unwrap_err().0;
    assert!(why.contains("nodes would refuse each other"), "{why}");
    let why = Rig::start("ssl.keystore.location=", false).await.err().unwrap().0;
    assert_eq!(why, "listener SSL: TLS needs a key: set ssl.keystore.location");
}

#[tokio::test]
async fn with_sasl_only_the_prefixed_client_auth_counts() {
    for (more, expected) in
        [("", None), ("listener.name.ssl.ssl.client.auth=required", Some("CN=node"))]
    {
        let rig = Rig::start(more, true).await.unwrap();
        let (_, subject) = rig.connect(&rig.stores().current(), "localhost").await.unwrap();
        assert_eq!(subject.as_deref(), expected);
    }
}

#[tokio::test]
async fn handshakes_take_turns_and_a_silent_peer_holds_none() {
    static BUSY: AtomicUsize = AtomicUsize::new(0);
    let handshakes = Handshakes::new(&tasks(), 1);
    let compute = |_| {
        handshakes.run(Box::pin(async {
            BUSY.fetch_add(1, Ordering::SeqCst);
            std::thread::sleep(Duration::from_millis(2));
            BUSY.fetch_sub(1, Ordering::SeqCst)
        }))
    };
    tokio::select! {
        biased;
        () = handshakes.run(Box::pin(std::future::pending())) => unreachable!(),
        at_once = futures::future::join_all((0..8).map(compute)) => assert_eq!(at_once, [1; 8]),
    }
}

#[tokio::test]
async fn metrics_show_the_time_left_and_a_refused_store() {
    let rig = Rig::start("", false).await.unwrap();
    let metrics = Metrics::new(std::iter::empty());
    let config = rig.configs.borrow().clone();
    for (key, refused) in [("node.key", 1), ("alice.key", 0)] {
        mount(&rig.folder, "keys", &[key, "renewed.pem"]);
        rig.tls.reload(&config.settings, &metrics).await;
        let text = metrics.render();
        let value = |name| -> i64 {
            let name = format!("millrace_{name}{{listener=\"SSL\"}} ");
            text.lines().find_map(|line| line.strip_prefix(&name)).unwrap().parse().unwrap()
        };
        assert_eq!(value("tls_stores_refused"), refused);
        assert_eq!(rig.tls.certificates()[0].is_renewal_refused, refused == 1);
        let left = rig.stores().report_expiry().unwrap();
        assert!((left..left + 60).contains(&value("certificate_remaining_seconds")));
    }
}

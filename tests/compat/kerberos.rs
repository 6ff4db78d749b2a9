//! GSSAPI against MIT's key distribution center, which runs from a temporary folder.

use std::ffi::OsStr;
use std::fs;
use std::net::TcpStream;
use std::process::Command;

use millrace_testkit::admin::NewTopic;
use millrace_testkit::{Cluster, Options, Process, Properties, ports, system, wait};
use tempfile::TempDir;

use crate::Case;
use crate::bench::{Bench, MINUTE, finish, python};
use crate::programs::Client;

pub const CASES: &[Case] = &[("kerberos_lets_nodes_and_stock_clients_in", nodes_and_clients)];

const TOPIC: &str = "tickets";
const LISTENER: &str = "KERBEROS";
const NODE: &str = "kafka/localhost";

fn nodes_and_clients(bench: &mut Bench) {
    let realm = Realm::start();
    let cluster = start_by_name(&realm.two_nodes());
    // A record is acknowledged only if the nodes have logged in at each other.
    let topic = NewTopic {
        name: TOPIC,
        partitions: 1,
        replication: 2,
        assignment: vec![cluster.ids()],
        configs: vec![("min.insync.replicas", "2")],
    };
    cluster.admin().create_topic(&topic).expect("a live cluster makes topics");
    cluster.wait_in_sync(TOPIC, MINUTE);
    let node = cluster.node(cluster.ids()[0]);
    let broker = format!("localhost:{}", node.port(LISTENER));

    let java = [("alice", "kafka"), ("bob", "kafka"), ("alice", "web")].map(|(user, service)| {
        realm
            .client(user, service)
            .with("java.security.krb5.conf", realm.path("krb5.conf"))
            .with("bootstrap.servers", &broker)
            .with("topic", TOPIC)
    });
    let said = Client::Java.log_in(bench, &java);
    let verdicts: Vec<_> = said.iter().filter_map(|line| line.split(':').next()).collect();
    assert_eq!(verdicts, ["ok", "denied", "refused"], "{said:?}");
    other_clients(&realm, &broker);

    if cluster.system().is_millrace() {
        assert!(node.output().contains("web/localhost"), "the log names the foreign ticket");
        let file = realm.path("alice.properties");
        realm.client("alice", "kafka").write(file.as_ref());
        let start = cluster.system().broker(&node.properties_file());
        let list = ["topics", "--list", "--bootstrap-server", &broker, "--command-config", &file];
        assert_eq!(realm.run(start.get_program(), &list).trim(), TOPIC);
        mirror_copies(&realm, &broker, start.get_program());
    }
}

/// A mirror logs in at its source by a keytab. Its file asks for one replica, so one broker is enough.
fn mirror_copies(realm: &Realm, broker: &str, binary: &OsStr) {
    let target = Cluster::start(&Options::three().nodes(1));
    let file = realm.path("old.properties");
    Properties::new()
        .with("source.bootstrap.servers", broker)
        .with("source.security.protocol", "SASL_PLAINTEXT")
        .with("source.sasl.kerberos.service.name", "kafka")
        .with("source.sasl.jaas.config", realm.jaas("alice"))
        .with("target.bootstrap.servers", target.bootstrap())
        .with("replication.factor", "1")
        .write(file.as_ref());
    let checked = realm.run(binary, &["mirror", "check", &file]);
    assert!(checked.contains("The mirror copies 1 topic(s)"), "{checked}");
    let run = realm.command(binary, &["mirror", "run", &file]);
    let _mirror = Process::start(run, realm.path("mirror-log").as_ref());
    realm.run(binary, &["mirror", "wait", &file, "--timeout-ms", "60000"]);
    let read = format!("-C -q -b {} -t {TOPIC} -o 1 -c 2", target.bootstrap());
    assert_eq!(realm.run("kcat", &read.split(' ').collect::<Vec<_>>()), "go\npython\n");
}

/// Brokers advertise the host of their principal. Controllers are dialled by address.
fn start_by_name(options: &Options) -> Cluster {
    let mut cluster = Cluster::format(options);
    for id in cluster.ids() {
        cluster.node_mut(id).change_properties(|properties| {
            let advertised = properties.get("advertised.listeners").unwrap_or_default();
            properties.set("advertised.listeners", advertised.replace("127.0.0.1", "localhost"));
        });
        cluster.node_mut(id).start();
    }
    cluster.ids().into_iter().for_each(|id| cluster.wait_started(id));
    cluster.wait_known();
    cluster
}

/// franz-go and kafka-python write a record each, and librdkafka reads both.
fn other_clients(realm: &Realm, broker: &str) {
    let programs = system::top().join("tests/compat/kerberos").display().to_string();
    let keytab = realm.keytab("alice");
    realm.run("go", &["-C", &programs, "run", ".", broker, TOPIC, "alice", &keytab, "go"]);

    realm.run("kinit", &["-k", "-t", &keytab, "alice"]);
    // The module gssapi has no wheel for Linux, so the system's Python runs the client.
    let find = ["-c", "import sysconfig; print(sysconfig.get_path('purelib'))"];
    let packages = format!("PYTHONPATH={}", realm.run(python("").get_program(), &find).trim());
    let script = format!("{programs}/kafka_python.py");
    realm.run("env", &[&packages, "/usr/bin/python3", &script, broker, TOPIC, "python"]);

    let read = format!(
        "-C -q -b {broker} -t {TOPIC} -o 1 -c 2 -X security.protocol=SASL_PLAINTEXT \
         -X sasl.kerberos.principal=alice -X sasl.kerberos.min.time.before.relogin=0"
    );
    assert_eq!(realm.run("kcat", &read.split(' ').collect::<Vec<_>>()), "go\npython\n");
}

/// The realm `TEST`, with a keytab for each principal.
struct Realm {
    center: Option<Process>,
    folder: TempDir,
}

impl Realm {
    fn start() -> Realm {
        let mut realm = Realm { center: None, folder: TempDir::new().expect("a temporary folder") };
        let address = format!("127.0.0.1:{}", ports::free());
        let folder = realm.path("");
        let configuration = format!(
            "[libdefaults]
             default_realm = TEST
             dns_lookup_kdc = false
             udp_preference_limit = 1
             default_ccache_name = {folder}tickets
             default_rcache_name = file2:{folder}replays\n\
             [realms]
             TEST = {{
                 kdc = {address}
                 kdc_listen = {address}
                 kdc_tcp_listen = {address}
                 database_name = {folder}database
                 key_stash_file = {folder}stash
             }}\n"
        );
        fs::write(realm.path("krb5.conf"), configuration).expect("the folder can be written");
        realm.run("/usr/sbin/kdb5_util", &["create", "-s", "-P", "master"]);
        for name in [NODE, "web/localhost", "alice", "bob"] {
            realm.run("/usr/sbin/kadmin.local", &["addprinc", "-randkey", name]);
            realm.run("/usr/sbin/kadmin.local", &["ktadd", "-k", &realm.keytab(name), name]);
        }
        let center = realm.command("/usr/sbin/krb5kdc", &["-n"]);
        realm.center = Some(Process::start(center, realm.path("log").as_ref()));
        wait::until("krb5kdc listens", MINUTE, || {
            TcpStream::connect(&address).map_err(|error| error.to_string())
        });
        realm
    }

    /// Brokers and controllers log in by keytab. Of the users, only `alice` has rights.
    fn two_nodes(&self) -> Options {
        let login = Properties::new().with("gssapi.sasl.jaas.config", self.jaas(NODE));
        let configuration = format!("-Djava.security.krb5.conf={}", self.path("krb5.conf"));
        let authorizer = "org.apache.kafka.metadata.authorizer.StandardAuthorizer";
        let options = Options::three()
            .nodes(2)
            .variable("KAFKA_OPTS", &configuration)
            .with("sasl.kerberos.service.name", "kafka")
            .with("sasl.kerberos.principal.to.local.rules", "RULE:[2:$1](kafka)s/.+/node/,DEFAULT")
            .with("authorizer.class.name", authorizer)
            .with("super.users", "User:node;User:alice;User:ANONYMOUS");
        [LISTENER, "INTERNAL", "CONTROLLER"].iter().fold(options, |options, name| {
            options.listener(name, "SASL_PLAINTEXT").with_all(&login.clone().for_listener(name))
        })
    }

    fn client(&self, user: &str, service: &str) -> Properties {
        Properties::new()
            .with("security.protocol", "SASL_PLAINTEXT")
            .with("sasl.kerberos.service.name", service)
            .with("sasl.jaas.config", self.jaas(user))
    }

    fn jaas(&self, principal: &str) -> String {
        format!(
            "com.sun.security.auth.module.Krb5LoginModule required useKeyTab=true storeKey=true \
             refreshKrb5Config=true keyTab=\"{}\" principal=\"{principal}@TEST\";",
            self.keytab(principal)
        )
    }

    fn keytab(&self, principal: &str) -> String {
        self.path(&format!("{}.keytab", principal.replace('/', "-")))
    }

    fn path(&self, name: &str) -> String {
        self.folder.path().join(name).display().to_string()
    }

    fn command(&self, program: impl AsRef<OsStr>, arguments: &[&str]) -> Command {
        let mut command = Command::new(program);
        let variables =
            ["KRB5_CONFIG", "KRB5_KDC_PROFILE"].map(|variable| (variable, self.path("krb5.conf")));
        command.args(arguments).envs(variables);
        command
    }

    fn run(&self, program: impl AsRef<OsStr>, arguments: &[&str]) -> String {
        finish(self.command(program, arguments), MINUTE * 3)
    }
}

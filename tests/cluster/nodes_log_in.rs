//! Nodes that log in at each other by SASL, with the properties that Kafka has for it.

use std::time::{Duration, Instant};

use millrace_testkit::admin::{Admin, NewTopic};
use millrace_testkit::{Cluster, Options, wait};
use millrace_tests::run::TOPIC;
use millrace_tests::{Run, Workload};

const MINUTE: Duration = Duration::from_secs(60);
const PASSWORD: &str = "password-of-the-nodes";

/// Both listeners for nodes demand `mechanism`, whose login module is `module`.
fn options(mechanism: &str, module: &str) -> Options {
    let entry = format!(
        "org.apache.kafka.common.security.{module} required username=node password=\"{PASSWORD}\" \
         user_node=\"{PASSWORD}\";"
    );
    let jaas = |listener| {
        format!("listener.name.{listener}.{}.sasl.jaas.config", mechanism.to_lowercase())
    };
    Options::three()
        .with("offsets.topic.num.partitions", "1")
        .listener("INTERNAL", "SASL_PLAINTEXT")
        .listener("CONTROLLER", "SASL_PLAINTEXT")
        .with("sasl.enabled.mechanisms", mechanism)
        .with("sasl.mechanism.inter.broker.protocol", mechanism)
        .with("sasl.mechanism.controller.protocol", mechanism)
        .with(&jaas("internal"), &entry)
        .with(&jaas("controller"), &entry)
        .with("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer")
        .with("super.users", "User:node;User:ANONYMOUS")
}

/// Sessions end every two seconds, so nodes also connect again under load.
#[test]
fn three_nodes_form_by_scram() {
    let options = options("SCRAM-SHA-256", "scram.ScramLoginModule")
        .scram_user("SCRAM-SHA-256", "node", PASSWORD)
        .with("connections.max.reauth.ms", "2000");
    let mut run = Run::start("nodes log in by SCRAM", &options, &Workload::default());
    let began = Instant::now();
    while began.elapsed() < Duration::from_secs(2) {
        run.wait_progress(MINUTE);
    }
    let ids = run.cluster.ids();
    run.strike_all(|cluster| ids.iter().for_each(|id| cluster.kill(*id)));
    ids.iter().for_each(|id| run.cluster.node_mut(*id).start());
    ids.iter().for_each(|id| run.cluster.wait_started(*id));
    run.wait_progress(MINUTE);
    run.cluster.wait_in_sync(TOPIC, MINUTE);
    let controller = run.cluster.controller();
    run.strike(controller, Cluster::kill);
    run.wait_progress(MINUTE);
    run.cluster.restart(controller);
    run.finish().expect_sound().expect_gap_below(Duration::from_secs(2));
}

/// Node 1 is only a controller, and its properties say nothing of the brokers' listeners. The logs
/// are at trace level and hold no password (CVE-2026-33558).
#[test]
fn a_controller_needs_no_credential_for_brokers() {
    let options = options("PLAIN", "plain.PlainLoginModule")
        .controllers(1)
        .with("broker.session.timeout.ms", "600000")
        .variable("RUST_LOG", "trace");
    let mut cluster = Cluster::format(&options);
    let voter = format!("127.0.0.1:{}", cluster.node(1).controller_port());
    let internal = "listener.name.internal.plain.sasl.jaas.config";
    cluster.node_mut(1).change_properties(|properties| {
        properties.set("process.roles", "controller");
        properties.set("listeners", format!("CONTROLLER://{voter}"));
        properties.set("listener.security.protocol.map", "CONTROLLER:SASL_PLAINTEXT");
        for name in ["advertised.listeners", "inter.broker.listener.name", internal] {
            properties.remove(name);
        }
    });
    cluster.restart(1);
    for id in [2, 3] {
        cluster.node_mut(id).change_properties(|properties| {
            let entry = properties.get(internal).expect("it is set");
            properties.set(internal, entry.replace(PASSWORD, &format!("other-{PASSWORD}")));
            properties.remove("controller.quorum.voters");
            properties.set("controller.quorum.bootstrap.servers", &voter);
        });
        cluster.restart(id);
    }
    let first_run = cluster.node(1).output();
    cluster.kill(1);
    cluster.restart(1);
    let admin = Admin::new(vec![cluster.node(2).client_port()]);
    let topic = NewTopic {
        name: "t",
        assignment: Default::default(),
        partitions: 1,
        replication: 2,
        configs: Default::default(),
    };
    wait::until("a forwarded request", MINUTE, || admin.create_topic(&topic));
    cluster.kill(3);
    wait::until("the crash to be seen long before the session ends", MINUTE, || {
        let partitions = admin.partitions("t")?;
        if partitions[0].isr == [2].into() { Ok(()) } else { Err(format!("{partitions:?}")) }
    });
    for log in [first_run, cluster.node(2).output()] {
        assert!(log.contains("TRACE") && !log.contains(PASSWORD));
    }
}

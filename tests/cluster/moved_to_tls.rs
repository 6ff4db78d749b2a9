//! A cluster under load moves from plaintext to mutual TLS, one broker at a time: the controllers on
//! their port, replication by a second listener. Node 4 is only a broker.

use std::time::Duration;

use millrace_testkit::certificates::{Authority, Store};
use millrace_testkit::{Cluster, Options, Properties};
use millrace_tests::run::TOPIC;
use millrace_tests::{Run, Workload};

const MINUTE: Duration = Duration::from_secs(60);
const OPTIONAL: &str = "listener.name.controller.millrace.ssl.optional";

/// Restarts each node with changed properties. All replicas are in sync after each.
pub fn roll(run: &mut Run, change: impl Fn(&mut Properties)) {
    for id in run.cluster.ids() {
        run.strike(id, Cluster::stop);
        run.cluster.node_mut(id).change_properties(&change);
        run.cluster.restart(id);
        run.cluster.wait_in_sync(TOPIC, MINUTE);
        run.wait_progress(MINUTE);
    }
}

fn make_ssl(properties: &mut Properties, listener: &str) {
    let name = "listener.security.protocol.map";
    let map = properties.get(name).expect("the harness sets it");
    let map = map.replace(&format!("{listener}:PLAINTEXT"), &format!("{listener}:SSL"));
    properties.set(name, map);
}

#[test]
fn moved_to_tls() {
    let authority = Authority::new("ca");
    let stores =
        authority.issue("node").key_store(Store::Pem).and(&authority.trust_store(Store::Pem));
    let options = Options::three()
        .with("offsets.topic.num.partitions", "1")
        .nodes(4)
        .controllers(3)
        .listener("SECURE", "PLAINTEXT");
    let workload = Workload { partitions: 4, ..Workload::default() };
    let mut run = Run::start("moved to TLS", &options, &workload);
    roll(&mut run, |properties| {
        properties.merge(&stores);
        properties.set("ssl.client.auth", "required");
        properties.set(OPTIONAL, true);
        make_ssl(properties, "SECURE");
    });
    roll(&mut run, |properties| {
        properties.set("inter.broker.listener.name", "SECURE");
        make_ssl(properties, "CONTROLLER");
    });
    roll(&mut run, |properties| {
        properties.remove(OPTIONAL);
        for name in ["listeners", "advertised.listeners"] {
            let all = properties.get(name).expect("the harness sets it").split(',');
            let kept = Vec::from_iter(all.filter(|one| !one.starts_with("INTERNAL"))).join(",");
            properties.set(name, kept);
        }
    });
    let controller = run.cluster.controller();
    run.strike(controller, Cluster::kill);
    run.wait_progress(MINUTE);
    run.cluster.restart(controller);
    run.finish().expect_sound().expect_gap_below(Duration::from_secs(2));
}

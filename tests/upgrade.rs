//! A cluster of an older version is upgraded one broker at a time, under load from stock clients.
//! `tests/upgrade` builds the older version and runs this; `MILLRACE_OLD_BIN` names its binary.
//!
//! Until the last broker runs the new version, each broker can go back to the older one. So one of
//! them does, after the new version has written to its disk.

use std::path::PathBuf;
use std::time::Duration;

use kafka_protocol::ResponseError;
use kafka_protocol::messages::{ApiKey, ApiVersionsRequest, FindCoordinatorRequest};
use millrace_testkit::admin::{Admin, NewTopic, NodeId};
use millrace_testkit::{Cluster, Options, System, wait};
use millrace_tests::groups::{GroupRun, Protocol};
use millrace_tests::run::TOPIC;
use millrace_tests::{Run, Workload};

const MINUTE: Duration = Duration::from_secs(60);

#[test]
fn brokers_upgraded_one_at_a_time_under_load() {
    let old = std::env::var_os("MILLRACE_OLD_BIN").expect("`tests/upgrade` sets MILLRACE_OLD_BIN");
    let old = System::of_binary(PathBuf::from(old));
    let new = System::from_environment();
    let mut options = Options::three();
    options.system = old.clone();
    let mut run = Run::start("upgrade", &options, &Workload::default());
    let group = GroupRun::of_three(&run.cluster, "shared", Protocol::Consumer);
    let (leader, controller) = run.leader_and_controller();
    let mut others = run.cluster.all_but(controller).into_iter();
    let third = others.find(|id| *id != leader).expect("three brokers");
    let steps = [
        // The two versions lead partitions and follow each other in both directions.
        (leader, &new, "leader-new"),
        (leader, &old, "leader-old-again"),
        (leader, &new, "leader-new-again"),
        // From here on a controller of the new version may be elected by brokers of both.
        (controller, &new, "controller-new"),
        (controller, &old, "controller-old-again"),
        (controller, &new, "controller-new-again"),
        (third, &new, "all-new"),
    ];
    for (broker, system, name) in steps {
        replace(&mut run, broker, system);
        group.wait_progress(20);
        change_metadata(&run.cluster, name);
        check_transactions(&run.cluster);
    }
    group.finish().expect_sound();
    run.finish().expect_sound().expect_gap_below(Duration::from_secs(2));
}

/// Stops a broker in order and starts it with the other binary.
fn replace(run: &mut Run, broker: NodeId, system: &System) {
    run.strike(broker, Cluster::stop);
    run.wait_progress(MINUTE);
    run.cluster.node_mut(broker).set_system(system.clone());
    run.cluster.restart(broker);
    run.cluster.wait_known();
    run.cluster.wait_in_sync(TOPIC, MINUTE);
    run.cluster.wait_in_sync("shared", MINUTE);
}

/// Creates and configures a topic, which every broker must have applied then.
fn change_metadata(cluster: &Cluster, name: &str) {
    let new = NewTopic {
        name,
        assignment: Vec::new(),
        partitions: 3,
        replication: 3,
        configs: vec![("retention.ms", "3600000")],
    };
    wait::until("a topic to be created", MINUTE, || cluster.admin().create_topic(&new));
    wait::until("a setting to be changed", MINUTE, || {
        cluster.admin().set_topic_config(name, "retention.ms", "7200000")
    });
    cluster.wait_in_sync(name, MINUTE);
    cluster.wait_voters_caught_up(MINUTE);
}

/// Brokers with transactions refuse them as long as another broker has none.
fn check_transactions(cluster: &Cluster) {
    let ports = cluster.ids().into_iter().map(|id| cluster.node(id).client_port());
    let brokers = ports.map(|port| Admin::new(vec![port]));
    let (with, without): (Vec<_>, Vec<_>) = brokers.partition(|broker| {
        let served = broker.ask(&ApiVersionsRequest::default(), 0).expect("the broker answers");
        served.api_keys.iter().any(|api| api.api_key == ApiKey::EndTxn as i16)
    });
    let expected = if without.is_empty() { 0 } else { ResponseError::UnsupportedVersion.code() };
    let find = FindCoordinatorRequest::default().with_key("id".into()).with_key_type(1);
    for broker in with {
        wait::until("the answer to a transactional producer", MINUTE, || {
            let found = broker.ask(&find, 3)?;
            if found.error_code == expected { Ok(()) } else { Err(format!("{found:?}")) }
        });
    }
}

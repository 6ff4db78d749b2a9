//! A finalized cluster of 0.5.0 is upgraded one broker at a time, under load from stock clients.
//! `tests/run upgrade` builds the older version and runs this; `MILLRACE_OLD_BIN` names its binary.
//!
//! A new controller creates the cluster's first ACL while an old node runs. When all brokers are upgraded, all go back.
//! Then the cluster is upgraded again and finalized, which keeps the older version out. No change of version may copy
//! a log.
//!
//! `MILLRACE_UPGRADE_TOPICS` adds so many topics of one partition. The older version writes a record
//! to each. They must all be in sync after each restart, and the records must be there at the end.

mod retention_and_tier;
mod versions;

use std::io::{BufRead, BufReader, Lines};
use std::path::PathBuf;
use std::process::{Child, ChildStdout, Stdio};
use std::time::Duration;

use kafka_protocol::messages::{DescribeAclsRequest, FindCoordinatorRequest};
use millrace_testkit::admin::{Admin, NewTopic, NodeId};
use millrace_testkit::{Cluster, Options, System, wait};
use millrace_tests::groups::{GroupRun, Protocol};
use millrace_tests::run::TOPIC;
use millrace_tests::{Run, Workload};

use crate::versions::{FirstSegments, old_version};

const MINUTE: Duration = Duration::from_secs(60);
const FEATURE: &str = "millrace.records.version";
/// The level of a finalized cluster of 0.5.0.
const OLD_LEVEL: i16 = 10;
const NEW_LEVEL: i16 = 11;
const FINALIZE: &str = "features upgrade --all";

struct Upgrade {
    run: Run,
    group: GroupRun,
    old: System,
    new: System,
    restarts: usize,
    /// The number of ACLs that were created.
    acls: usize,
    many_topics: Option<ManyTopics>,
}

/// A run of `millrace bench scale` that has written its records, and waits before it reads them.
struct ManyTopics {
    count: String,
    bench: Child,
    printed: Lines<BufReader<ChildStdout>>,
}

/// The file with the log of the producers. A failure names it. A producer that raises its epoch can
/// write records twice, and only this log says why it did.
struct ProducersLog(PathBuf);

impl Drop for ProducersLog {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("librdkafka's log is in {}; DRAIN marks a new epoch", self.0.display());
        }
    }
}

#[test]
fn brokers_upgraded_one_at_a_time_under_load() {
    let old = old_version();
    let mut options = Options::three()
        .with("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer")
        .with("super.users", "User:ANONYMOUS");
    options.system = old.clone();
    let count = std::env::var("MILLRACE_UPGRADE_TOPICS").ok();
    // With many topics, an older version misses the heartbeats of a short session.
    options.short_times &= count.is_none();
    let cluster = Cluster::start(&options);
    let producers_log = ProducersLog(cluster.folder().join("librdkafka.log"));
    let mut workload = Workload::default();
    workload.pace.log = Some(producers_log.0.clone());
    let run = Run::on("upgrade", cluster, &workload);
    let many_topics = count.map(|count| ManyTopics::write(&run.cluster, count));
    let group = GroupRun::of_three(&run.cluster, "shared", Protocol::Consumer);
    let new = System::from_environment();
    let mut upgrade = Upgrade { run, group, old, new, restarts: 0, acls: 0, many_topics };
    upgrade.wait_level(OLD_LEVEL);
    upgrade.upgrade_with_first_acl();
    upgrade.go_back();
    upgrade.upgrade_and_finalize();
    let has_many_topics = upgrade.many_topics.take().map(ManyTopics::read).is_some();
    upgrade.group.finish().expect_sound();
    let outcome = upgrade.run.finish();
    let sound = outcome.expect_sound();
    // The gap includes the time in which the older version creates and writes the many topics.
    if !has_many_topics {
        sound.expect_gap_below(Duration::from_secs(2));
    }
}

impl ManyTopics {
    fn write(cluster: &Cluster, count: String) -> ManyTopics {
        let mut command = cluster.tool(&format!(
            "bench scale --topics {count} --window {count} --records {count} \
             --replication-factor 3 --steps create,write,pause,write,read"
        ));
        let mut bench =
            command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().expect("a bench");
        let mut printed = BufReader::new(bench.stdout.take().expect("a pipe")).lines();
        let mut lines = printed.by_ref().map_while(Result::ok).inspect(|line| eprintln!("{line}"));
        assert!(lines.any(|line| line.starts_with("pause")), "the bench has failed");
        ManyTopics { count, bench, printed }
    }

    fn wait_in_sync(&self, cluster: &Cluster) {
        let line = format!("bench scale --topics {} --steps in-sync", self.count);
        cluster.tool_output(&line).expect("all topics are in sync");
    }

    /// Writes to each topic again, and reads the old and the new records.
    fn read(mut self) {
        drop(self.bench.stdin.take());
        self.printed.map_while(Result::ok).for_each(|line| eprintln!("{line}"));
        assert!(self.bench.wait().expect("the bench ends").success(), "records are lost");
    }
}

impl Upgrade {
    /// The old node must apply the first ACL of a new controller. The level neither rises by itself, nor can it be
    /// raised beside that node.
    fn upgrade_with_first_acl(&mut self) {
        let (leader, controller) = self.run.leader_and_controller();
        let mut others = self.run.cluster.all_but(controller).into_iter();
        let last = others.find(|id| *id != leader).expect("three brokers");
        for broker in self.run.cluster.all_but(last) {
            self.replace(broker, &self.new.clone());
        }
        while self.run.cluster.controller() == last {
            self.replace(last, &self.old.clone());
        }
        self.create_acl();
        assert_ne!(self.run.cluster.controller(), last, "the old node has become the controller");
        let refusal = self.run.cluster.tool_output(FINALIZE).expect_err("an old node runs");
        assert!(refusal.contains(&format!("{last} only supports")), "{refusal}");
        // The old version also reads the ACL from its own files.
        self.replace(last, &self.old.clone());
        self.replace(last, &self.new.clone());
        self.wait_level(OLD_LEVEL);
    }

    /// The old version starts on the files of the new one, and its controller goes on with their ACLs.
    fn go_back(&mut self) {
        self.replace_all(&self.old.clone());
        self.create_acl();
        self.wait_level(OLD_LEVEL);
    }

    fn upgrade_and_finalize(&mut self) {
        self.replace_all(&self.new.clone());
        // A controller registers a moment after its start.
        wait::until(FINALIZE, MINUTE, || self.run.cluster.tool_output(FINALIZE));
        self.wait_level(NEW_LEVEL);
        self.expect_old_version_refused();
        // Replicas that both versions have written become dormant under load.
        for broker in self.run.cluster.ids() {
            self.run.cluster.node_mut(broker).set_property("millrace.replica.idle.ms", "500");
            self.replace(broker, &self.new.clone());
        }
    }

    fn expect_old_version_refused(&mut self) {
        let id = self.run.cluster.other_than(self.run.cluster.controller());
        self.run.strike(id, Cluster::stop);
        let node = self.run.cluster.node_mut(id);
        node.set_system(self.old.clone());
        node.start();
        wait::until("the older version to be refused", MINUTE, || {
            let log = node.output();
            if log.contains("Unable to register because") { Ok(()) } else { Err(log) }
        });
        node.kill_if_running();
        self.start(id, &self.new.clone());
    }

    fn replace_all(&mut self, system: &System) {
        for broker in self.run.cluster.ids() {
            self.replace(broker, system);
        }
    }

    /// Stops a broker in order and starts it with the binary of `system`.
    fn replace(&mut self, broker: NodeId, system: &System) {
        self.run.strike(broker, Cluster::stop);
        self.run.wait_progress(MINUTE);
        self.start(broker, system);
    }

    fn start(&mut self, broker: NodeId, system: &System) {
        let cluster = &mut self.run.cluster;
        let segments = FirstSegments::hold(cluster, broker, TOPIC);
        cluster.node_mut(broker).set_system(system.clone());
        cluster.restart(broker);
        cluster.wait_known();
        cluster.wait_in_sync(TOPIC, MINUTE);
        cluster.wait_in_sync("shared", MINUTE);
        self.many_topics.iter().for_each(|topics| topics.wait_in_sync(cluster));
        segments.expect_kept(cluster);
        self.group.wait_progress(20);
        self.restarts += 1;
        change_metadata(cluster, &format!("restart-{}", self.restarts));
        check_transactions(cluster);
        self.wait_acls();
    }

    /// Creates an ACL for a topic that the load does not use.
    fn create_acl(&mut self) {
        self.acls += 1;
        let line = format!(
            "acls --add --allow-principal User:reader --operation Read --topic guarded-{}",
            self.acls
        );
        self.run.cluster.tool_output(&line).expect("the ACL is created");
        self.wait_acls();
    }

    /// Waits until every broker has all ACLs.
    fn wait_acls(&self) {
        const ANY: i8 = 1;
        let request = DescribeAclsRequest::default()
            .with_resource_type_filter(ANY)
            .with_resource_name_filter(None)
            .with_pattern_type_filter(ANY)
            .with_principal_filter(None)
            .with_host_filter(None)
            .with_operation(ANY)
            .with_permission_type(ANY);
        for broker in each_broker(&self.run.cluster) {
            wait::until("a broker to have all ACLs", MINUTE, || {
                let found = broker.ask(&request, 2)?;
                let has_all = found.error_code == 0 && found.resources.len() == self.acls;
                if has_all { Ok(()) } else { Err(format!("{found:?}")) }
            });
        }
    }

    /// Waits until every broker has this level of [`FEATURE`].
    fn wait_level(&self, level: i16) {
        let cluster = &self.run.cluster;
        let finalized = format!("FinalizedVersionLevel: {level} ");
        for broker in cluster.ids() {
            wait::until(&format!("level {level} on broker {broker}"), MINUTE, || {
                let all = cluster.tool_output(&format!("features describe --node-id {broker}"))?;
                let has_level = |line: &str| line.contains(FEATURE) && line.contains(&finalized);
                if all.lines().any(has_level) { Ok(()) } else { Err(all) }
            });
        }
    }
}

/// For each broker, a client that asks only that broker.
fn each_broker(cluster: &Cluster) -> impl Iterator<Item = Admin> {
    cluster.ids().into_iter().map(|id| Admin::new(vec![cluster.node(id).client_port()]))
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

/// Every broker names a transaction coordinator.
fn check_transactions(cluster: &Cluster) {
    let find = FindCoordinatorRequest::default().with_key("id".into()).with_key_type(1);
    for broker in each_broker(cluster) {
        wait::until("the response to a transactional producer", MINUTE, || {
            let found = broker.ask(&find, 3)?;
            if found.error_code == 0 { Ok(()) } else { Err(format!("{found:?}")) }
        });
    }
}

//! A cluster of an older version is upgraded one broker at a time, under load from stock clients.
//! `tests/run upgrade` builds the older version and runs this; `MILLRACE_OLD_BIN` names its binary.
//!
//! Until a new feature is used, each broker can go back to the older version. So all of them do,
//! after the new version has written to their disks and its features were finalized once. An older
//! version that lacks at most share groups and streams groups has only these to refuse.
//! A broker goes back to a version before 0.5.0 after `millrace storage export`. No change of version may copy a log.
//!
//! `MILLRACE_UPGRADE_TOPICS` adds so many topics of one partition. The older version writes a record
//! to each. They must all be in sync after each restart, and the records must be there at the end.

mod retention_and_tier;
mod versions;

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Lines};
use std::path::PathBuf;
use std::process::{Child, ChildStdout, Command, Stdio};
use std::time::Duration;

use kafka_protocol::ResponseError;
use kafka_protocol::messages::{
    ApiKey, ApiVersionsRequest, ApiVersionsResponse, FindCoordinatorRequest,
};
use millrace_testkit::admin::{Admin, NewTopic, NodeId};
use millrace_testkit::process::output_within;
use millrace_testkit::{Cluster, Options, System, wait};
use millrace_tests::groups::{GroupRun, Protocol};
use millrace_tests::run::TOPIC;
use millrace_tests::{Run, Workload};

use crate::versions::{FirstSegments, set_version};

const MINUTE: Duration = Duration::from_secs(60);
const FINALIZE: &str = "features upgrade --release-version 4.4";
const GROUP_FEATURES: [&str; 2] = ["share.version", "streams.version"];

/// Finalized features above level 0.
type Levels = BTreeMap<String, i16>;

struct Upgrade {
    run: Run,
    group: GroupRun,
    old: System,
    new: System,
    restarts: usize,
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
    let old =
        std::env::var_os("MILLRACE_OLD_BIN").expect("`tests/run upgrade` sets MILLRACE_OLD_BIN");
    let old = System::of_binary(PathBuf::from(old));
    let mut options = Options::three();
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
    let mut upgrade = Upgrade { run, group, old, new, restarts: 0, many_topics };
    let first_levels = upgrade.levels_at(1);
    let lacking = upgrade.features_lacking_at(1);
    if lacking.iter().all(|name| GROUP_FEATURES.contains(&name.as_str())) {
        upgrade.go_forth_and_back(&lacking);
    } else {
        upgrade.mix_versions(&first_levels);
        upgrade.finalize_and_go_back(&first_levels);
        upgrade.replace_all(&upgrade.new.clone());
        upgrade.finalize_and_use();
    }
    upgrade.allow_large_clusters();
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

fn newest_levels() -> Levels {
    let newest = [
        ("eligible.leader.replicas.version", 1),
        ("group.version", 1),
        ("kraft.version", 1),
        ("metadata.version", 33),
        ("share.version", 2),
        ("streams.version", 1),
        ("transaction.version", 2),
    ];
    newest.map(|(name, level)| (name.to_owned(), level)).into()
}

impl Upgrade {
    /// Each version starts on the files of the other one, and leads and follows it. The features
    /// that the older one lacks are refused until its last node is replaced.
    fn go_forth_and_back(&mut self, lacking: &[String]) {
        let brokers = self.run.cluster.ids();
        for is_new in [true, false, true] {
            let system = if is_new { self.new.clone() } else { self.old.clone() };
            for broker in &brokers {
                self.replace(*broker, &system);
                check_transactions(&self.run.cluster);
                let has_old_node = !is_new || Some(broker) != brokers.last();
                for name in lacking.iter().filter(|_| has_old_node) {
                    self.expect_refusal(&format!("features upgrade --feature {name}=1"), "support");
                }
            }
        }
        self.finalize();
    }

    /// The versions lead and follow each other in both directions. Nothing new can be used
    /// meanwhile, and no level rises by itself.
    fn mix_versions(&mut self, first_levels: &Levels) {
        let (leader, controller) = self.run.leader_and_controller();
        let mut others = self.run.cluster.all_but(controller).into_iter();
        let third = others.find(|id| *id != leader).expect("three brokers");
        for broker in [leader, controller] {
            for system in [self.new.clone(), self.old.clone(), self.new.clone()] {
                self.replace(broker, &system);
                check_transactions(&self.run.cluster);
                self.expect_refusal(FINALIZE, "does not support this feature");
            }
        }
        // A new controller refuses because of the last old node.
        while self.run.cluster.controller() == third {
            self.replace(third, &self.old.clone());
        }
        self.expect_refusal(FINALIZE, &format!("Broker {third} does not support this feature"));
        self.replace(third, &self.new.clone());
        self.wait_levels(first_levels);
        self.expect_refusal("quorum remove-controller --controller-id 1", "kraft.version");
    }

    fn finalize_and_go_back(&mut self, first_levels: &Levels) {
        let levels = self
            .finalize()
            .into_keys()
            .map(|name| format!(" --feature {name}={}", first_levels.get(&name).unwrap_or(&0)));
        self.expect_success(&format!("features downgrade{}", String::from_iter(levels)));
        self.wait_levels(first_levels);
        self.replace_all(&self.old.clone());
    }

    fn finalize_and_use(&mut self) {
        let levels = self.finalize();
        check_transactions(&self.run.cluster);
        let node = self.run.cluster.other_than(self.run.cluster.controller());
        for (verb, voters) in [("remove", 2), ("add", 3)] {
            self.expect_success(&format!("quorum {verb}-controller --controller-id {node}"));
            wait::until("the voters to change", MINUTE, || {
                let count = self.run.cluster.admin().quorum()?.voters.len();
                if count == voters { Ok(()) } else { Err(format!("{count} voters")) }
            });
        }
        self.expect_refusal("features disable --feature kraft.version", "the voters have changed");

        self.run.strike(node, Cluster::stop);
        set_version(&mut self.run.cluster, node, &self.old);
        let outdated = self.run.cluster.node_mut(node);
        outdated.start();
        wait::until("the older version to be refused", MINUTE, || {
            let log = outdated.output();
            if log.contains("Unable to register because the cluster") { Ok(()) } else { Err(log) }
        });
        outdated.kill_if_running();
        self.start(node, &self.new.clone());
        self.wait_levels(&levels);
    }

    /// Shared states, dormant replicas and verified replicas begin under load, on logs that the older
    /// version wrote.
    fn allow_large_clusters(&mut self) {
        self.expect_success("features upgrade --feature millrace.records.version=11");
        for broker in self.run.cluster.ids() {
            self.run.cluster.node_mut(broker).set_property("millrace.replica.idle.ms", "500");
            self.replace(broker, &self.new.clone());
        }
    }

    fn finalize(&self) -> Levels {
        self.expect_success(FINALIZE);
        let newest = newest_levels();
        self.wait_levels(&newest);
        newest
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
        set_version(cluster, broker, system);
        cluster.restart(broker);
        cluster.wait_known();
        cluster.wait_in_sync(TOPIC, MINUTE);
        cluster.wait_in_sync("shared", MINUTE);
        self.many_topics.iter().for_each(|topics| topics.wait_in_sync(cluster));
        segments.expect_kept(cluster);
        self.group.wait_progress(20);
        self.restarts += 1;
        change_metadata(cluster, &format!("restart-{}", self.restarts));
    }

    fn versions_at(&self, broker: NodeId) -> ApiVersionsResponse {
        let request = ApiVersionsRequest::default()
            .with_client_software_name("upgrade".into())
            .with_client_software_version("1".into());
        let broker = Admin::new(vec![self.run.cluster.node(broker).client_port()]);
        // Before version 4 the answer leaves out features whose lowest level is 0.
        broker.ask(&request, 4).expect("the broker answers")
    }

    /// The features whose newest level a broker does not support.
    fn features_lacking_at(&self, broker: NodeId) -> Vec<String> {
        let supported = self.versions_at(broker).supported_features;
        let mut levels = newest_levels();
        levels.retain(|name, level| {
            !supported.iter().any(|key| key.name.as_str() == name && key.max_version >= *level)
        });
        levels.into_keys().collect()
    }

    fn levels_at(&self, broker: NodeId) -> Levels {
        let features = self.versions_at(broker).finalized_features;
        features.iter().map(|key| (key.name.to_string(), key.max_version_level)).collect()
    }

    fn wait_levels(&self, expected: &Levels) {
        for broker in self.run.cluster.ids() {
            wait::until(&format!("the levels {expected:?}"), MINUTE, || {
                let levels = self.levels_at(broker);
                if levels == *expected { Ok(()) } else { Err(format!("{levels:?}")) }
            });
        }
    }

    /// Repeats the command, because a controller registers a moment after its start.
    fn expect_success(&self, line: &str) {
        wait::until(line, MINUTE, || self.command(line));
    }

    fn expect_refusal(&self, line: &str, reason: &str) {
        let printed = self.command(line).expect_err(line);
        assert!(printed.contains(reason), "{printed}");
    }

    /// Runs a command of the new version. The error is what it printed.
    fn command(&self, line: &str) -> Result<(), String> {
        let System::Millrace { binary } = &self.new else { panic!("the test needs Millrace") };
        let (verb, rest) = line.split_once(' ').expect("a verb has arguments");
        let mut command = Command::new(binary);
        command.args([verb, "--bootstrap-server", &self.run.cluster.bootstrap()]);
        command.args(rest.split(' '));
        let output = output_within(command, MINUTE);
        let printed =
            String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        eprintln!("$ millrace {line}\n{printed}");
        if output.status.success() { Ok(()) } else { Err(printed) }
    }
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

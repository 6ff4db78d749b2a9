//! `kafka-reassign-partitions.sh`: partitions moved, watched, throttled and called back.

use millrace_testkit::admin::Admin;
use millrace_testkit::{Cluster, Options, wait};

use crate::Case;
use crate::bench::{Bench, MINUTE};
use crate::tool_admin::{expect_json, run_at};
use crate::tools::Printed;

const TOOL: &str = "kafka-reassign-partitions.sh";

pub const CASES: &[Case] = &[
    ("partitions_are_moved", moved),
    ("moves_are_throttled_and_called_back", throttled),
    ("plans_are_refused_alike_by_both_tools", refused),
    ("replicas_are_moved_between_log_directories", between_directories),
];

/// The file that says where partitions shall go.
struct Plan {
    file: tempfile::NamedTempFile,
    option: &'static str,
}

impl Plan {
    fn of(topic: &str, replicas: &[&[i32]]) -> Plan {
        let partitions = replicas.iter().enumerate().map(|(index, replicas)| {
            format!(r#"{{"topic":"{topic}","partition":{index},"replicas":{replicas:?}}}"#)
        });
        let partitions: Vec<String> = partitions.collect();
        let json = format!(r#"{{"version":1,"partitions":[{}]}}"#, partitions.join(","));
        Plan::with(&json, "--reassignment-json-file")
    }

    fn with(json: &str, option: &'static str) -> Plan {
        let file = tempfile::NamedTempFile::new().expect("a temporary file");
        std::fs::write(file.path(), json).expect("it can be written");
        Plan { file, option }
    }

    fn run(&self, bench: &mut Bench, action: &str) -> Printed {
        bench.run(TOOL, &self.arguments(action))
    }

    fn arguments(&self, action: &str) -> String {
        format!("{} {} {action}", self.option, self.file.path().display())
    }

    /// Wants what stock Kafka printed.
    fn same(&self, bench: &mut Bench, case: &str, action: &str) -> Printed {
        let mut printed = self.run(bench, action);
        let command = format!("{TOOL} {} <plan> {action}", self.option);
        // The broker that says where partitions lie may hear of it a moment later than the one that
        // says what moves.
        for _ in 0..20 {
            if action != "--verify" || bench.agrees(case, &command, &printed) {
                break;
            }
            std::thread::sleep(std::time::Duration::from_millis(200));
            printed = self.run(bench, action);
        }
        bench.same_text(case, &command, &printed);
        printed
    }

    /// Waits until the tool says that all is done; what it clears away then it did not clear before.
    fn wait_done(&self, bench: &mut Bench) {
        wait::until("the partitions to be there", MINUTE, || {
            let printed = self.run(bench, "--verify --preserve-throttles");
            if printed.output.contains("is still in progress") {
                Err(printed.output)
            } else {
                Ok(())
            }
        });
    }
}

/// Wants all brokers to say that the partitions lie there, and each replica to have its log.
fn lies(bench: &Bench, topic: &str, replicas: &[&[i32]]) {
    bench.cluster.wait_partitions(topic, "the replicas to be there", MINUTE, |partitions| {
        let there = partitions.iter().map(|partition| &partition.replicas[..]);
        there.eq(replicas.iter().copied())
    });
    for (index, ids) in replicas.iter().enumerate() {
        for id in *ids {
            wait_log(&bench.cluster, *id, &format!("{topic}-{index}"));
        }
    }
}

/// Waits until a broker has the log of a partition, and returns its log directory.
fn wait_log(cluster: &Cluster, id: i32, partition: &str) -> String {
    wait::until(&format!("broker {id} to have {partition}"), MINUTE, || {
        let dirs = Admin::directories(cluster.node(id).client_port())
            .map_err(|error| error.to_string())?;
        let found = dirs.iter().find(|dir| dir.partitions.iter().any(|name| name == partition));
        found.map(|dir| dir.path.clone()).ok_or_else(|| format!("{dirs:?}"))
    })
}

fn moved(bench: &mut Bench) {
    bench.make_topic("moving", vec![vec![1, 2], vec![2, 3]], Vec::new());
    lies(bench, "moving", &[&[1, 2], &[2, 3]]);
    bench.same("reassign-list-none", TOOL, "--list");
    // The proposal begins with a broker drawn by lot, so only its beginning is compared.
    let topics = r#"{"version":1,"topics":[{"topic":"moving"}]}"#;
    let topics = Plan::with(topics, "--topics-to-move-json-file");
    let mut proposed = topics.run(bench, "--generate --broker-list 1,3");
    let end = proposed.output.find("Proposed").expect("it proposes");
    proposed.output.truncate(end);
    bench.same_text("reassign-generate", &format!("{TOOL} --generate"), &proposed);

    let plan = Plan::of("moving", &[&[3, 1], &[1, 3]]);
    let begun = plan.same(bench, "reassign-execute", "--execute");
    plan.wait_done(bench);
    lies(bench, "moving", &[&[3, 1], &[1, 3]]);
    plan.same(bench, "reassign-verify", "--verify");
    // Back, by the plan that the tool gave; it names log directories, too.
    let mut lines = begun.output.lines();
    let before = lines.find(|line| line.starts_with('{'));
    let rollback = Plan::with(before.expect("a plan"), "--reassignment-json-file");
    rollback.run(bench, "--execute").expect_success();
    rollback.wait_done(bench);
    lies(bench, "moving", &[&[1, 2], &[2, 3]]);
    rollback.same(bench, "reassign-rollback-verify", "--verify");
    plan.run(bench, "--execute").expect_success();
    plan.wait_done(bench);
    lies(bench, "moving", &[&[3, 1], &[1, 3]]);
    // More and fewer copies, unless that is not wanted.
    let wider = Plan::of("moving", &[&[3, 1, 2], &[1]]);
    wider.same(bench, "reassign-factor-refused", "--execute --disallow-replication-factor-change");
    wider.same(bench, "reassign-factor-changed", "--execute");
    wider.wait_done(bench);
    lies(bench, "moving", &[&[3, 1, 2], &[1]]);
    wider.same(bench, "reassign-factor-verify", "--verify");
    wider.same(bench, "reassign-cancel-none", "--cancel");
    let nowhere = Plan::of("moving", &[&[3, 9]]);
    nowhere.same(bench, "reassign-unknown-broker", "--execute");
    let unknown = Plan::of("nowhere", &[&[1]]);
    unknown.same(bench, "reassign-unknown-topic", "--execute");
    unknown.same(bench, "reassign-unknown-topic-verify", "--verify");
}

fn throttled(bench: &mut Bench) {
    bench.make_topic("slow", vec![vec![1, 2], vec![2, 1]], Vec::new());
    // More than either system sends of it in minutes under the smallest limit.
    let servers = format!("bootstrap.servers={}", bench.bootstrap());
    let loaded = bench.run_bare(
        "kafka-producer-perf-test.sh",
        &[
            "--topic",
            "slow",
            "--num-records",
            "30000",
            "--record-size",
            "1000",
            "--throughput",
            "-1",
            "--command-property",
            &servers,
        ],
    );
    loaded.expect_success();
    let plan = Plan::of("slow", &[&[3, 2], &[2, 3]]);
    plan.same(bench, "reassign-throttled", "--execute --throttle 1");
    lies(bench, "slow", &[&[3, 2, 1], &[2, 3, 1]]);
    bench.same("reassign-list", TOOL, "--list");
    bench.both_bare(
        TOOL,
        &["--list", "--bootstrap-controller", &bench.cluster.bootstrap_of("CONTROLLER")],
    );
    expect_json(bench, TOOL, "--list", r#""adding":[3],"partition":1,"removing":[1]"#);
    plan.same(bench, "reassign-verify-moving", "--verify");
    plan.same(bench, "reassign-execute-again", "--execute");
    let throttles = "--entity-type topics --entity-name slow --describe";
    bench.same("reassign-throttled-topic", "kafka-configs.sh", throttles);
    let throttles = "--entity-type brokers --entity-name 1 --describe";
    bench.same("reassign-throttled-broker", "kafka-configs.sh", throttles);
    plan.same(bench, "reassign-cancel", "--cancel");
    bench.same("reassign-list-cancelled", TOOL, "--list");
    // In the order that is left, as in Kafka.
    lies(bench, "slow", &[&[2, 1], &[2, 1]]);
    wait::until("broker 3 to drop its copies", MINUTE, || {
        let port = bench.cluster.node(3).client_port();
        let dirs = Admin::directories(port).map_err(|error| error.to_string())?;
        let left =
            dirs.into_iter().flat_map(|dir| dir.partitions).find(|name| name.starts_with("slow-"));
        left.map_or(Ok(()), Err)
    });
    // Once more, and then faster.
    let throttle = |limit: u32| format!("--execute --additional --throttle {limit}");
    let began = plan.run(bench, &throttle(1));
    began.expect_success();
    lies(bench, "slow", &[&[3, 2, 1], &[2, 3, 1]]);
    plan.same(bench, "reassign-faster", &throttle(500_000_000));
    if bench.uses_own_tools() {
        let waited = plan.run(bench, "--verify --wait --preserve-throttles -o json").output;
        assert_eq!(waited.matches(r#""state":"completed""#).count(), 2, "{waited}");
    }
    plan.wait_done(bench);
    lies(bench, "slow", &[&[3, 2], &[2, 3]]);
    plan.same(bench, "reassign-verify-throttled", "--verify");
    let throttles = "--entity-type topics --entity-name slow --describe";
    bench.same("reassign-unthrottled-topic", "kafka-configs.sh", throttles);
    let throttles = "--entity-type brokers --entity-name 1 --describe";
    bench.same("reassign-unthrottled-broker", "kafka-configs.sh", throttles);
}

fn refused(bench: &mut Bench) {
    bench.make_topic("staying", vec![vec![1]], Vec::new());
    lies(bench, "staying", &[&[1]]);
    let plan = |json: &str| Plan::with(json, "--reassignment-json-file");
    let topics = |json: &str| Plan::with(json, "--topics-to-move-json-file");
    let entry = r#""topic":"staying","partition":0,"replicas":[1]"#;
    let in_dirs = |dirs| plan(&format!(r#"{{"partitions":[{{{entry},"log_dirs":{dirs}}}]}}"#));
    let staying = r#"{"topics":[{"topic":"staying"}]}"#;
    let cases = [
        (plan("{}"), ""),
        (plan("{}"), "--generate"),
        (plan("{}"), "--list"),
        (plan("{}"), "--verify --throttle 1"),
        (plan("{}"), "--execute"),
        (plan(r#"{"version":2}"#), "--execute"),
        (plan(&format!(r#"{{"partitions":[{{{entry}}},{{{entry}}}]}}"#)), "--execute"),
        (Plan::of("staying", &[&[]]), "--execute"),
        (Plan::of("staying", &[&[1, 1]]), "--execute"),
        (Plan::of("staying", &[&[1], &[1]]), "--execute"),
        (in_dirs(r#"["any","any"]"#), "--execute"),
        (in_dirs(r#"["/nowhere"]"#), "--execute"),
        (in_dirs(r#"["/nowhere"]"#), "--verify --preserve-throttles"),
        (topics(staying), "--generate --broker-list 2 --disable-rack-aware"),
        (topics(staying), "--generate --broker-list 2,2"),
        (topics(staying), "--generate --broker-list 9"),
        (topics(r#"{"topics":[{"topic":"a"},{"topic":"a"}]}"#), "--generate --broker-list 2"),
        (topics(r#"{"topics":[{"topic":"nowhere"}]}"#), "--generate --broker-list 2"),
    ];
    bench.both_each(TOOL, &cases.each_ref().map(|(plan, action)| plan.arguments(action)));
}

/// On a node of its own, which has two log directories.
fn between_directories(bench: &mut Bench) {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let second = folder.path().join("second");
    let mut options = Options::three().nodes(1);
    options.more_data.insert(1, vec![second.clone()]);
    let cluster = Cluster::start(&options);
    run_at(bench, &cluster, "kafka-topics.sh", "--create --topic disks --replica-assignment 1");
    let before = wait_log(&cluster, 1, "disks-0");
    let dirs = [cluster.node(1).data(), &second].map(|path| path.display().to_string());
    let target = dirs.iter().find(|dir| **dir != before).expect("there are two");
    let entry = format!(r#""topic":"disks","partition":0,"replicas":[1],"log_dirs":["{target}"]"#);
    let plan =
        Plan::with(&format!(r#"{{"partitions":[{{{entry}}}]}}"#), "--reassignment-json-file");
    let execute = plan.arguments("--execute --replica-alter-log-dirs-throttle 9000000");
    let begun = run_at(bench, &cluster, TOOL, &execute);
    let expected = format!(
        "The replica-alter-dir throttle limit was set to 9000000 B/s\n\
         Successfully started partition reassignment for disks-0\n\
         Successfully started moving log directory to {target} for replica disks-0 with broker 1 \n"
    );
    assert!(begun.ends_with(&expected), "{begun}");
    let expected = "Reassignment of replica disks-0-1 completed successfully.\n\
                    Clearing broker-level throttles on broker 1\n";
    wait::until("the log to be in the other directory", MINUTE, || {
        let verified = run_at(bench, &cluster, TOOL, &plan.arguments("--verify"));
        if verified.contains(expected) { Ok(()) } else { Err(verified) }
    });
    assert_eq!(wait_log(&cluster, 1, "disks-0"), *target);
}

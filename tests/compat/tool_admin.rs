//! The tools that look at the cluster and order it about: metadata quorum, leader election, cluster
//! id, features, versions of APIs.

use std::collections::BTreeSet;

use millrace_testkit::{Cluster, Options, wait};

use crate::Case;
use crate::bench::{Bench, MINUTE};
use crate::tools::Printed;

pub const CASES: &[Case] = &[
    ("quorum_is_described", quorum),
    ("preferred_leaders_are_elected", leader_election),
    ("cluster_id_is_told", cluster_id),
    ("features_are_told", features),
    ("versions_of_apis_are_those_of_kafka", api_versions),
    ("election_and_log_dirs_options_mean_the_same_in_both_tools", options),
    ("features_are_changed_and_a_broker_is_unregistered", lasting_changes),
];

/// What Kafka 4.4 announces beyond 4.3, which wrote the golden files.
const NEWER_APIS: &[&str] = &[
    "ApiVersions(18): 0 to 5",
    "TxnOffsetCommit(28): 0 to 6",
    "DeleteGroups(42): 0 to 3",
    "StreamsGroupHeartbeat(88): 0 to 1",
    "StreamsGroupDescribe(89): 0 to 1",
    "(93): 0",
    "(94): 0",
];

const FEATURE_OPTIONS: &[&str] = &[
    "describe --node-id -1",
    "version-mapping --release-version 3.8",
    "version-mapping --release-version 3.9-IV0",
    "version-mapping --release-version 4.0-IV1",
    "version-mapping --release-version 4.1-IV0",
    "version-mapping --release-version 4.2-IV0",
    "version-mapping --release-version 4.3",
    "feature-dependencies --feature metadata.version=21 --feature kraft.version=1 \
     --feature transaction.version=2 --feature group.version=1 --feature share.version=1 \
     --feature streams.version=1 --feature eligible.leader.replicas.version=1",
    "feature-dependencies --feature metadata.version=99",
    "feature-dependencies --feature group.version=7",
    "feature-dependencies --feature speed=1",
    "upgrade",
    "upgrade --feature group.version",
    "upgrade --feature group.version=new",
    "upgrade --feature group.version=0",
    "upgrade --feature group.version=1 --feature group.version=1",
    "upgrade --feature group.version=1 --release-version 4.0",
    "upgrade --feature group.version=1",
    "upgrade --feature group.version=1 --feature transaction.version=9",
    "upgrade --release-version 4.0 --dry-run",
    "downgrade --metadata 3.9 --unsafe --dry-run",
    "downgrade --release-version 3.9 --dry-run",
    "downgrade --feature transaction.version=1 --dry-run",
    "downgrade --feature transaction.version=-1",
    "disable --feature group.version --dry-run",
    "disable --feature metadata.version",
];

/// Repeats our command with `-o json` until it prints only one line, which contains `expected`.
pub fn expect_json(bench: &mut Bench, tool: &str, arguments: &str, expected: &str) {
    if !bench.uses_own_tools() {
        return;
    }
    wait::until(&format!("{tool} {arguments} to print {expected}"), MINUTE, || {
        let json = bench.run(tool, &format!("{arguments} -o json")).expect_success().output;
        assert!(json.starts_with(['{', '[']) && json.lines().count() == 1, "{json}");
        if json.contains(expected) { Ok(()) } else { Err(json) }
    });
}

/// Runs a tool at another cluster than that of the bench, and returns its output.
pub fn run_at(bench: &mut Bench, cluster: &Cluster, tool: &str, arguments: &str) -> String {
    let all = format!("--bootstrap-server {} {arguments}", cluster.bootstrap());
    bench.run_bare(tool, &Vec::from_iter(all.split(' '))).expect_success().output
}

/// Numbers that differ from moment to moment, written alike.
fn blank_numbers(text: &str) -> String {
    let mut out = String::new();
    let mut number = false;
    for char in text.chars() {
        if char.is_ascii_digit() {
            if !number {
                out.push('N');
            }
        } else {
            out.push(char);
        }
        number = char.is_ascii_digit();
    }
    out
}

fn quorum(bench: &mut Bench) {
    let tool = "kafka-metadata-quorum.sh";
    for (case, arguments) in
        [("quorum-status", "describe --status"), ("quorum-replication", "describe --replication")]
    {
        let mut printed = bench.run(tool, arguments);
        // Lines that hold only numbers that move are compared by their shape, members by their ids.
        let lines: Vec<String> = printed.output.lines().map(shape_of_quorum_line).collect();
        let mut lines = lines;
        if arguments.contains("replication") {
            lines[1..].sort();
        }
        printed.output = lines.join("\n") + "\n";
        bench.same_text(case, &format!("{tool} {arguments}"), &printed);
    }
    let controllers: Vec<String> = bench
        .cluster
        .ids()
        .iter()
        .map(|id| format!("127.0.0.1:{}", bench.cluster.node(*id).controller_port()))
        .collect();
    let all = controllers.join(",");
    let asked = ["--bootstrap-controller", &all, "describe", "--status"];
    let printed = bench.run_bare(tool, &asked).expect_success();
    assert!(printed.output.contains("LeaderId:"), "{}", printed.output);
}

fn shape_of_quorum_line(line: &str) -> String {
    // The ids of voters and observers and the addresses are facts; the rest moves.
    if line.starts_with("CurrentVoters")
        || line.starts_with("CurrentObservers")
        || line.starts_with("ClusterId")
    {
        return line.to_owned();
    }
    if line.starts_with("NodeId") {
        return line.split_whitespace().collect::<Vec<_>>().join(" ");
    }
    let words: Vec<&str> = line.split_whitespace().collect();
    match words[..] {
        // --replication: node, directory, log end, lag, last fetch, last caught up, status.
        [node, directory, .., _status] if words.len() == 7 => format!("{node} {directory} ..."),
        _ => blank_numbers(&words.join(" ")),
    }
}

fn leader_election(bench: &mut Bench) {
    let tool = "kafka-leader-election.sh";
    bench.make_topic("elect", vec![vec![1, 2, 3], vec![2, 3, 1]], Vec::new());
    let one = "--election-type preferred --topic elect --partition 0";
    bench.same("election-not-needed", tool, one);
    bench.same(
        "election-unknown-topic",
        tool,
        "--election-type preferred --topic nowhere --partition 0",
    );
    // Node 1 goes and comes back as a follower.
    bench.cluster.stop(1);
    bench.cluster.wait_partitions("elect", "another leader", MINUTE, |partitions| {
        partitions.iter().all(|partition| partition.leader.is_some_and(|leader| leader != 1))
    });
    bench.cluster.restart(1);
    bench.cluster.wait_known();
    bench.cluster.wait_in_sync("elect", MINUTE);
    if bench.cluster.leader_of("elect", 0) != 1 {
        bench.same("election-done", tool, one);
    }
    bench.cluster.wait_partitions("elect", "node 1 to lead", MINUTE, |partitions| {
        partitions[0].leader == Some(1)
    });
    let all = bench.run(tool, "--election-type preferred --all-topic-partitions");
    assert_eq!(all.status, 0, "{}{}", all.output, all.errors);
}

fn cluster_id(bench: &mut Bench) {
    let asked = ["cluster-id", "--bootstrap-server", &bench.bootstrap()];
    let printed = bench.run_bare("kafka-cluster.sh", &asked);
    bench.same_text("cluster-id", "kafka-cluster.sh cluster-id", &printed);
    let file = bench.cluster.folder().join("empty.properties").display().to_string();
    std::fs::write(&file, "").expect("the folder is ours");
    let brokers = bench.bootstrap();
    let controllers = bench.cluster.bootstrap_of("CONTROLLER");
    for line in [
        format!("cluster-id -C {controllers} -c {file}"),
        format!("cluster-id -b {brokers} --config {file}"),
        format!("cluster-id -b {brokers} --config {file} --command-config {file}"),
        format!("list-endpoints -b {brokers} --include-fenced-brokers"),
        format!("list-endpoints -C {controllers}"),
        format!("list-endpoints -C {controllers} --include-fenced-brokers"),
        format!("unregister -b {brokers} -i 9"),
    ] {
        bench.both_bare("kafka-cluster.sh", &Vec::from_iter(line.split(' ')));
    }
    expect_json(bench, "kafka-cluster.sh", "list-endpoints", r#""host":"127.0.0.1","id":3"#);
    // The stock tool has these two from 4.4 on.
    if bench.uses_own_tools() {
        let versions = bench.run("kafka-cluster.sh", "api-versions").expect_success();
        assert_eq!(versions.output, bench.run("kafka-broker-api-versions.sh", "").output);
        let refused = bench.run("kafka-cluster.sh", "unregister-controller --id 9");
        assert!(refused.status == 1 && refused.errors.contains("NotRegistered"), "{refused:?}");
    }
}

fn features(bench: &mut Bench) {
    let printed = bench.run("kafka-features.sh", "describe").expect_success();
    assert!(printed.output.contains("Feature: metadata.version"), "{}", printed.output);
    let is_newest = |line: &str| {
        line.contains("transaction.version") && line.contains("FinalizedVersionLevel: 2")
    };
    assert!(printed.output.lines().any(is_newest), "{}", printed.output);
    bench.both_each("kafka-features.sh", FEATURE_OPTIONS);
    let expected = r#""feature":"transaction.version","finalizedVersionLevel":2"#;
    expect_json(bench, "kafka-features.sh", "describe --node-id 2", expected);
    if !bench.golden().writes() {
        // The epoch moves, and the stock tool has no name for the levels of later releases.
        let stable = |printed: Printed| {
            let lines = printed.output.lines().filter(|line| !line.contains("metadata.version"));
            Vec::from_iter(lines.map(|line| line.trim_end_matches(char::is_numeric).to_owned()))
        };
        assert_eq!(stable(bench.own("kafka-features.sh", "describe")), stable(printed));
    }
}

/// On a node of its own, because the other cases need all features and brokers.
fn lasting_changes(bench: &mut Bench) {
    let cluster = Cluster::start(&Options::three().nodes(1));
    let tool = "kafka-features.sh";
    for (change, said, level) in [
        ("downgrade --feature transaction.version=1", "downgraded to 1", 1),
        ("disable --feature transaction.version", "disabled", 0),
        ("upgrade --feature transaction.version=2", "upgraded to 2", 2),
    ] {
        let printed = run_at(bench, &cluster, tool, change);
        assert_eq!(printed, format!("transaction.version was {said}.\n"));
        let level = format!("FinalizedVersionLevel: {level}");
        wait::until(&level, MINUTE, || {
            let described = run_at(bench, &cluster, tool, "describe");
            let shows = |line: &str| line.contains("transaction.version") && line.contains(&level);
            if described.lines().any(shows) { Ok(()) } else { Err(described) }
        });
    }
    let asked = ["unregister", "-C", &cluster.bootstrap_of("CONTROLLER"), "--id", "1"];
    let printed = bench.run_bare("kafka-cluster.sh", &asked).expect_success();
    assert_eq!(printed.output, "Broker 1 is no longer registered.\n");
}

fn options(bench: &mut Bench) {
    bench.make_spread_topic("chosen", 3);
    let file = |name: &str, text: &str| {
        let path = bench.cluster.folder().join(name);
        std::fs::write(&path, text).expect("the folder is ours");
        path.display().to_string()
    };
    let listing = |indexes: &[i32]| {
        let entry = |index| format!(r#"{{"topic":"chosen","partition":{index}}}"#);
        format!(r#"{{"partitions":[{}]}}"#, Vec::from_iter(indexes.iter().map(entry)).join(","))
    };
    let unclean = "--election-type UNCLEAN";
    let empty = file("empty.properties", "");
    let elections = [
        "--all-topic-partitions".to_owned(),
        unclean.to_owned(),
        format!("{unclean} --topic chosen"),
        format!("{unclean} --all-topic-partitions --partition 0"),
        format!("{unclean} --all-topic-partitions --admin.config {empty}"),
        format!("{unclean} --all-topic-partitions --admin.config {empty} --command-config {empty}"),
        format!("{unclean} --path-to-json-file {}", file("some.json", &listing(&[0, 1, 2, 7]))),
        format!("{unclean} --path-to-json-file {}", file("twice.json", &listing(&[1, 1]))),
        format!("{unclean} --path-to-json-file {}", file("none.json", "{}")),
    ];
    bench.both_each("kafka-leader-election.sh", &elections);
    let one = format!("{unclean} --topic chosen --partition 1");
    expect_json(bench, "kafka-leader-election.sh", &one, r#""notNeeded":["chosen-1"]"#);

    let some = "--describe --topic-list chosen,nowhere --broker-list 3,1";
    let lines = [some, "--describe --broker-list 1,9", "--describe --broker-list one", ""];
    bench.both_each("kafka-log-dirs.sh", &lines);
    expect_json(bench, "kafka-log-dirs.sh", some, r#"{"partition":"chosen-2","size":0,"#);
}

/// Everything that a broker announces, stock Kafka announces too, at the same versions.
fn api_versions(bench: &mut Bench) {
    let tool = "kafka-broker-api-versions.sh";
    let printed = bench.run(tool, "").expect_success();
    let api = |line: &str| {
        let line = line.trim().trim_end_matches(',');
        let (name, range) = line.split_once("): ")?;
        // "Produce(0): 0 to 13 [usable: 13]"
        Some(format!("{name}): {}", range.split(" [").next().unwrap_or(range)))
    };
    let apis: BTreeSet<String> = printed.output.lines().filter_map(api).collect();
    let answering = printed.output.lines().filter(|line| line.contains("-> (")).count();
    assert_eq!(answering, 3, "each broker answers:\n{}", printed.output);
    let golden = millrace_testkit::system::top().join("tests/compat/golden/api-versions.txt");
    if !bench.cluster.system().is_millrace() {
        let all = Printed {
            status: 0,
            output: apis.into_iter().collect::<Vec<_>>().join("\n") + "\n",
            errors: String::new(),
        };
        bench.same_text("api-versions", tool, &all);
        return;
    }
    let stock = std::fs::read_to_string(golden).expect("the golden file is there");
    // These names have as many letters as an id, and golden files hide ids.
    let stock = stock.replace("<id>(68)", "ConsumerGroupHeartbeat(68)");
    let stock = stock.replace("<id>(91)", "AlterShareGroupOffsets(91)");
    let stock: BTreeSet<&str> = stock.lines().collect();
    // The client lists what a broker lacks as UNSUPPORTED.
    let differing: Vec<&String> = apis
        .iter()
        .filter(|api| !api.contains("UNSUPPORTED") && !stock.contains(api.as_str()))
        .filter(|api| !NEWER_APIS.iter().any(|newer| api.ends_with(newer)))
        .collect();
    assert!(differing.is_empty(), "not as stock Kafka announces it: {differing:?}");
    let name_of = |api: &str| api.split_once(':').map(|(name, _)| name.to_owned());
    let served = apis.iter().filter(|api| !api.contains("UNSUPPORTED"));
    let served: BTreeSet<String> = served.filter_map(|api| name_of(api)).collect();
    let wanted = stock.iter().filter(|api| !api.contains("UNSUPPORTED"));
    let lacking = wanted.filter_map(|api| name_of(api)).filter(|name| !served.contains(name));
    assert_eq!(Vec::from_iter(lacking), [""; 0], "stock Kafka announces these too");
}

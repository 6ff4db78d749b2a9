//! Every replica that holds all is gone, and the operator orders an unclean election: it works, and
//! only then. The records that it cuts are set aside. (R23)

use std::process::Command;
use std::time::Duration;

use millrace_testkit::admin::NewTopic;
use millrace_testkit::{Cluster, Options, replicas, wait};
use millrace_tests::load::send_one;
use millrace_tests::stored;
use serde_json::Value;

const MINUTE: Duration = Duration::from_secs(60);

#[test]
fn unclean_election_ordered() {
    let mut cluster = Cluster::start(&Options::three().nodes(5).controllers(3));
    let topic = NewTopic {
        name: "torn",
        assignment: vec![vec![4, 5]],
        partitions: 1,
        replication: 2,
        configs: vec![("min.insync.replicas", "1")],
    };
    cluster.admin().create_topic(&topic).expect("a live cluster");
    cluster.wait_in_sync("torn", MINUTE);
    let bootstrap = cluster.bootstrap();
    let send = |value: &str| send_one(&bootstrap, "torn", 0, value.as_bytes(), "all");
    assert_eq!(send("both have it"), Ok(0));
    cluster.kill(5);
    cluster.wait_partitions("torn", "an ISR of one", MINUTE, |partitions| {
        partitions[0].isr.len() == 1
    });
    assert_eq!(send("only node 4 has it"), Ok(1));
    stored::wait_high_watermark(cluster.node(4).data(), "torn", 0, 2);
    cluster.kill(4);
    cluster.restart(5);
    cluster.wait_partitions("torn", "no leader", MINUTE, |seen| seen[0].leader.is_none());
    std::thread::sleep(Duration::from_secs(1));
    let partitions = cluster.admin().partitions("torn").expect("live brokers");
    assert_eq!(partitions[0].leader, None, "node 5 misses a committed record");
    wait::until("the unclean election", MINUTE, || cluster.admin().elect_unclean("torn", &[0]));
    cluster.wait_partitions("torn", "a leader", MINUTE, |seen| seen[0].leader == Some(5));
    let offset = wait::until("an acknowledgement", MINUTE, || send("after the loss"));
    assert_eq!(offset, 1, "the record that only node 4 had is lost, as ordered");
    cluster.restart(4);
    cluster.wait_in_sync("torn", MINUTE);
    assert_eq!(replicas::differences(&cluster, "torn"), Vec::<String>::new());

    let [finding] = &set_aside(&cluster)[..] else { panic!("{:?}", set_aside(&cluster)) };
    assert_eq!(finding["severity"], "warning");
    let problem = "broker 4 has set aside offsets 1 to 1 of partition torn-0: the records were \
                   committed, but the leader does not have them";
    assert_eq!(finding["problem"], problem);
    let advised = finding["steps"][0]["commands"][0].as_str().expect("a command");
    let binary = cluster.tool("doctor").get_program().to_string_lossy().into_owned();
    let line = advised.replace("do millrace ", &format!("do {binary} "));
    let dumped = Command::new("sh").args(["-c", &line]).output().expect("a shell");
    let records = String::from_utf8_lossy(&dumped.stdout);
    assert!(records.contains("only node 4 has it") && !records.contains("both"), "{dumped:?}");

    cluster.tool_output("topics --delete --topic torn").expect("a live cluster");
    wait::until("the folder to go with its topic", MINUTE, || match &set_aside(&cluster)[..] {
        [] => Ok(()),
        left => Err(format!("{left:?}")),
    });
}

/// What doctor says of records that are set aside.
fn set_aside(cluster: &Cluster) -> Vec<Value> {
    let output = cluster.tool("doctor -o json").output().expect("doctor runs");
    let report: Value = serde_json::from_slice(&output.stdout).expect("a report");
    let findings = report["findings"].as_array().into_iter().flatten();
    findings.filter(|finding| finding["check"] == "set-aside").cloned().collect()
}

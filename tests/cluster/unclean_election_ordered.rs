//! Every replica that holds all is gone, and the operator orders an unclean election: it works, and
//! only then. The records that it cuts are set aside, and outlast the erasure of another key. (R23)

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
    let produce = format!(
        "echo 'ann:a secret' | {} produce torn --bootstrap-server {bootstrap} --property parse.key=true --property key.separator=:",
        binary(&cluster)
    );
    assert!(Command::new("sh").args(["-c", &produce]).status().expect("a shell").success());
    stored::wait_high_watermark(cluster.node(4).data(), "torn", 0, 3);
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
    let problem = "broker 4 has set aside offsets 1 to 2 of partition torn-0: the records were \
                   committed, but the leader does not have them";
    assert_eq!(finding["problem"], problem);
    assert!(saved_records(&cluster).contains("a secret"));
    expect_erasure_to_keep_the_other_record(&mut cluster);

    cluster.tool_output("topics --delete --topic torn").expect("a live cluster");
    wait::until("the folder to go with its topic", MINUTE, || match &set_aside(&cluster)[..] {
        [] => Ok(()),
        left => Err(format!("{left:?}")),
    });
}

fn expect_erasure_to_keep_the_other_record(cluster: &mut Cluster) {
    let said = cluster.tool_output("erase --topic torn --key ann --yes").expect("a live cluster");
    assert!(said.contains("complete: 1 copies"), "{said}");
    // No client can search the folder for the keys with a prefix.
    let said = cluster.tool_output("erase --topic torn --key-prefix b --yes").expect_err("a gap");
    assert!(said.contains("broker 4 has set aside records in"), "{said}");
    // A start removes old copies, and does so before the next erasure completes.
    cluster.stop(4);
    cluster.restart(4);
    cluster.wait_in_sync("torn", MINUTE);
    cluster.tool_output("erase --topic torn --key bob --yes").expect("a live cluster");
    let records = saved_records(cluster);
    assert!(records.contains("only node 4 has it") && !records.contains("both"), "{records}");
    assert!(!records.contains("a secret"), "{records}");
    let problem = set_aside(cluster)[0]["problem"].to_string();
    assert!(problem.contains("the leader does not have them"), "{problem}");
}

/// What the command prints that doctor advises.
fn saved_records(cluster: &Cluster) -> String {
    let findings = set_aside(cluster);
    let advised = findings[0]["steps"][0]["commands"][0].as_str().expect("a command");
    let line = advised.replace("do millrace ", &format!("do {} ", binary(cluster)));
    let dumped = Command::new("sh").args(["-c", &line]).output().expect("a shell");
    assert!(dumped.status.success(), "{dumped:?}");
    String::from_utf8_lossy(&dumped.stdout).into_owned()
}

fn binary(cluster: &Cluster) -> String {
    cluster.tool("doctor").get_program().to_string_lossy().into_owned()
}

/// What doctor says of records that are set aside.
fn set_aside(cluster: &Cluster) -> Vec<Value> {
    let output = cluster.tool("doctor -o json").output().expect("doctor runs");
    let report: Value = serde_json::from_slice(&output.stdout).expect("a report");
    let findings = report["findings"].as_array().into_iter().flatten();
    findings.filter(|finding| finding["check"] == "set-aside").cloned().collect()
}

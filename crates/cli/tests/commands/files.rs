//! `dump-log`, `metadata-shell` and `storage` on the files of a running node.

use serde_json::Value;

use crate::Node;

const SHELL: &str = "millrace metadata-shell -s data";
const METADATA: &str = "data/__millrace_metadata";

fn documents(node: &Node, line: &str) -> Vec<Value> {
    let printed = node.run(&format!("{line} -o json"));
    assert_eq!(printed.status, Some(0), "{}", printed.errors);
    printed.output.lines().map(|line| line.parse().expect(line)).collect()
}

#[test]
fn the_files_of_a_running_node_are_read() {
    let node = Node::start("");
    let fill = "millrace topics --bootstrap-server $SERVER --create --topic t --config retention.ms=86400000 &&
        millrace configs --bootstrap-server $SERVER --alter --user ann --add-config producer_byte_rate=20000000 &&
        printf 'a\"\\001\\n' | millrace produce --bootstrap-server $SERVER --topic t";
    node.check(fill, 0, &[]);
    let dump = documents(&node, "millrace dump-log --print-data-log --files data/t-0/*.log");
    assert_eq!(
        Vec::from_iter(dump.iter().map(|line| &line["kind"])),
        ["file", "log", "batch", "record"]
    );
    assert_eq!(dump[2]["isvalid"], true);
    assert_eq!(dump[3]["payload"], "a\"\x01");
    let manifest = documents(&node, "millrace dump-log --files data/t-0/manifest");
    assert_eq!(
        Vec::from_iter(manifest[..4].iter().map(|line| &line["kind"])),
        ["file", "logManifest", "epoch", "segment"]
    );
    let run = manifest[1]["run"].as_str().unwrap();
    node.check("millrace dump-log --files data/millrace.runs", 0, &[&format!("run: {run}")]);
    let table = "until millrace dump-log --files data/millrace.replicas | grep 'topic: t '; do sleep 0.1; done";
    node.check(table, 0, &["partition: 0", "dormant: false"]);
    let info = documents(&node, "millrace storage info -c server.properties");
    assert_eq!(info[0]["metadata"]["node.id"], "1");

    let dump = format!("millrace dump-log --cluster-metadata-decoder --files {METADATA}/*.entries");
    let topic = r#"payload: {"type":"TOPIC_RECORD","version":0,"data":{"name":"t","#;
    node.check(&dump, 0, &[topic, "KRaftVoters", "REGISTER_BROKER_RECORD"]);
    let state =
        ["TOPIC:t: retention.ms: 86400000", "user(ann): producer_byte_rate: 2.0E7", "fenced=false"];
    node.check(&format!("{SHELL} tree /"), 0, &state);
    let partition = documents(&node, &format!("{SHELL} cat image/topics/byName/t/0"));
    assert_eq!(partition[0]["content"]["leader"], 1);
    let typed = format!("printf '%s\\n' 'cd \"image/top\"*' pwd ls 'history 2' exit pwd | {SHELL}");
    node.check(&typed, 0, &[">> /image/topics >> byId byName >> 2 ls 3 history 2 >>"]);

    let damage = "printf XXXX | dd of=$(ls copy/*.entries) bs=1 seek=30 conv=notrunc";
    node.check(&format!("cp -r {METADATA} copy && {damage}"), 0, &[]);
    node.check("millrace metadata-shell -s copy ls", 1, &["is damaged at byte 0"]);
    node.check("millrace dump-log --files copy/*.entries", 0, &["invalid bytes at the end"]);
    node.check("millrace metadata-shell -s data/t-0 ls", 1, &["holds no metadata"]);
}

#[test]
fn records_for_many_partitions_are_shown() {
    let node = Node::start("");
    let alter = "millrace configs --bootstrap-server $SERVER --alter";
    let fill = format!(
        "millrace topics --bootstrap-server $SERVER --create --topic t --partitions 3 &&
         {alter} --broker-defaults --add-config millrace.durability=page-cache &&
         {alter} --topic t --add-config millrace.durability=fsync"
    );
    node.check(&fill, 0, &[]);
    let dump = format!("millrace dump-log --cluster-metadata-decoder --files {METADATA}/*.entries");
    node.check(&dump, 0, &["firstVoters", "STATE_CHANGES_RECORD", "LIST_CHANGE_RECORD"]);
    let partition = documents(&node, &format!("{SHELL} cat image/topics/byName/t/2"));
    assert_eq!(partition[0]["content"]["leaderEpoch"], 1);
}

#[test]
fn the_files_of_the_metadata_are_read_from_a_checkpoint_on() {
    let node = Node::start("millrace.metadata.entries.between.snapshots=10\n");
    let fill = format!(
        "for n in {{1..10}}; do millrace topics --bootstrap-server $SERVER --create --topic t$n; done
         until cp $(ls {METADATA}/*.checkpoint | tail -n 1) copy.checkpoint; do sleep 0.1; done"
    );
    node.check(&fill, 0, &[]);
    node.check(&format!("{SHELL} ls image/topics/byName"), 0, &["t1 t10 t2 t3 t4 t5 t6 t7 t8 t9"]);
    node.check(
        "millrace metadata-shell -s copy.checkpoint find",
        0,
        &["./image/features/metadataVersion"],
    );
    let dump = "millrace dump-log --cluster-metadata-decoder --files copy.checkpoint";
    node.check(dump, 0, &["Snapshot end offset: ", "FEATURE_LEVEL_RECORD"]);
}

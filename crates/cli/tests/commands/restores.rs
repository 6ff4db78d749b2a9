//! What `backup` and `restore` refuse, and the nearest uses that they accept. All nodes have the same cluster id.

use millrace_testkit::{ports, wait};

use crate::{MINUTE, Node};

const AT: &str = "export MILLRACE_BOOTSTRAP_SERVER=$SERVER; set -e;";
const OPEN_AUTHORIZER: &str = "allow.everyone.if.no.acl.found=true\n\
    authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer\n";

fn expect(node: &Node, line: &str) -> String {
    node.expect(&format!("{AT} {line}"))
}

fn check(node: &Node, line: &str, status: i32, expected: &[&str]) -> String {
    node.check(&format!("{AT} {line}"), status, expected)
}

fn wait_for(node: &Node, line: &str) {
    wait::until(line, MINUTE, || {
        let printed = node.run(&format!("{AT} {line}"));
        if printed.status == Some(0) { Ok(()) } else { Err(printed.output + &printed.errors) }
    });
}

fn delete(node: &Node, topic: &str) {
    expect(node, &format!("millrace topics --delete --topic {topic}"));
    wait_for(node, &format!("test -z \"$(millrace topics list | grep -x {topic})\""));
}

/// The folder `saved` of a node.
fn saved(node: &Node) -> String {
    format!("{}/saved", node.folder.path().display())
}

/// Creates a topic with one record, whose schema has one field.
fn write_with_schema(node: &Node, topic: &str, field: &str) {
    let schema =
        format!(r#"{{"type":"record","name":"r","fields":[{{"name":"{field}","type":"int"}}]}}"#);
    expect(
        node,
        &format!(
            "echo '{schema}' >value.avsc; millrace schemas register {topic}-value value.avsc
             millrace topics create {topic}
             echo '{{\"{field}\":21}}' | millrace produce {topic} --value-schema latest"
        ),
    );
}

#[test]
fn a_folder_takes_no_backup_of_another_cluster_with_the_same_id() {
    let [first, second] = [Node::start(""), Node::start("")];
    let backup = format!("millrace backup {}", saved(&first));
    for node in [&first, &second] {
        expect(node, "millrace topics create orders");
    }
    expect(&first, &backup);
    for option in ["", "--full", "--same-cluster"] {
        check(&second, &format!("{backup} {option}"), 1, &["another cluster that also has the id"]);
    }
    delete(&first, "orders");
    check(&first, &backup, 0, &["Saved snapshot 2: 0 topic(s)"]);
    check(&second, &backup, 1, &["another cluster that also has the id"]);
}

#[test]
fn a_folder_of_release_0_5_0_goes_on_with_its_own_cluster() {
    let [first, second] = [Node::start(""), Node::start("")];
    let backup = format!("millrace backup {}", saved(&first));
    let as_old_release = |number: u32| {
        let path = format!("{}/snapshots/{number:08}.json", saved(&first));
        let text = std::fs::read_to_string(&path).unwrap();
        let mut manifest: serde_json::Value = text.lines().nth(1).unwrap().parse().unwrap();
        manifest.as_object_mut().unwrap().remove("lasting_ids").unwrap();
        let sum = crc32c::crc32c(manifest.to_string().as_bytes());
        std::fs::write(path, format!("{{\"format\":1,\"crc32c\":{sum}}}\n{manifest}")).unwrap();
    };
    expect(&first, &format!("millrace topics create orders; {backup}"));
    as_old_release(1);
    check(&second, &backup, 1, &["may hold backups of another cluster"]);
    check(&first, &backup, 0, &["Saved snapshot 2"]);
    as_old_release(2);
    delete(&first, "orders");
    check(&first, &backup, 1, &["add --same-cluster once"]);
    check(&first, &format!("{backup} --same-cluster"), 0, &["Saved snapshot 3"]);
    check(&first, &backup, 0, &["Saved snapshot 4"]);
}

#[test]
fn records_are_not_restored_under_the_schema_ids_of_another_registry() {
    let [first, second] = [Node::start(""), Node::start("")];
    write_with_schema(&first, "payments", "cents");
    expect(&first, "millrace topics create plain; echo text | millrace produce plain");
    expect(&first, "millrace backup saved; millrace backup alone --topic payments");
    let restore = format!("millrace restore {} --topic payments", saved(&first));
    let alone = format!("millrace restore {}/alone", first.folder.path().display());
    let decode = |topic: &str| {
        format!("millrace consume {topic} --from-beginning --max-messages 1 --decode")
    };

    check(&second, &restore, 1, &["would assign to another schema", "restore _schemas too"]);
    check(&second, &format!("{restore} --topic _schemas --dry-run"), 0, &["Would restore 2"]);
    write_with_schema(&second, "people", "age");
    check(&second, &restore, 1, &["schema id 1", "a different schema of people-value", "--force"]);
    check(&second, &alone, 1, &["schema id 1, which belongs to people-value"]);
    assert!(!expect(&second, "millrace topics list").contains("payments"));
    check(&second, &format!("{restore} --force --dry-run"), 0, &["WARN: records of payments"]);

    // A topic without schemas, and the saved cluster itself, need no option.
    expect(&second, &format!("millrace restore {} --topic plain", saved(&first)));
    write_with_schema(&first, "newer", "other");
    expect(&first, &format!("{restore} --rename payments=copy; {alone} --rename payments=too"));
    check(&first, &decode("copy"), 0, &["cents"]);

    // The advice: an import, here into a context of its own because the id is taken.
    let schema = r#"{"type":"record","name":"r","fields":[{"name":"cents","type":"int"}]}"#;
    let import = serde_json::json!({"schema": schema, "id": 1, "version": 1}).to_string();
    let subject = ":.old:payments-value";
    call_registry(&second, "PUT", &format!("/mode/{subject}"), r#"{"mode":"IMPORT"}"#);
    call_registry(&second, "POST", &format!("/subjects/{subject}/versions"), &import);
    expect(&second, &restore);
    check(&second, &decode("payments"), 0, &["cents"]);
}

fn call_registry(node: &Node, method: &str, path: &str, body: &str) {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(async {
        let server = format!("127.0.0.1:{}", node.client_port);
        let host = millrace_client::this_host();
        let cluster = millrace_client::ClusterClient::new(&host, &server, "test", MINUTE).unwrap();
        cluster.send_to_registry(method, path, body).await.unwrap();
    });
}

#[test]
fn an_erasure_that_the_cluster_or_a_newer_backup_knows_stops_a_restore() {
    let [first, second] = [Node::start(""), Node::start("")];
    let erase = "millrace erase --yes --topic grades --key student-17";
    let keyed = "--property parse.key=true --property key.separator=:";
    expect(
        &first,
        &format!(
            "millrace topics create grades; millrace topics create other
             echo student-17:a | millrace produce grades {keyed}
             echo student-18:b | millrace produce grades {keyed}
             echo text | millrace produce other
             millrace backup saved; cp -r saved old; {erase}"
        ),
    );
    delete(&first, "grades");
    let refusal = ["nothing was restored", "keys were erased from grades", "--force"];
    check(&first, "millrace restore saved --topic grades", 1, &refusal);

    // Only the newer backup knows the erasure, although it lacks the topic.
    expect(&first, "millrace backup saved");
    let restore = format!("millrace restore {} --snapshot 1", saved(&first));
    check(&second, &restore, 1, &refusal);
    assert_eq!(expect(&second, "millrace topics list").trim(), "");
    expect(&second, &format!("{restore} --topic other"));
    check(&second, &format!("{restore} --force"), 0, &["WARN: keys were erased from grades"]);
    expect(&second, erase);
    check(&second, &restore, 0, &["Restored 0 topic(s)"]);

    // Only the new cluster knows the erasure.
    let old = format!("millrace restore {}/old", first.folder.path().display());
    check(&second, &format!("{old} --topic grades --rename grades=again"), 1, &refusal);
}

#[test]
fn a_restored_topic_is_not_more_open_than_the_saved_one() {
    let node = Node::start(OPEN_AUTHORIZER);
    let deny = "millrace acls --add --deny-principal User:bob --operation Read --topic";
    expect(&node, "millrace topics create grades; echo a | millrace produce grades");
    expect(&node, "millrace acls --add --allow-principal 'User:*' --operation All --topic '*'");
    expect(&node, &format!("{deny} grades"));
    wait_for(&node, "millrace acls --list | grep grades");
    expect(&node, "millrace backup saved");
    let restore = "millrace restore saved --topic grades --rename grades=copy";
    check(&node, restore, 1, &["denies User:bob access to grades", "lacks that ACL for copy"]);
    check(&node, &format!("{restore} --skip acls --dry-run"), 0, &[]);
    expect(&node, &format!("{deny} copy"));
    wait_for(&node, "millrace acls --list | grep copy");
    check(&node, restore, 0, &["Restored 1 topic(s)"]);

    // Without Describe on the cluster, a backup cannot learn whether topics are hidden from it.
    expect(&node, "millrace acls --add --allow-principal User:other --operation All --cluster");
    wait_for(&node, "! millrace acls --list");
    let backup = "millrace backup blind --skip acls,groups,settings,quotas";
    check(&node, backup, 1, &["snapshot 1 is saved", "needs Describe on the cluster"]);
    check(&node, &format!("{backup} --topic grades"), 0, &["Saved snapshot 2"]);
}

#[test]
fn before_the_upgrade_is_finalized_only_a_restore_that_would_lose_records_is_refused() {
    let mut node = Node::launch_formatted(1, &[ports::free()], "", "--release-version 4.0");
    node.wait_logged("Kafka Server started");
    expect(&node, "millrace topics create orders; echo a | millrace produce orders");
    expect(&node, "millrace backup saved");
    let restore = "millrace restore saved --topic orders --rename orders=";
    let expired = format!("{restore}expired --config retention.ms=1");
    let finalize = "millrace features upgrade --feature millrace.records.version=11";
    check(&node, &expired, 1, &["retention would delete records of 1 topic(s)", finalize]);
    check(&node, &format!("{expired} --force"), 1, &[finalize]);
    assert!(!expect(&node, "millrace topics list").contains("expired"));
    check(&node, &format!("{restore}young"), 0, &["Restored 1 topic(s)"]);
    expect(&node, finalize);
    wait_for(&node, &expired);
}

#[test]
fn retained_mqtt_messages_are_selected_excluded_and_renamed_with_their_topic() {
    let node = Node::start("");
    for topic in ["rooms", "health", "__mqtt_retained-rooms", "__mqtt_retained-health"] {
        expect(
            &node,
            &format!("millrace topics create {topic}; echo a | millrace produce {topic}"),
        );
    }
    check(&node, "millrace backup others --exclude health", 0, &["2 topic(s)"]);
    check(&node, "millrace backup saved --topic rooms", 0, &["2 topic(s)"]);
    let restore = "millrace restore saved --topic rooms --rename rooms=halls";
    check(&node, restore, 0, &["Restored 2 topic(s)"]);
    wait_for(&node, "millrace topics list | grep -x __mqtt_retained-halls");
    check(&node, restore, 0, &["Restored 0 topic(s)"]);
}

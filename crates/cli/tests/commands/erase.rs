//! `millrace erase`, as a person uses it.

use millrace_client::{ClusterClient, Producer, ProducerOptions, ProducerRecord, this_host};
use millrace_model::BrokerId;
use millrace_testkit::{Process, wait};

use crate::{MINUTE, Node, shell};

const AT: &str = "--bootstrap-server $SERVER";

fn produce(node: &Node, topic: &str, lines: &str) {
    node.expect(&format!(
        "printf '{lines}' | millrace produce {AT} --topic {topic} --property parse.key=true \
         --property key.separator=:"
    ));
}

/// The files of a node, with its log, that hold the erased key or value.
fn leaks(node: &Node) -> String {
    node.run("grep -rlaE 'student-17|a-secret' .").output
}

fn id_in(text: &str) -> &str {
    text.split("Started erasure ").nth(1).unwrap().split('.').next().unwrap()
}

fn start_again(node: &mut Node) {
    let folder = node.folder.path();
    let line = shell(folder, "", "exec millrace start server.properties");
    node.process = Process::start(line, &folder.join("log"));
}

/// Unlike the command, the client takes a broker that is offline.
fn reassign(node: &Node, topic: &str, replicas: [i32; 2]) {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(async {
        let server = format!("127.0.0.1:{}", node.client_port);
        let cluster = ClusterClient::new(&this_host(), &server, "test", MINUTE).unwrap();
        let partition = (topic.to_owned(), 0);
        let replicas = replicas.map(BrokerId);
        let targets = [(&partition, Some(replicas.as_slice()))];
        let results = cluster.alter_reassignments(&targets, true).await.unwrap();
        assert!(results.into_iter().all(|(_, result)| result.is_ok()));
    });
}

/// Three nodes whose first new log goes to the directory `second`.
fn with_two_directories() -> [Node; 3] {
    Node::cluster("log.dirs=second,data\nmetadata.log.dir=data\n")
}

/// Waits until at least so many partitions of a topic are described with these words.
fn wait_described(node: &Node, topic: &str, words: &str, partitions: usize) {
    wait::until(words, MINUTE, || {
        let text = node.run(&format!("millrace topics {AT} --describe --topic {topic}")).output;
        if text.matches(words).count() >= partitions { Ok(()) } else { Err(text) }
    });
}

#[test]
fn a_slip_in_the_options_erases_nothing_else() {
    let node = Node::start("");
    for topic in ["a.b", "a-b"] {
        node.expect(&format!("millrace topics {AT} --create --topic {topic} --partitions 1"));
        produce(&node, topic, "k:1\\n:2\\n");
    }
    let erase = format!("millrace erase {AT} --yes --topic");
    node.check(&format!("{erase} a-b --key k --key ''"), 1, &["Key #2 is empty"]);
    node.check(&format!("{erase} a-b --key-hex ''"), 1, &["Key #1 is empty"]);
    node.check(&format!("{erase} 'a.b|typo' --key k"), 1, &["Nothing was erased: the topic typo"]);
    node.check(&format!("{erase} '(a.b|typo)' --key k"), 1, &["the topic typo"]);
    let words = ["Found 1 record in a.b.", "complete: 1 copies"];
    node.check(&format!("{erase} a.b --key k --key k"), 0, &words);
    node.check(&format!("{erase} a.b --key k --no-search"), 0, &["complete: 0 copies"]);
    node.check(
        &format!("{erase} 'a.*' --key k --key other"),
        0,
        &[
            "a-b #1 0 1 0..0",
            "Found 1 record in a-b.",
            "No match in these topics: a.b.",
            "complete: 1 copies",
        ],
    );
}

#[test]
fn keys_come_from_files_and_prefixes_and_those_without_a_match_are_listed() {
    let node = Node::start("");
    for topic in ["t", "other"] {
        node.expect(&format!("millrace topics {AT} --create --topic {topic} --partitions 1"));
    }
    produce(
        &node,
        "t",
        "a:1\\nb:2\\nc:3\\nclass-7/ann:4\\nclass-7/bob:5\\nclass-70/eve:6\\n20500:7\\n",
    );
    let erase = format!("millrace erase {AT} --yes --topic 't|other'");
    for (options, words) in [
        (r#"--key a --key "$(printf 'b\r')""#, "key #2 ends with a carriage return"),
        (r#"--key "$(printf '\357\273\277a')""#, "key #1 begins with a byte-order mark"),
        ("--key-prefix ''", "Key #1 is empty"),
        ("--key a --key-file absent", "Cannot read the key file absent"),
        ("--key-file unmarked", "UTF-16 without a byte-order mark"),
    ] {
        let line = format!(r"printf 'a\000\n\000' >unmarked; {erase} {options}");
        assert!(!node.check(&line, 1, &[words]).contains("Started"));
    }
    node.check(&format!("{erase} --key-file /dev/null"), 0, &["has no keys"]);

    node.expect(
        r"printf '\357\273\277a\r\n\r\nx\r\ny\r\n' >keys; printf '\377\376b\000\r\000\n\000' >wide",
    );
    let from_files = format!("{erase} --key-file keys --key-file wide");
    let words = [
        "t keys:1 0 1 0..0 t wide:1 0 1 1..1 Found 2 records in t.",
        "No match in these topics: other. No match for these keys: keys:3-4.",
        "complete: 2 copies",
    ];
    node.check(&from_files, 0, &words);
    let words = [r#"{"unmatchedTopics":["other","t"]}"#, r#"{"unmatchedKeys":["keys:1","keys:3","#];
    node.check(&format!("{from_files} -o json"), 0, &words);

    let by_prefix = format!("{erase} --key-prefix class-7/");
    node.check(&by_prefix, 0, &["t #1 0 2 3..4", "complete: 2 copies"]);
    node.check(&by_prefix, 0, &["No match for these keys: #1.", "Nothing matched."]);

    // These keys need several orders.
    let many = format!("seq 20500 | millrace erase {AT} --yes --topic t --key-file /dev/stdin");
    let said = node.check(&many, 0, &["/dev/stdin:1-20499.", "complete: 1 copies"]);
    assert_eq!(said.matches("is complete").count(), 3);
    node.check(&format!("millrace consume {AT} t --from-beginning --max-messages 2"), 0, &["3 6"]);
}

#[test]
fn a_place_that_cannot_be_searched_fails_the_erasure() {
    let node = Node::start(&format!(
        "{}authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer\n\
         allow.everyone.if.no.acl.found=true\n",
        super::queues::ALONE
    ));
    let may_only_delete = |topic: &str| {
        node.expect(&format!(
            "millrace acls {AT} --add --allow-principal User:ANONYMOUS --operation Delete \
             --operation DescribeConfigs --topic {topic}"
        ));
        wait::until("the ACL to apply", MINUTE, || {
            let said = node.run(&format!("millrace get {AT} --topic {topic} --key k"));
            if said.status == Some(2) { Ok(()) } else { Err(said.errors) }
        });
    };
    for topic in ["plain", "numbers", "dlq.unused"] {
        node.expect(&format!("millrace topics {AT} --create --topic {topic} --partitions 1"));
        produce(&node, topic, "2:1\\n");
    }
    node.expect(&format!(
        r#"echo '"long"' >key.avsc; millrace schemas register {AT} numbers-key key.avsc"#
    ));
    ["plain", "numbers", "dlq.unused"].into_iter().for_each(may_only_delete);
    let erase = format!("millrace erase {AT} --yes --topic");
    for options in ["numbers --key 2", "plain --key-prefix 2"] {
        node.check(&format!("{erase} {options}"), 1, &["Nothing was erased", "Read permission"]);
    }
    for options in ["plain --key 2", "numbers --key-hex 32"] {
        node.check(&format!("{erase} {options}"), 0, &["complete: 1 copies"]);
    }

    node.expect(&format!("millrace queue create {AT} jobs --partitions 1"));
    produce(&node, "jobs", "k:1\\n");
    produce(&node, "dlq.jobs", "other:1\\n");
    may_only_delete("dlq.jobs");
    let words = ["complete: 1 copies", "cannot search dlq.jobs for dead letters"];
    node.check(&format!("{erase} jobs --key k"), 1, &words);
    node.check(&format!("{erase} jobs --key k --accept-incomplete"), 0, &words[1..]);
}

#[tokio::test]
async fn records_behind_an_open_transaction_are_found_and_get_a_tombstone() {
    let node = Node::start(
        "transaction.state.log.replication.factor=1\ntransaction.state.log.min.isr=1\n\
         transaction.state.log.num.partitions=1\n",
    );
    node.expect(&format!("millrace topics {AT} --create --topic t --partitions 1"));
    produce(&node, "t", "a:1\n");
    let server = format!("127.0.0.1:{}", node.client_port);
    let cluster = ClusterClient::new(&this_host(), &server, "test", MINUTE).unwrap();
    let open =
        Producer::transactional(&cluster, ProducerOptions::default(), "x", MINUTE).await.unwrap();
    let record = ProducerRecord { value: Some("2".into()), ..Default::default() };
    open.send_and_wait("t", record).await.unwrap();
    produce(&node, "t", "student-17:a-secret\n");

    let erase = format!("millrace erase {AT} --topic t --key student-17 --key absent");
    node.check(&format!("echo n | {erase}"), 1, &["t #1 0 1 2..2", "No match for these keys: #2."]);
    let printed =
        node.check(&format!("{erase} --yes --tombstone --wait 0"), 0, &["Wrote 1 tombstone."]);
    open.commit_transaction().await.unwrap();
    let status = format!("millrace erase {AT} --status {} --wait 50", id_in(&printed));
    node.check(&status, 0, &["is complete: 1 copies"]);
    let consume = format!(
        "millrace consume {AT} --topic t --from-beginning --property print.offset=true --max-messages 3"
    );
    node.check(&consume, 0, &["Offset:0 1 Offset:1 2 Offset:3 null"]);
}

#[test]
fn a_repaired_disk_brings_no_erased_record_back() {
    let mut nodes = with_two_directories();
    nodes[0].expect(&format!("millrace topics {AT} --create --topic t --replica-assignment 1:3"));
    produce(&nodes[0], "t", "a:1\\nstudent-17:a-secret\\n");
    nodes[2].process.terminate(MINUTE);
    assert!(leaks(&nodes[2]).contains("second/t-0/"));
    nodes[2].expect("mv second away && touch second");
    start_again(&mut nodes[2]);
    reassign(&nodes[0], "t", [1, 2]);
    wait_described(&nodes[0], "t", "Replicas: 1,2\t", 1);
    let erase = format!("millrace erase {AT} --topic t --key student-17 --yes --wait 50");
    nodes[0].check(&erase, 0, &["is complete"]);
    reassign(&nodes[0], "t", [1, 3]);
    let in_sync = "Replicas: 1,3\tIsr: 1,3\t";
    wait_described(&nodes[0], "t", in_sync, 1);

    // The old log ends where the new one does, and the start finds it first.
    nodes[2].process.terminate(MINUTE);
    wait_described(&nodes[0], "t", "Isr: 1\t", 1);
    nodes[2].expect("rm second && mv away second");
    start_again(&mut nodes[2]);
    wait_described(&nodes[0], "t", in_sync, 1);
    wait::until("broker 3 has the new copy alone", MINUTE, || {
        let found = leaks(&nodes[2]);
        let size = |node: &Node| node.run("cat */t-0/*.log | wc -c").output;
        if found.is_empty() && size(&nodes[2]) == size(&nodes[0]) { Ok(()) } else { Err(found) }
    });
}

#[test]
fn a_failed_directory_does_not_keep_the_other_replicas_closed() {
    let mut nodes = with_two_directories();
    // A second for each lost replica would be more than the test waits.
    let assignment = ["1:3"; 160].join(",");
    nodes[0].expect(&format!(
        "millrace topics {AT} --create --topic t --replica-assignment {assignment}"
    ));
    produce(&nodes[0], "t", &String::from_iter((0..2000).map(|key| format!("{key}:1\\n"))));
    nodes[2].process.terminate(MINUTE);
    wait_described(&nodes[0], "t", "Isr: 1\t", 160);
    let sound = nodes[2].expect("ls -d data/t-*").lines().count();
    nodes[0].check(&format!("millrace erase {AT} --topic t --key 7 --yes --wait 0"), 0, &[]);
    nodes[2].expect("mv second away && touch second");
    start_again(&mut nodes[2]);
    wait_described(&nodes[0], "t", "Isr: 1,3\t", sound);
}

#[test]
fn it_shows_asks_erases_and_keeps_all_other_offsets() {
    let node = Node::start("");
    for topic in ["grades", "events", "others"] {
        node.expect(&format!("millrace topics {AT} --create --topic {topic} --partitions 1"));
    }
    produce(&node, "grades", "a:1\\nstudent-17:a-secret\\nb:2\\nstudent-17:a-secret\\n");
    produce(&node, "events", "student-17:a-secret\\n");
    let erase = format!("millrace erase {AT} --topic 'grades|events' --key student-17");
    let found = ["events #1 0 1 0..0 grades #1 0 2 1..3", "Found 3 records in events, grades."];
    node.check(&format!("echo n | {erase}"), 1, &[found[0], found[1], "Nothing was erased"]);
    node.check(&format!("{erase} < /dev/null"), 1, &["Nothing was erased"]);
    assert_ne!(leaks(&node), "");

    let done = "is complete: 3 copies of records were removed.";
    let printed = node.check(&format!("echo y | {erase}"), 0, &[found[0], done]);
    assert!(!printed.contains("student-17"));
    assert_eq!(leaks(&node), "");
    let id = id_in(&printed);
    node.check(&format!("millrace erase {AT} --status {id}"), 0, &[done]);
    node.check(
        &format!("millrace erase {AT} --status"),
        0,
        &[id, "User:ANONYMOUS 1 3 events,grades"],
    );
    node.check(&format!("millrace erase {AT} --status {id} -o json"), 0, &["\"copies\":3"]);

    produce(&node, "grades", "student-17:new\\n");
    let consume = format!(
        "millrace consume {AT} --topic grades --from-beginning --property print.offset=true --max-messages"
    );
    node.check(&format!("{consume} 3"), 0, &["Offset:0 1 Offset:2 2 Offset:4 new"]);
    node.check(
        &format!("millrace erase {AT} --topic grades --key-hex 61 --yes --tombstone"),
        0,
        &["Wrote 1 tombstone."],
    );
    node.check(&format!("{consume} 3"), 0, &["Offset:2 2 Offset:4 new Offset:5 null"]);

    node.expect(&format!("{consume} 1 --group g"));
    for (options, words) in [
        ("--topic __consumer_offsets --key g --yes", "internal topic __consumer_offsets"),
        ("--topic nothing --key a --yes", "No topic matches nothing"),
        ("--topic '(' --key a --yes", "invalid regex"),
        ("--topic grades", "--key is missing"),
        ("--status AAAAAAAAAAAAAAAAAAAAAQ", "has no erasure"),
    ] {
        node.check(&format!("millrace erase {AT} {options}"), 1, &[words]);
    }
}

#[test]
fn an_erasure_with_more_orders_than_may_be_open_gives_them_in_turn() {
    let node = Node::start("");
    let topics = Vec::from_iter((0..20).map(|number| format!("t{number}")));
    // Each topic has another key with the prefix, and so gets its own order.
    for topic in &topics {
        produce(&node, topic, &format!("student-17/{topic}:a-secret\\n"));
    }
    let erase = format!("millrace erase {AT} --yes --topic 't.*' --key-prefix student-17/");
    let said = node.check(&erase, 0, &["Found 20 records"]);
    assert_eq!(said.matches("is complete: 1 copies").count(), 20);
    assert_eq!(leaks(&node), "");
}

#[test]
fn an_offline_replica_is_named_and_no_old_copy_comes_back() {
    let mut nodes = Node::cluster::<3>("");
    for topic in ["kept", "left", "back"] {
        nodes[0].expect(&format!(
            "millrace topics {AT} --create --topic {topic} --replica-assignment 1:3"
        ));
        produce(&nodes[0], topic, "a:1\\nstudent-17:a-secret\\n");
    }
    nodes[2].process.terminate(MINUTE);
    let erase =
        |topics| format!("millrace erase {AT} --topic '{topics}' --key student-17 --yes --wait 0");
    let status = |printed: &str| format!("millrace erase {AT} --status {}", id_in(printed));
    let waiting = status(&nodes[0].check(&erase("kept"), 0, &[]));
    let moved = status(&nodes[0].check(&erase("left|back"), 0, &[]));
    nodes[0].check(&waiting, 1, &["is not complete", "broker 3 (offline): kept-0"]);
    for topic in ["left", "back"] {
        reassign(&nodes[0], topic, [1, 2]);
    }
    nodes[0].check(&format!("{moved} --wait 50"), 0, &["is complete"]);
    // Broker 3 has missed this order, and gets the partition back before it has seen it go.
    reassign(&nodes[0], "back", [1, 3]);
    nodes[0].check(&waiting, 1, &["broker 3 (offline): kept-0"]);
    assert_eq!(leaks(&nodes[2]).lines().count(), 3);

    start_again(&mut nodes[2]);
    nodes[0].check(&format!("{waiting} --wait 50"), 0, &["is complete: 2 copies"]);
    wait::until("broker 3 is in sync and has no old copy", MINUTE, || {
        let listed = nodes[0].expect(&format!("millrace reassign-partitions {AT} --list"));
        let found = nodes.iter().map(leaks).collect::<String>();
        if found.is_empty() && !listed.contains("back") { Ok(()) } else { Err(listed + &found) }
    });
    assert_eq!(
        nodes[2].expect("cat data/back-0/*.log | wc -c"),
        nodes[0].expect("cat data/back-0/*.log | wc -c")
    );
}

#[test]
fn later_backups_lack_an_erased_value_and_an_older_one_names_the_erasure() {
    let node = Node::start("");
    node.expect(&format!("millrace topics {AT} --create --topic grades --partitions 1"));
    produce(&node, "grades", "student-18:other\\n");
    produce(&node, "grades", "student-17:a-secret\\n");
    let backup = format!("millrace backup {AT} saved");
    node.expect(&backup);
    let erased =
        node.check(&format!("millrace erase {AT} --yes --topic grades --key student-17"), 0, &[]);
    let said = node.check(&backup, 0, &["keys were erased from its topic"]);
    assert!(!said.contains("WARN"), "{said}");
    let restore = format!("millrace restore {AT} saved --topic grades --rename grades=old");
    let warning = ["keys were erased from grades after this snapshot", id_in(&erased)];
    node.check(&format!("{restore} --snapshot 1 --dry-run"), 1, &warning);

    let said = node.check(&format!("{backup} --keep 1"), 0, &["of which 0 are new"]);
    assert!(!said.contains("WARN"), "{said}");
    assert!(!node.check(&restore, 0, &["Restored 1 topic(s)"]).contains("WARN"));
    assert_eq!(leaks(&node), "");
}

#[test]
fn a_restore_never_lowers_min_insync_replicas() {
    let node = Node::start("");
    let set =
        format!("millrace configs {AT} --alter --broker-defaults --add-config min.insync.replicas");
    let shows = |value: &str| {
        wait::until("the setting", MINUTE, || {
            let text =
                node.run(&format!("millrace configs {AT} --describe --all --broker 1")).output;
            if text.contains(&format!(" min.insync.replicas={value} ")) {
                Ok(())
            } else {
                Err(text)
            }
        });
    };
    node.expect(&format!("{set}=1 && millrace backup {AT} saved && {set}=2"));
    shows("2");
    let note = ["keeps min.insync.replicas=2; the backup has 1"];
    node.check(&format!("millrace restore {AT} saved"), 0, &note);
    shows("2");
}

#[test]
fn an_erasure_that_cannot_finish_is_reported_and_can_be_cancelled() {
    let mut nodes = Node::cluster::<3>("");
    nodes[0].expect(&format!("millrace topics {AT} --create --topic t --replica-assignment 1:3"));
    produce(&nodes[0], "t", "a:1\\nstudent-17:a-secret\\n");
    nodes[2].process.terminate(MINUTE);
    wait_described(&nodes[0], "t", "Isr: 1\t", 1);
    let erase = format!("millrace erase {AT} --topic t --key student-17 --yes");
    let printed = nodes[0].check(&format!("{erase} --wait 0"), 0, &[]);
    let id = id_in(&printed);
    wait::until("doctor to name the erasure", MINUTE, || {
        let said = nodes[0].run(&format!("millrace doctor {AT} --max-delay 1")).output;
        if said.contains(&format!("erasure {id} has been open")) { Ok(()) } else { Err(said) }
    });
    let cancel = format!("millrace erase {AT} --cancel {id}");
    nodes[0].check(&format!("echo n | {cancel}"), 1, &["Nothing was changed"]);
    nodes[0].check(&format!("{cancel} --yes"), 0, &["Cancelled erasure"]);
    nodes[0].check(&format!("millrace erase {AT} --status {id} --wait 50"), 1, &["was cancelled"]);
    nodes[0].check(&format!("millrace erase {AT} --status"), 0, &[&format!("{id} cancelled")]);

    start_again(&mut nodes[2]);
    wait_described(&nodes[0], "t", "Isr: 1,3\t", 1);
    let printed = nodes[0].check(&format!("{erase} --wait 50"), 0, &["is complete"]);
    assert_eq!(nodes.iter().map(leaks).collect::<String>(), "");
    let late = format!("millrace erase {AT} --yes --cancel {}", id_in(&printed));
    nodes[0].check(&late, 1, &["is complete already"]);
}

#[test]
fn dead_letters_of_an_erased_key_go_too() {
    let node = Node::start(super::queues::ALONE);
    let reject = |queue: &str, count: usize| {
        node.expect(&format!(
            "millrace console-share-consumer {AT} {queue} --group {queue} --max-messages {count} --reject"
        ));
        let read =
            format!("millrace consume {AT} dlq.{queue} --from-beginning --max-messages {count}");
        node.expect(&read);
    };
    for (queue, lines) in [("jobs", "student-17:a-secret\\nb:1\\n"), ("mail", "b:2\\nc:3\\n")] {
        node.expect(&format!("millrace queue create {AT} {queue} --partitions 1"));
        produce(&node, queue, lines);
        reject(queue, 2);
    }
    assert!(leaks(&node).contains("dlq.jobs"));
    let erase = format!("millrace erase {AT} --yes --topic jobs --key");
    let words =
        ["Found 1 dead letter(s) of these keys in dlq.jobs", "for the dead letters in dlq.jobs"];
    node.check(&format!("{erase} student-17"), 0, &words);
    assert_eq!(leaks(&node), "");

    // Records of other topics stay, also in the same dead-letter topic.
    produce(&node, "dlq.jobs", "b:foreign\\n");
    node.check(&format!("{erase} b"), 1, &["the dead letters of key #1 stay in dlq.jobs"]);
    let first = format!("millrace consume {AT} --from-beginning --max-messages 2");
    node.check(&format!("{first} dlq.jobs"), 0, &["1 foreign"]);
    node.check(&format!("{first} dlq.mail"), 0, &["2 3"]);

    // So does one that comes while the command asks.
    let answer = format!(
        "until grep -qs y/N asked; do sleep 0.05; done; printf 'c\\tlate\\n' | \
         millrace produce {AT} dlq.mail --property parse.key=true >&2; echo y"
    );
    let asking = format!("({answer}) | millrace erase {AT} --topic mail --key c 2>asked");
    node.check(&asking, 1, &["Found 1 dead letter(s)"]);
    let all = format!("millrace consume {AT} dlq.mail --from-beginning --max-messages 3");
    node.check(&all, 0, &["2 3 late"]);
}

#[tokio::test]
async fn a_dead_letter_behind_an_open_transaction_is_erased() {
    let node = Node::start(&format!(
        "{}transaction.state.log.replication.factor=1\ntransaction.state.log.min.isr=1\n\
         transaction.state.log.num.partitions=1\n",
        super::queues::ALONE
    ));
    node.expect(&format!("millrace queue create {AT} jobs --partitions 1"));
    let server = format!("127.0.0.1:{}", node.client_port);
    let cluster = ClusterClient::new(&this_host(), &server, "test", MINUTE).unwrap();
    let open =
        Producer::transactional(&cluster, ProducerOptions::default(), "x", MINUTE).await.unwrap();
    let record = ProducerRecord { value: Some("2".into()), ..Default::default() };
    open.send_and_wait("dlq.jobs", record).await.unwrap();
    produce(&node, "jobs", "student-17:a-secret\\n");
    node.expect(&format!(
        "millrace console-share-consumer {AT} jobs --group jobs --max-messages 1 --reject && \
         millrace consume {AT} dlq.jobs --from-beginning --max-messages 2"
    ));
    let erase = format!("millrace erase {AT} --yes --topic jobs --key student-17 --wait 0");
    node.check(&erase, 0, &["for the dead letters in dlq.jobs"]);
    open.commit_transaction().await.unwrap();
    wait::until("both erasures", MINUTE, || {
        Some(leaks(&node)).filter(|found| !found.is_empty()).map_or(Ok(()), Err)
    });
}

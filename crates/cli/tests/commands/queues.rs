//! A queue from its creation to the redrive of its dead letters, and in doctor and backups.

use millrace_testkit::wait;
use serde_json::{Value, json};

use crate::{MINUTE, Node};

/// What a single node needs for share groups.
pub const ALONE: &str = "share.coordinator.state.topic.replication.factor=1\n\
    share.coordinator.state.topic.min.isr=1\nshare.coordinator.state.topic.num.partitions=1\n";

const AT: &str = "export MILLRACE_BOOTSTRAP_SERVER=$SERVER;";
const TAKE: &str = "millrace console-share-consumer jobs --group jobs";

fn expect(node: &Node, line: &str) -> String {
    node.expect(&format!("{AT} {line}"))
}

fn check(node: &Node, line: &str, status: i32, expected: &[&str]) {
    node.check(&format!("{AT} {line}"), status, expected);
}

/// Waits until the queue `jobs` has so many unfinished records and dead letters.
fn wait_for(node: &Node, lag: i64, letters: i64) {
    wait::until("the counts of the queue", MINUTE, || {
        let text = expect(node, "millrace queue describe jobs -o json");
        let queue: Value = text.parse().unwrap();
        let is_reached = json!([queue["lag"], queue["deadLetters"]]) == json!([lag, letters]);
        if is_reached { Ok(()) } else { Err(text) }
    });
}

/// Repeats a command until it ends with `status` and prints `wanted`.
pub fn repeat_until(node: &Node, line: &str, status: i32, wanted: &str) {
    wait::until(wanted, MINUTE, || {
        let printed = node.run(&format!("{AT} {line}"));
        let text = printed.output + &printed.errors;
        if printed.status == Some(status) && text.contains(wanted) { Ok(()) } else { Err(text) }
    });
}

/// Lowers `share.version`, and waits until the broker shows it.
fn lower_level(node: &Node, level: i16) {
    expect(node, &format!("millrace features downgrade --feature share.version={level}"));
    let line = "millrace features describe | grep share.version";
    repeat_until(node, line, 0, &format!("FinalizedVersionLevel: {level}"));
}

#[test]
fn dead_letters_go_back_once_with_their_keys_and_headers() {
    let node = Node::start(ALONE);
    check(
        &node,
        "millrace queue create jobs --deliveries 2 --retry-delay 0",
        0,
        &["the new topic jobs", "dlq.jobs"],
    );
    let produce = "millrace produce jobs --property parse.key=true --property parse.headers=true";
    expect(&node, &format!("printf 'h:%s\\tk\\t%s\\n' 1 one 2 two 3 three | {produce}"));
    check(&node, "millrace queue describe jobs", 0, &["workers 0 unfinished 3 dead letters 0 in"]);
    assert_eq!(expect(&node, &format!("{TAKE} --max-messages 1")), "one\n");
    assert_eq!(expect(&node, &format!("{TAKE} --max-messages 1 --reject")), "two\n");
    for count in 1..=2 {
        let line = format!("{TAKE} --max-messages 1 --release --property print.delivery=true");
        assert_eq!(expect(&node, &line), format!("Delivery:{count}\tthree\n"));
    }
    wait_for(&node, 0, 2);
    check(&node, "millrace queue create jobs", 0, &["the existing topic jobs"]);
    check(&node, "millrace queue describe jobs", 0, &["unfinished 0", "2 deliveries"]);

    expect(&node, "millrace groups reset-offsets audit --topic jobs --to-latest --execute");
    check(
        &node,
        "millrace queue redrive jobs --dry-run",
        0,
        &["Would send 2", "a second time: audit"],
    );
    check(&node, "millrace queue redrive jobs", 0, &["Sent 2 dead letter(s) from dlq.jobs"]);
    check(&node, "millrace queue redrive jobs", 0, &["Sent 0"]);
    wait_for(&node, 2, 0);
    check(&node, "millrace groups describe jobs", 1, &["use `millrace queue`"]);
    let listed = expect(&node, "millrace queue list | awk '{ print $1, $3, $4 }'");
    assert_eq!(listed, "QUEUE UNFINISHED DEAD-LETTERS\njobs 2 0\n");
    let all = "--max-messages 2 --property print.key=true --property print.headers=true";
    assert_eq!(expect(&node, &format!("{TAKE} {all}")), "h:2\tk\ttwo\nh:3\tk\tthree\n");
    wait_for(&node, 0, 0);
}

#[test]
fn a_dead_letter_without_a_copy_goes_back_while_its_original_exists() {
    let node = Node::start(ALONE);
    let change = "--add-config errors.deadletterqueue.copy.record.enable=false";
    expect(&node, &format!("millrace configs --alter --group jobs {change}"));
    expect(&node, "millrace queue create jobs && printf '%s\\n' old new | millrace produce jobs");
    expect(&node, &format!("{TAKE} --max-messages 2 --reject"));
    wait_for(&node, 0, 2);
    let plan = r#"{"version":1,"partitions":[{"topic":"jobs","partition":0,"offset":1}]}"#;
    expect(&node, &format!("echo '{plan}' | millrace records --offset-json-file /dev/stdin"));
    expect(&node, "echo stray | millrace produce dlq.jobs");
    let said = [
        "Sent 1",
        "offset 0: it has no copy of its record, and the original",
        "offset 2: it is not a dead letter",
    ];
    check(&node, "millrace queue redrive jobs", 1, &said);
    assert_eq!(expect(&node, &format!("{TAKE} --max-messages 1")), "new\n");
}

#[test]
fn a_record_of_a_topic_that_was_created_again_is_not_taken_for_the_original() {
    let node = Node::start(ALONE);
    let change = "--add-config errors.deadletterqueue.copy.record.enable=false";
    expect(&node, &format!("millrace configs --alter --group jobs {change}"));
    expect(&node, "millrace queue create jobs && echo old | millrace produce jobs");
    expect(&node, &format!("{TAKE} --max-messages 1 --reject"));
    wait_for(&node, 0, 1);
    expect(&node, "millrace topics delete jobs");
    repeat_until(&node, "millrace topics list | grep -cx jobs", 1, "0");
    // The new record must be younger by more than clocks may differ.
    expect(&node, "millrace queue create jobs && sleep 1.1 && echo other | millrace produce jobs");
    wait_for(&node, 1, 1);
    let said = ["after 0 dead letter(s)", "offset 0 of jobs-0 is newer", "--to-offset 1"];
    check(&node, "millrace queue redrive jobs --dry-run", 1, &said);
    check(&node, "millrace queue redrive jobs", 1, &said);
    wait_for(&node, 1, 1);
}

#[test]
fn a_record_that_fits_its_topic_only_compressed_goes_back() {
    let node = Node::start(ALONE);
    let lines = "echo first; head -c 1500000 /dev/zero | tr '\\0' x; echo; echo last";
    let options = "--compression-codec gzip --command-property max.request.size=2000000";
    expect(
        &node,
        &format!("millrace queue create jobs && ({lines}) | millrace produce jobs {options}"),
    );
    let take = format!("{TAKE} --max-messages 3 --reject | awk '{{ print length }}'");
    assert_eq!(expect(&node, &take), "5\n1500000\n4\n");
    wait_for(&node, 0, 3);

    let limit = "millrace configs --alter --topic jobs --add-config max.message.bytes";
    expect(&node, &format!("{limit}=100"));
    // The log takes its new limit a moment later. The queue passes the probes that come before.
    repeat_until(&node, "printf '%0200d\\n' 0 | millrace produce jobs", 1, "MESSAGE_TOO_LARGE");
    expect(&node, "millrace share-groups reset-offsets jobs --topic jobs --to-latest --execute");
    let said = ["offset 1 of dlq.jobs-0", "raise max.message.bytes"];
    check(&node, "millrace queue redrive jobs", 1, &said);
    check(&node, "millrace queue redrive jobs", 1, &["after 0 dead letter(s)"]);
    wait_for(&node, 1, 2);
    expect(&node, &format!("{limit}=500000"));
    repeat_until(&node, "millrace queue redrive jobs", 0, "Sent 2");
    assert_eq!(expect(&node, &take), "5\n1500000\n4\n");
}

#[test]
fn dead_letters_wait_while_the_queue_does_not_read_their_topic() {
    let node = Node::start(ALONE);
    expect(&node, "millrace queue create jobs && seq 3 | millrace produce jobs");
    expect(&node, &format!("{TAKE} --max-messages 3 --reject"));
    wait_for(&node, 0, 3);
    expect(&node, "millrace share-groups --delete-offsets --group jobs --topic jobs");
    let pass = "millrace share-groups reset-offsets jobs.redrive --topic dlq.jobs:0 --to-offset 1 \
                --execute";
    check(&node, "millrace queue redrive jobs", 1, &["does not read jobs-0 now", pass]);
    expect(&node, &format!("{pass} && millrace queue create jobs"));
    check(&node, "millrace queue redrive jobs", 0, &["Sent 2"]);
}

#[test]
fn mistakes_are_named_and_doctor_finds_a_missing_dead_letter_topic() {
    let node = Node::start(&format!("{ALONE}errors.deadletterqueue.topic.name.prefix=dead-\n"));
    check(&node, "millrace queue create jobs", 0, &["go to dead-jobs"]);
    expect(&node, "millrace groups reset-offsets audit --topic jobs --to-latest --execute");
    check(&node, "millrace queue create audit", 1, &["is not a share group"]);
    check(&node, "millrace queue create 'a b'", 1, &["cannot create the topic a b"]);
    check(&node, "millrace queue create jobs --deliveries 1", 1, &["share.delivery.count.limit"]);
    check(&node, "millrace queue redrive nothing", 1, &["there is no queue nothing"]);
    let start = "--command-property auto.offset.reset=earliest";
    check(&node, &format!("{TAKE} {start}"), 1, &["cannot be set when using a share group"]);
    check(&node, "millrace console-share-consumer jobs --group audit", 1, &["not a share group"]);
    assert!(
        !node.run("millrace doctor --bootstrap-server $SERVER").output.contains("dead letters")
    );
    expect(&node, "millrace topics delete dead-jobs");
    let found = ["queue jobs cannot write dead letters", "--create --topic dead-jobs"];
    check(&node, "millrace doctor", 2, &found);
}

#[test]
fn a_restored_queue_goes_on_at_its_start_offset() {
    let old = Node::start(ALONE);
    expect(&old, "millrace queue create jobs && seq 4 | millrace produce jobs");
    expect(&old, &format!("{TAKE} --max-messages 1 && {TAKE} --max-messages 1 --reject"));
    wait_for(&old, 2, 1);
    check(&old, "millrace backup saved", 0, &["2 topic(s), 1 group(s)"]);
    let new = Node::start(ALONE);
    let restore = format!("millrace restore {}/saved", old.folder.path().display());
    // The queue's settings come along with a selection too, or it would have no dead letters.
    check(&new, &format!("{restore} --topic '.*'"), 0, &["Restored 2 topic(s), 1 group(s)"]);
    wait_for(&new, 2, 1);
    assert_eq!(expect(&new, &format!("{TAKE} --max-messages 1")), "3\n");
    check(&new, &restore, 0, &["0 group(s)"]);
    wait_for(&new, 1, 1);
    expect(&new, &format!("{restore} --groups-only"));
    wait_for(&new, 2, 1);
}

#[test]
fn a_cluster_that_cannot_have_a_queue_is_refused_before_the_first_change() {
    let old = Node::start(ALONE);
    expect(&old, "millrace queue create jobs && millrace backup saved");
    let restore = format!("millrace restore {}/saved", old.folder.path().display());
    let new = Node::start("share.coordinator.state.topic.replication.factor=3");
    let too_few = ["3 replicas, but the cluster has 1 broker(s)"];
    check(&new, "millrace queue create jobs", 1, &too_few);
    check(&new, &restore, 1, &too_few);
    lower_level(&new, 1);
    check(&new, &restore, 1, &["queues need share.version=2"]);
    assert!(!expect(&new, "millrace topics list").contains("jobs"));

    expect(&old, "millrace share-groups --delete --group jobs");
    expect(&old, "millrace groups reset-offsets jobs --topic jobs --to-latest --execute");
    check(&old, &format!("{restore} --groups-only"), 1, &["group jobs has a different type"]);
}

#[test]
fn a_backup_goes_on_while_share_groups_are_switched_off() {
    let node = Node::start(ALONE);
    expect(&node, "millrace queue create jobs");
    expect(&node, "millrace groups reset-offsets audit --topic jobs --to-latest --execute");
    lower_level(&node, 0);
    let said = ["2 topic(s), 1 group(s)", "Not saved: 1 share group(s)"];
    check(&node, "millrace backup saved", 0, &said);
}

/// The values that the topic `jobs` has more than `most` times.
fn repeated_jobs(node: &Node, most: usize) -> String {
    let end = "$(millrace get-offsets --topic jobs | awk -F: '{ sum += $3 } END { print sum }')";
    let all = format!("millrace consume jobs --from-beginning --max-messages {end}");
    expect(node, &format!("{all} | sort | uniq -c | awk '$1 != {most}'"))
}

#[test]
fn runs_side_by_side_and_after_a_lost_bookmark_send_each_letter_once() {
    let node = Node::start(ALONE);
    expect(&node, "millrace queue create jobs --partitions 2 && seq 300 | millrace produce jobs");
    expect(&node, &format!("{TAKE} --max-messages 300 --reject"));
    wait_for(&node, 0, 300);
    expect(&node, "millrace queue redrive jobs & millrace queue redrive jobs && wait $!");
    assert_eq!(repeated_jobs(&node, 2), "");
    // So it is after a run that was killed before it could move the bookmark.
    let reset =
        "millrace share-groups reset-offsets jobs.redrive --topic dlq.jobs --to-earliest --execute";
    let redrive = format!("{reset} && millrace queue redrive jobs");
    check(&node, &redrive, 0, &["Sent 0", "300 left out", "--again"]);
    assert_eq!(repeated_jobs(&node, 2), "");
    let again = "millrace queue redrive jobs --again 0-299";
    check(&node, again, 0, &["Sent 300", "300 to the topic jobs"]);
    check(&node, again, 0, &["Sent 0", "300 left out"]);
    check(&node, "millrace queue redrive jobs --again 300", 1, &["from offset 300"]);
    assert_eq!(repeated_jobs(&node, 3), "");
}

#[test]
fn a_letter_goes_to_another_topic_only_if_the_operator_names_it() {
    let node = Node::start(ALONE);
    expect(&node, "millrace queue create jobs && millrace topics create payments");
    expect(
        &node,
        "millrace share-groups reset-offsets jobs --topic payments --to-latest --execute",
    );
    let headers = ["group:jobs", "topic:payments", "partition:0", "offset:0"];
    let headers = headers.map(|header| format!("__dlq.errors.{header}")).join(",");
    expect(
        &node,
        &format!(
            "printf '{headers}\\tforged\\n' | millrace produce dlq.jobs --property parse.headers=true"
        ),
    );
    check(
        &node,
        "millrace queue redrive jobs",
        1,
        &["\"payments\", which is not the queue's own", "--topic"],
    );
    check(&node, "millrace get-offsets --topic payments", 0, &["payments:0:0"]);
    check(&node, "millrace queue redrive jobs --topic payments", 0, &["1 to the topic payments"]);
}

#[test]
fn a_queue_is_checked_first_keeps_its_letters_as_long_and_is_deleted_whole() {
    let node = Node::start(ALONE);
    check(
        &node,
        "millrace queue create jobs --lock-ms 300000",
        1,
        &["share.record.lock.duration.ms"],
    );
    assert!(!expect(&node, "millrace topics list").contains("jobs"));
    expect(
        &node,
        "millrace topics create jobs --config max.message.bytes=5000000 --config retention.ms=-1",
    );
    expect(&node, "millrace queue create jobs && seq 3 | millrace produce jobs");
    let kept = ["max.message.bytes=5016384", "retention.ms=-1"];
    check(&node, "millrace configs --describe --topic dlq.jobs", 0, &kept);

    expect(&node, &format!("{TAKE} --max-messages 1 --reject"));
    wait_for(&node, 2, 1);
    check(
        &node,
        "millrace queue delete jobs",
        1,
        &["2 unfinished record(s), and 1 dead letter(s)", "--force"],
    );
    expect(&node, "millrace queue redrive jobs");
    check(
        &node,
        "millrace queue delete jobs --force",
        0,
        &["jobs, dlq.jobs", "jobs, jobs.redrive"],
    );
    let left = "(millrace topics list; millrace share-groups list; millrace configs --describe --group jobs)";
    repeat_until(&node, &format!("{left} | grep -c 'jobs$\\|redrive\\|='"), 1, "0");
    check(&node, "millrace queue delete jobs", 1, &["there is no queue jobs"]);
}

#[test]
fn a_queue_is_not_ready_while_its_dead_letter_topic_keeps_less() {
    let node = Node::start(&format!(
        "{ALONE}authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer\n\
         allow.everyone.if.no.acl.found=true"
    ));
    let grant = "millrace acls --add --allow-principal User:ANONYMOUS --topic dlq.jobs --operation";
    expect(&node, &format!("{grant} Create --operation Describe --operation DescribeConfigs"));
    repeat_until(&node, "millrace acls --list", 0, "DESCRIBE_CONFIGS");
    let create = format!("{AT} millrace queue create jobs");
    let said = node.check(&create, 1, &["may lose dead letters", "AlterConfigs on dlq.jobs"]);
    assert!(!said.contains("is ready"));

    expect(&node, &format!("{grant} AlterConfigs"));
    repeat_until(&node, "millrace queue create jobs", 0, "is ready");
    repeat_until(&node, "millrace configs --describe --topic dlq.jobs", 0, "max.message.bytes=");
}

#[test]
fn a_single_dead_letter_goes_back_once_and_the_others_go_on_waiting() {
    let node = Node::start(ALONE);
    expect(&node, "millrace queue create jobs && seq 70 | millrace produce jobs");
    expect(&node, &format!("{TAKE} --reject --max-messages 70"));
    wait_for(&node, 0, 70);
    // Offset 66 shares its lane with offset 2.
    let single = "millrace queue redrive jobs --offset 66";
    check(&node, single, 0, &["Sent 1 dead letter(s)"]);
    wait_for(&node, 1, 69);
    check(&node, single, 0, &["Sent 0 dead letter(s)", "1 left out"]);
    check(&node, "millrace queue redrive jobs --offset 65-67", 0, &["Sent 2 dead letter(s)"]);
    check(&node, "millrace queue redrive jobs --offset 70", 1, &["only offsets below 70"]);
    wait_for(&node, 3, 67);
    check(&node, "millrace queue redrive jobs", 0, &["Sent 67 dead letter(s)", "3 left out"]);
    wait_for(&node, 70, 0);
    check(&node, single, 1, &["use --again"]);
    let again = "millrace consume jobs --partition 0 --offset 70 --max-messages 70 | sort -n";
    assert_eq!(expect(&node, again), expect(&node, "seq 70"));
}

#[test]
fn a_released_job_waits_also_after_a_restart_and_later_jobs_pass_it() {
    let mut node = Node::start(ALONE);
    expect(
        &node,
        "millrace queue create jobs --retry-delay 1h && echo failing | millrace produce jobs",
    );
    assert_eq!(expect(&node, &format!("{TAKE} --release --max-messages 1")), "failing\n");
    for job in ["second", "third"] {
        expect(&node, &format!("echo {job} | millrace produce jobs"));
        assert_eq!(expect(&node, &format!("{TAKE} --max-messages 1")).trim(), job);
        wait_for(&node, 1, 0);
        node.process.kill();
        let line = crate::shell(node.folder.path(), "", "exec millrace start server.properties");
        node.process = millrace_testkit::Process::start(line, &node.folder.path().join(job));
        node.wait_logged("Kafka Server started");
    }
}

#[test]
fn a_released_job_of_a_quiet_queue_returns_after_its_delay_and_not_after_its_lock() {
    let node = Node::start(&format!("{ALONE}group.share.max.record.lock.duration.ms=3600000\n"));
    expect(&node, "millrace queue create jobs --retry-delay 100 --lock-ms 1h");
    expect(&node, "echo failing | millrace produce jobs");
    assert_eq!(expect(&node, &format!("{TAKE} --release --max-messages 3")), "failing\n".repeat(3));
}

//! The tools that write and read test records: the perf tests, e2e-latency, the verifiable clients
//! and replica-verification. Kafka's tools wrote the golden files, and our commands must match.

use millrace_testkit::{Process, wait};

use crate::Case;
use crate::bench::{Bench, MINUTE};
use crate::measured::{Measured, start, wait_printed};

pub const TRANSCRIBED: &[Case] = &[
    ("load_of_the_producer_perf_test", producer_perf),
    ("load_of_the_consumer_perf_test", consumer_perf),
    ("load_of_e2e_latency", e2e_latency),
    ("load_of_the_verifiable_clients", verifiable),
    ("load_of_the_share_consumers", share_consumers),
    ("load_is_verified_on_all_replicas", replica_verification),
];

/// For our commands only.
pub const OWN: &[Case] = &[
    ("load_is_reported_as_json", json),
    ("load_is_shared_by_the_members_of_a_group", rebalances),
    ("load_that_is_stopped_or_fenced_commits_nothing", broken_transactions),
];

const PRODUCE: &str = "kafka-producer-perf-test.sh --bootstrap-server <servers>";
const CONSUME: &str = "kafka-consumer-perf-test.sh --bootstrap-server <servers>";
const MEMBER: &str = "kafka-verifiable-consumer.sh --bootstrap-server <servers>";

/// A busy machine must not add a report.
const UNPACED: &str = "--throughput -1 --reporting-interval 600000";

/// Makes a topic, and writes the numbers below `records` to it.
fn fill(bench: &mut Bench, topic: &str, partitions: usize, records: u32) {
    bench.make_spread_topic(topic, partitions);
    let line = format!("--topic {topic} {UNPACED} --payload-monotonic --num-records {records}");
    bench.run("kafka-producer-perf-test.sh", &line).expect_success();
}

fn producer_perf(bench: &mut Bench) {
    bench.make_spread_topic("perf", 3);
    let mut run = Measured::new(bench);
    run.file("values", "one;two\nsix;ten\n");
    run.file("perf.properties", "linger.ms=1\n");
    run.run_all(
        &format!("{PRODUCE} --topic perf {UNPACED} --num-records"),
        &[
            "300 --record-size 1000 --warmup-records 100 --print-metrics",
            "20 --payload-monotonic --command-property compression.type=lz4 batch.size=100",
            "20 --payload-file <folder>/values --command-config <folder>/perf.properties",
            "1 --payload-file <folder>/values --payload-delimiter [;\\n]",
            "50 --record-size 1000 --transactional-id perf",
            "2 --record-size 2000 --command-property max.request.size=1000",
            "2 --record-size 2000 --command-property max.request.size=1000 transactional.id=large",
            "1 --record-size 1 --transactional-id perf --command-property acks=1",
            "1 --record-size 1 --command-property acks=2",
            "1 --record-size 1 --command-property linger.ms=soon",
            "1 --record-size 1 --command-property batch.size=-1",
            "1 --record-size 1 --command-property compression.type=zip",
            "1 --record-size 1 --command-property enable.idempotence=true acks=1",
            "1 --record-size 1 --command-property enable.idempotence=true retries=0",
            "1 --record-size 1 --command-property acks",
            "1 --record-size 1 --command-property acks=1 --producer-props acks=1",
            "1 --record-size 1 --command-config a --producer.config b",
            "1 --record-size 1 --warmup-records 1",
            "1 --record-size 1 --transaction-duration-ms 0",
            "1 --record-size 1 --payload-monotonic",
            "1 --payload-file <folder>/nothing",
            "1 --record-size 0",
            "0 --record-size 1",
            "1",
        ],
    );
    run.run_all("kafka-producer-perf-test.sh --topic perf --record-size 9000 --num-records 12", &[
        "--producer-props bootstrap.servers=<servers> acks=all --throughput 200 \
         --producer.config <folder>/perf.properties --transaction-duration-ms 10 --reporting-interval 1",
        "--bootstrap-server <servers> --throughput 1 --reporting-interval 0",
        "--bootstrap-server <servers>",
    ]);
    run.run_all(CONSUME, &["--topic perf --num-records 403 --timeout 60000 --command-property isolation.level=read_committed"]);
    run.finish("producer-perf-test");
}

fn consumer_perf(bench: &mut Bench) {
    fill(bench, "read-a", 1, 1200);
    fill(bench, "read-b", 2, 100);
    let mut run = Measured::new(bench);
    run.file("read.properties", "group.protocol=consumer\nmax.poll.records=7\n");
    run.run_all(&format!("{CONSUME} --timeout 60000"), &[
        "--include read-[ab] --num-records 1300 --print-metrics",
        "--topic read-a --group reader --messages 1 --consumer.config <folder>/read.properties",
        "--topic read-a --group reader --num-records 1193 --hide-header --date-format HH'h'mm",
        "--topic read-a --num-records 1200 --show-detailed-stats --reporting-interval 1 --fetch-size 9",
        "--topic read-a",
        "--num-records 1",
        "--topic read-a --num-records 1 --messages 1",
        "--topic read-a --num-records 1 --consumer.config a --command-config b",
        "--topic read-a --num-records 1 --reporting-interval 0",
        "--topic read-a --num-records 1 --date-format q",
        "--topic read-a --num-records 1 --command-property isolation.level=all",
        "--topic read-a --num-records 1 --command-property group.remote.assignor=range",
        "--topic read-a --num-records 1 --command-property session.timeout.ms=3001",
    ]);
    run.run_all(CONSUME, &["--topic read-a --num-records 1 --from-latest --timeout 100"]);
    run.finish("consumer-perf-test");
}

fn e2e_latency(bench: &mut Bench) {
    bench.make_spread_topic("trips", 3);
    let mut run = Measured::new(bench);
    run.run_all(
        "kafka-e2e-latency.sh <servers>",
        &["new-trips 5 1 100", "trips 5", "trips many all 1"],
    );
    run.run_all(
        "kafka-e2e-latency.sh --bootstrap-server <servers> --topic trips --num-records",
        &[
            "9 --producer-acks all --record-size 10 --record-key-size 3 --num-headers 2 \
         --record-header-key-size 4 --record-header-size -1",
            "1 --producer-acks all --record-size 2000000",
            "1 --producer-acks 0 --record-size 1",
            "0 --producer-acks 1 --record-size 1",
            "1 --producer-acks 1 --record-size -1",
            "1 --producer-acks 1 --record-size 1 --record-header-size -2",
            "1 --producer-acks 1",
        ],
    );
    run.finish("e2e-latency");
}

fn verifiable(bench: &mut Bench) {
    fill(bench, "numbers", 1, 1);
    let mut run = Measured::new(bench);
    run.file("small.properties", "max.request.size=10\n");
    run.file("pairs.properties", "max.poll.records=2\n");
    run.run_all(
        "kafka-verifiable-producer.sh --bootstrap-server <servers> --topic numbers",
        &[
            "--max-messages 4 --repeating-keys 3 --value-prefix 7 --throughput 500",
            "--max-messages 1 --producer.config <folder>/small.properties",
            "--acks 2",
            "--producer.config a --command-config b",
        ],
    );
    let member = format!("{MEMBER} --topic numbers --group-id");
    run.run_all(&member, &[
        "first --max-messages 3 --verbose --command-config <folder>/pairs.properties",
        "first --max-messages 2 --group-protocol consumer --group-remote-assignor range",
        "second --max-messages 2 --enable-autocommit --consumer.config <folder>/pairs.properties \
         --group-instance-id one",
        "third --reset-policy none",
        "third --reset-policy oldest",
        "third --group-protocol consumer --session-timeout 9000",
        "third --group-protocol consumer --group-remote-assignor best",
    ]);
    run.run_until(&format!("{member} second --group-instance-id one"), "offsets_committed");
    run.run_until(
        &format!("{member} fourth --group-protocol consumer --group-instance-id one"),
        "offsets_committed",
    );
    run.finish("verifiable-clients");
}

fn share_consumers(bench: &mut Bench) {
    bench.make_spread_topic("shared", 1);
    // Whole batches are delivered, so the five records are one batch.
    let line = "--num-records 5 --payload-monotonic --command-property linger.ms=10000";
    bench
        .run("kafka-producer-perf-test.sh", &format!("--topic shared {UNPACED} {line}"))
        .expect_success();
    for group in ["timed", "checked", "synced"] {
        let line =
            format!("--reset-offsets --group {group} --topic shared --to-earliest --execute");
        bench.run("kafka-share-groups.sh", &line).expect_success();
    }
    let mut run = Measured::new(bench);
    run.run_all(
        "kafka-share-consumer-perf-test.sh --bootstrap-server <servers> --topic shared",
        &[
            "--group timed --num-records 5 --timeout 60000 --show-consumer-stats",
            "--group timed --messages 1 --timeout 100 --threads 2 --hide-header",
            "--num-records 1 --messages 1",
            "--num-records 1 --consumer.config a --command-config b",
        ],
    );
    run.run_all(
        "kafka-verifiable-share-consumer.sh --bootstrap-server <servers> --topic shared",
        &[
            "--group-id checked --max-messages 5 --verbose --offset-reset-strategy earliest",
            "--group-id synced --max-messages 5 --acknowledgement-mode sync",
            "",
        ],
    );
    run.finish("share-consumers");
}

fn replica_verification(bench: &mut Bench) {
    fill(bench, "copies", 1, 30);
    bench.make_spread_topic("no-copies", 3);
    let mut run = Measured::new(bench);
    let tool =
        "kafka-replica-verification.sh --max-wait-ms 20 --report-interval-ms 1 --broker-list";
    run.run_until(&format!("{tool} <servers> --topics-include copies --time -2"), "at offset 30");
    run.run_until(&format!("{tool} <servers> --topics-include .*copies"), "max lag");
    run.run_all(
        tool,
        &[
            "<servers> --topics-include absent",
            "<servers> --topics-include (",
            "<servers>,127.0.0.1",
        ],
    );
    run.finish("replica-verification");
}

fn json(bench: &mut Bench) {
    bench.make_spread_topic("documents", 2);
    for (tool, arguments, field) in [
        (
            "producer-perf-test",
            &*format!("{UNPACED} --record-size 10 --producer-props a=b"),
            "\"bytes\":50,",
        ),
        ("consumer-perf-test", "--timeout 60000 --print-metrics", "\"records-consumed-total\":5.0"),
        ("e2e-latency", "--producer-acks 1 --record-size 1", "\"p999\":"),
    ] {
        let line = format!("--topic documents --num-records 5 -o json {arguments}");
        let printed = bench.run(&format!("kafka-{tool}.sh"), &line).expect_success();
        let document = printed.output.trim_end();
        assert!(document.starts_with('{') && !document.contains('\n'), "{document}");
        assert!(document.contains("\"records\":5") && document.contains(field), "{document}");
        assert_eq!(printed.errors.contains("property a has no effect"), line.ends_with("a=b"));
    }
    let verify = "kafka-replica-verification.sh --broker-list <servers> -o json \
                  --topic-white-list documents --max-wait-ms 20 --report-interval-ms 1";
    wait_printed(&mut start(bench, verify), "{\"event\":\"lag\",\"maxLag\":0,");
}

/// How many partitions the events of this name have listed so far.
fn listed(output: &str, event: &str) -> usize {
    let events = output.lines().filter(|line| line.contains(event));
    events.map(|line| line.matches("\"topic\"").count()).sum()
}

fn wait_owned(member: &Process, partitions: usize) {
    wait::until(&format!("a member with {partitions} partitions"), MINUTE, || {
        let output = member.output();
        let owned = listed(&output, "partitions_assigned") - listed(&output, "partitions_revoked");
        if owned == partitions { Ok(()) } else { Err(output) }
    });
}

fn rebalances(bench: &mut Bench) {
    fill(bench, "divided", 4, 10);
    Measured::new(bench)
        .file("quick.properties", "fetch.max.wait.ms=20\nheartbeat.interval.ms=50\n");
    let classic = "--command-config <folder>/quick.properties --assignment-strategy";
    for (option, name, given_up) in [
        (classic, "RangeAssignor", 4),
        (classic, "StickyAssignor", 4),
        (classic, "CooperativeStickyAssignor", 2),
        ("--group-protocol", "consumer", 2),
    ] {
        let line =
            format!("{MEMBER} --topic divided --verbose --group-id by-{name} {option} {name}");
        let mut first = start(bench, &line);
        wait_printed(&mut first, "\"offset\":10}],\"success\":true");
        let mut second = start(bench, &line);
        wait_owned(&second, 2);
        wait_owned(&first, 2);
        assert_eq!(listed(&first.output(), "partitions_revoked"), given_up, "{}", first.output());
        first.terminate(MINUTE);
        wait_owned(&second, 4);
        second.terminate(MINUTE);
        assert_eq!(listed(&(first.output() + &second.output()), "record_data"), 10);
    }
}

fn broken_transactions(bench: &mut Bench) {
    bench.make_spread_topic("broken", 1);
    let open = |id: &str| {
        let mut producer = start(
            bench,
            &format!(
                "{PRODUCE} --topic broken --num-records 6000 --throughput 50 --record-size 10 \
             --reporting-interval 1 --transactional-id {id} --transaction-duration-ms 600000"
            ),
        );
        wait_printed(&mut producer, "records sent");
        producer
    };
    assert_eq!(open("stopped").terminate(MINUTE).code(), Some(143));
    let mut fenced = open("twice");
    let line = format!(
        "--topic broken --num-records 3 {UNPACED} --payload-monotonic --transactional-id twice \
         --record-key-range 2 --key-distribution range"
    );
    bench.run("kafka-producer-perf-test.sh", &line).expect_success();
    assert_eq!(
        fenced.wait(MINUTE).and_then(|status| status.code()),
        Some(1),
        "{}",
        fenced.output()
    );
    let read = "--topic broken --from-beginning --max-messages 3 --timeout-ms 40000 \
                --isolation-level read_committed --formatter-property print.key=true";
    assert_eq!(bench.run("kafka-console-consumer.sh", read).output, "0\t0\n1\t1\n0\t2\n");
}

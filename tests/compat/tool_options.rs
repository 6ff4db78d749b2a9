//! Kafka's tools and ours on one cluster: they know the same options, and answer the same to
//! questions and mistakes.

use crate::Case;
use crate::bench::Bench;
use crate::console::fill;
use crate::tools::Printed;

pub const CASES: &[Case] = &[
    ("options_of_stock_tools_are_all_known", all_known),
    ("options_of_topics_agree", topics),
    ("options_of_get_offsets_agree", get_offsets),
    ("options_of_consumer_groups_agree", consumer_groups),
    ("options_of_groups_agree", groups),
    ("options_of_metadata_quorum_agree", quorum),
    ("options_of_console_consumer_agree", consumer),
    ("options_of_console_producer_agree", producer),
];

/// The tools whose `--help` is one table of options.
const WITH_TABLE: &str = "acls broker-api-versions client-metrics configs console-consumer \
    console-producer consumer-groups consumer-perf-test delegation-tokens delete-records dump-log \
    get-offsets groups leader-election log-dirs reassign-partitions replica-verification \
    streams-application-reset streams-groups topics console-share-consumer share-groups \
    share-consumer-perf-test";

fn all_known(bench: &mut Bench) {
    let mut unknown = Vec::new();
    for tool in WITH_TABLE.split(' ').map(|name| format!("kafka-{name}.sh")) {
        let Printed { output, errors, .. } = bench.run_bare(&tool, &["--help"]);
        if bench.golden().writes() {
            // Only the tool's warnings are wanted.
            continue;
        }
        let table = errors + &output;
        let words =
            table.lines().filter_map(|row| row.trim_start_matches("* ").split([' ', ',']).next());
        let options =
            Vec::from_iter(words.filter(|word| word.starts_with("--") && !word.starts_with("---")));
        assert!(options.len() >= 4, "{tool}: {table}");
        let own = |words: &[&str]| Printed::by(bench.own_command(&tool, words));
        let help = own(&["--help"]).expect_success().output;
        let hidden = options.into_iter().filter(|option| !help.contains(&format!("  {option} ")));
        let refused = hidden.filter(|option| {
            own(&[option, "--help", "--help"]).errors.contains("not a recognized")
        });
        unknown.extend(refused.map(|option| format!("{tool} {option}")));
    }
    assert!(unknown.is_empty(), "{unknown:#?}");
}

fn topics(bench: &mut Bench) {
    for topic in ["asked-one", "asked-two", "asked-three", "asked-4", "asked-five"] {
        let configs = vec![
            ("cleanup.policy", "compact"),
            ("retention.ms", "5000000"),
            ("segment.ms", "900000"),
        ];
        bench.make_topic(topic, vec![vec![1, 2, 3]], configs);
    }
    let lines = [
        "-list -topic asked-.* stray",
        "--list --topic nowhere",
        "--list --topic (",
        "--list --topic",
        "--list --zookeeper z",
        "--list --if-exists",
        "--list --unavailable-partitions",
        "--describe --topic asked-.* --partition-size-limit-per-response 2",
        "--describe --topic asked-one,asked-two,asked-4",
        "--describe --topic asked-one --delete-config a",
        "--describe --if-exists",
        "--describe --if-exists --topic nowhere",
        "--describe --topic-id pdsRlKyZQWSKJHVWdtpZqg",
        "--describe --at-min-isr-partitions --topics-with-overrides",
        "--create",
        "--create --topic a.b --replication-factor 0",
        "--create --topic no --config a",
        "--create --topic no --replica-assignment 1:1",
        "--create --topic no --replica-assignment x",
        "--create --topic no --replica-assignment 1 --partitions 1",
        "--alter --topic asked-one",
        "--alter --topic asked-one --partitions 2 --replication-factor 1",
        "--delete --topic nowhere --if-exists",
    ];
    bench.both_each("kafka-topics.sh", &lines);
}

fn get_offsets(bench: &mut Bench) {
    bench.make_spread_topic("dozen", 12);
    let lines = [
        "--topic dozen",
        "--topic-partitions dozen:1-3,dozen:11",
        "--topic-partitions dozen --topic dozen",
        "--topic-partitions dozen:x",
        "--topic dozen --partitions x",
        "--topic dozen --time soon",
        "--topic dozen --time earliest-pending-upload",
    ];
    bench.both_each("kafka-get-offsets.sh", &lines);
}

fn consumer_groups(bench: &mut Bench) {
    let tool = "kafka-consumer-groups.sh";
    bench.make_spread_topic("wide", 5);
    let reset = |rest: &str| format!("--reset-offsets --group asker {rest}");
    let lines = [
        &reset("--topic wide --to-earliest --execute"),
        &reset("--topic wide --to-earliest --dry-run --export"),
        &reset("--topic wide --to-earliest --execute --dry-run"),
        &reset("--topic wide --to-earliest --to-latest"),
        &reset("--topic wide:9 --to-earliest"),
        &reset("--topic wide:x --to-earliest"),
        &reset("--topic nowhere --to-earliest"),
        &reset("--to-earliest"),
        "--group asker",
        "--describe --group asker",
        "--describe --group asker --state --verbose",
        "--describe --group asker --members --verbose",
        "--describe --group asker --state stable",
        "--describe --group absent",
        "--delete --group absent --group unknown",
        "--delete --group asker --topic wide",
        "--list --state assigning --type",
        "--validate-regex a.*",
        "--validate-regex [a",
    ];
    bench.both_each(tool, &lines);
}

fn groups(bench: &mut Bench) {
    let lines = ["", "--list --share", "--list --group-type x", "--list --consumer --protocol x"];
    bench.both_each("kafka-groups.sh", &lines);
}

fn quorum(bench: &mut Bench) {
    let lines =
        ["describe", "describe --status --replication", "describe --status --human-readable"];
    bench.both_each("kafka-metadata-quorum.sh", &lines);
}

fn consumer(bench: &mut Bench) {
    fill(bench, "shown");
    let read =
        |rest: &str| format!("--topic shown --partition 0 --offset 7 --max-messages 2 {rest}");
    let lines = [
        &read(
            "--property print.timestamp=true --property print.headers=true --property print.key=true",
        ),
        &read("--value-deserializer org.apache.kafka.common.serialization.IntegerDeserializer"),
        &read("--formatter org.apache.kafka.tools.consumer.NoOpMessageFormatter"),
        &read("--from-beginning"),
        &read("--group g"),
        "",
        "--topic shown --include shown",
        "--topic shown --offset 1",
        "--topic shown --partition 0 --offset soon",
        "--topic shown --from-beginning --command-property auto.offset.reset=latest",
    ];
    bench.both_each("kafka-console-consumer.sh", &lines);
}

fn producer(bench: &mut Bench) {
    let lines =
        ["", "--topic shown --bogus", "--topic shown --command-config a --producer.config b"];
    bench.both_each("kafka-console-producer.sh", &lines);
}

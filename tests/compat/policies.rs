//! Kafka's own tools under a topic policy, and the example policy of the manual for other cases.

use crate::Case;
use crate::bench::Bench;

pub const CASES: &[Case] = &[("policies::stock_tools_print_the_violated_rule", stock_tools)];

/// Sets the policies of `docs/secure/teams.md` for the topics with this prefix. Kafka has none.
pub fn set_example(bench: &Bench, prefix: &str) {
    if !millrace_testkit::Options::three().system.is_millrace() {
        return;
    }
    let manual = include_str!("../../docs/secure/teams.md").replace("\\\n", "");
    let lines = manual.lines().filter_map(|line| line.strip_prefix("millrace policies set shop"));
    let lines = Vec::from_iter(lines.filter(|line| line.contains("--prefix shop. ")));
    assert_eq!(lines.len(), 2);
    for line in lines {
        let line = line.replace("--prefix shop.", &format!("--prefix {prefix}")).replace('\'', "");
        bench.cluster.tool_output(&format!("policies set {prefix}all{line}")).expect("it is valid");
    }
}

fn stock_tools(bench: &mut Bench) {
    if !millrace_testkit::Options::three().system.is_millrace() {
        return;
    }
    set_example(bench, "ruled.");
    let create = "--create --topic ruled.a --replication-factor 3 --config min.insync.replicas=2";
    bench.run("kafka-topics.sh", create).expect_success();
    for (tool, line, rule) in [
        ("kafka-topics.sh", "--create --topic ruled.b --replication-factor 1", "min-replicas 3"),
        ("kafka-topics.sh", "--alter --topic ruled.a --partitions 51", "max-partitions 50"),
        ("kafka-topics.sh", "--delete --topic ruled.a", "protect"),
        (
            "kafka-configs.sh",
            "--alter --topic ruled.a --add-config retention.ms=-1",
            "max retention.ms=2592000000",
        ),
    ] {
        let printed = bench.run(tool, line);
        let text = printed.output + &printed.errors;
        assert!(
            printed.status == 1 && text.contains(&format!("rule \"{rule}\"")),
            "{line}: {text}"
        );
    }
}

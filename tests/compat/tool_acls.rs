//! `kafka-acls.sh`, and what its rules mean for other tools.

use std::fs::File;

use millrace_testkit::wait;

use crate::Case;
use crate::bench::{Bench, MINUTE};
use crate::secured::{PASSWORD, SCRAM, password};
use crate::tool_admin::expect_json;
use crate::transcript::Transcript;

pub const CASES: &[Case] = &[
    ("secured_acls_are_added_listed_and_removed", rules),
    ("secured_acls_options_mean_the_same_in_both_tools", options),
    ("secured_acls_decide_what_tools_may_do", effects),
];

const TOOL: &str = "kafka-acls.sh";

const RULES: &[&str] = &[
    "--list",
    "--add --allow-principal User:ann --allow-principal User:ben --operation Read --topic sales",
    "--list --topic sales",
    "--add --allow-principal User:ann --operation Read --topic sales",
    "--add --deny-principal User:ben --deny-host 192.0.2.7 --operation All --topic sales",
    "--add --allow-principal User:* --allow-host 192.0.2.8 --operation Describe --topic *",
    "--add --allow-principal User:ann --operation Write --topic sa --resource-pattern-type prefixed",
    "--add --allow-principal User:cy --producer --idempotent --topic bills --transactional-id pay",
    "--add --allow-principal User:CN=di,O=Shop --consumer --topic bills --group readers",
    "--add --allow-principal Group:ops --operation Alter --operation ClusterAction --cluster",
    "--add --allow-principal User:ann --operation Describe --delegation-token *",
    "--add --allow-principal User:ann --operation CreateTokens --operation DescribeTokens \
     --user-principal User:ben",
    "--list",
    "--list --topic *",
    "--list --topic sales --resource-pattern-type match",
    "--list --topic sa --resource-pattern-type any",
    "--list --topic sales --resource-pattern-type prefixed",
    "--list --principal User:ann",
    "--list --cluster",
    "--list --group readers --transactional-id pay",
    "--remove --force --allow-principal User:ben --operation Read --topic sales",
    "--remove --force --deny-principal User:ben --operation All --topic sales",
    "--remove --force --topic nowhere",
    "--list --topic sales",
    "--remove --force --allow-principal User:cy --producer --topic bills --transactional-id pay",
    "--remove --force --topic sales --resource-pattern-type match",
    "--list",
    "--remove --force --topic bills --group readers --cluster --delegation-token * \
     --user-principal User:ben",
    "--list",
];

const OPTIONS: &[&str] = &[
    "--topic asked",
    "--list --producer",
    "--list --cluster kafka-cluster",
    "--list --topic asked --principal User:ann",
    "--add --topic asked",
    "--add --allow-principal User:ann",
    "--add --allow-principal ann --topic asked",
    "--add --allow-principal User:ann --topic asked --resource-pattern-type match",
    "--add --allow-principal User:ann --producer --group readers",
    "--add --allow-principal User:ann --producer --topic asked --operation Read",
    "--add --allow-principal User:ann --idempotent --topic asked",
    "--add --allow-principal User:ann --consumer --topic asked",
    "--remove --force --principal User:ann --topic asked",
];

fn options(bench: &mut Bench) {
    bench.run(TOOL, "--add --allow-principal User:ann --topic asked").expect_success();
    bench.both_each(TOOL, OPTIONS);
    expect_json(bench, TOOL, "--list", r#""name":"asked","operation":"ALL""#);
    // The stock tool asks only on a terminal.
    if !bench.uses_own_tools() {
        bench.run(TOOL, "--remove --force --topic asked").expect_success();
        return;
    }
    let address = bench.bootstrap();
    let input = bench.cluster.folder().join("answer");
    let remove = ["--bootstrap-server", &address, "--remove", "--topic", "asked", "-o", "json"];
    for (answer, status, is_removed) in [("", 1, false), ("n\n", 0, false), ("y\n", 0, true)] {
        std::fs::write(&input, answer).expect("the folder is ours");
        let input = File::open(&input).expect("it was just written");
        let ended = bench.own_command(TOOL, &remove).stdin(input).output().expect("it can be run");
        let names_rule = String::from_utf8_lossy(&ended.stdout).contains("User:ann");
        assert_eq!((ended.status.code(), names_rule), (Some(status), is_removed), "{ended:?}");
    }
}

fn rules(bench: &mut Bench) {
    let mut transcript = Transcript::new(bench, "acls", sorted);
    transcript.run_all(TOOL, RULES);
    transcript.finish();

    let controller = bench.cluster.bootstrap_of("CONTROLLER");
    let mut at_controller = |arguments: &str| {
        let all = format!("--bootstrap-controller {controller} --topic direct {arguments}");
        bench.run_bare(TOOL, &all.split(' ').collect::<Vec<_>>()).expect_success().output
    };
    at_controller("--add --allow-principal User:ann --operation Read");
    wait::until("the controller to list the rule", MINUTE, || {
        let listed = at_controller("--list");
        if listed.contains("principal=User:ann") { Ok(()) } else { Err(listed) }
    });
    at_controller("--remove --force");
}

fn effects(bench: &mut Bench) {
    bench.make_spread_topic("hidden", 1);
    bench.make_spread_topic("bobs-secret", 1);
    let mut transcript = Transcript::new(bench, "acls-effects", sorted);
    transcript.run_all(
        TOOL,
        &[
            "--add --allow-principal User:bob --operation Create --operation Read --topic bobs- \
         --resource-pattern-type prefixed",
            "--add --deny-principal User:bob --deny-host 127.0.0.1 --topic bobs-secret",
            "--list --principal User:bob",
        ],
    );
    transcript.log_in_as("bob");
    transcript.run_all(
        "kafka-topics.sh",
        &[
            "--create --topic bobs-notes",
            "--create --topic others",
            "--list",
            "--describe --topic bobs-notes",
            "--describe --topic hidden",
            "--alter --topic bobs-notes --partitions 2",
            "--delete --topic bobs-notes",
        ],
    );
    transcript.run("kafka-get-offsets.sh", "--topic bobs-notes");
    transcript.run("kafka-configs.sh", "--alter --topic bobs-notes --add-config retention.ms=1");
    transcript.run("kafka-consumer-groups.sh", "--delete --group readers");
    transcript.finish();

    // Kafka's message here is a dump of the request, so only the error is compared.
    let bob = password(SCRAM, "bob", PASSWORD);
    for (tool, arguments) in [
        (TOOL, "--list"),
        (TOOL, "--remove --force --topic bobs-secret"),
        ("kafka-configs.sh", "--describe --entity-type users"),
        ("kafka-configs.sh", "--alter --user admin --add-config SCRAM-SHA-512=[password=mine]"),
    ] {
        let printed = bench.run_as(&bob, tool, arguments);
        let said = printed.output + &printed.errors;
        assert!(printed.status == 1 && said.contains("ClusterAuthorizationException"), "{said}");
    }
}

/// The tool prints resources, and the indented rules of each, in the order of a hash table.
fn sorted(output: &str) -> String {
    let mut blocks: Vec<Vec<&str>> = Vec::new();
    for line in output.lines().filter(|line| !line.trim().is_empty()) {
        match blocks.last_mut() {
            Some(block) if line.starts_with([' ', '\t']) => block.push(line.trim()),
            _ => blocks.push(vec![line]),
        }
    }
    blocks.iter_mut().for_each(|block| block[1..].sort_unstable());
    blocks.sort();
    blocks.iter().map(|block| block.join("\n\t") + "\n").collect()
}

//! `kafka-configs.sh` for users, clients and addresses: SCRAM credentials and quotas. Also
//! `kafka-client-metrics.sh`.

use crate::Case;
use crate::bench::Bench;
use crate::secured::{SCRAM, password};
use crate::tool_admin::expect_json;
use crate::transcript::Transcript;

pub const CASES: &[Case] = &[
    ("secured_users_are_made_changed_and_deleted", users),
    ("secured_quotas_are_set_described_and_deleted", quotas),
    ("secured_client_metrics_are_subscribed_and_deleted", client_metrics),
];

const TOOL: &str = "kafka-configs.sh";

const QUOTAS: &[&str] = &[
    "--alter --user ann --add-config producer_byte_rate=1024,consumer_byte_rate=2048",
    "--alter --user CN=di,O=Shop --add-config request_percentage=12.5,controller_mutation_rate=5",
    "--alter --user ann --client app --add-config producer_byte_rate=4096",
    "--alter --user ann --client-defaults --add-config producer_byte_rate=8192",
    "--alter --user-defaults --add-config consumer_byte_rate=90000000",
    "--alter --user-defaults --client-defaults --add-config consumer_byte_rate=80000000",
    "--alter --entity-type clients --entity-name app --add-config request_percentage=50",
    "--alter --entity-type clients --entity-default --add-config producer_byte_rate=70000000",
    "--alter --entity-type ips --entity-name 192.0.2.7 --add-config connection_creation_rate=10",
    "--alter --entity-type ips --entity-default --add-config connection_creation_rate=5000",
    "--describe --entity-type ips",
    "--describe --entity-type users",
    "--describe --entity-type clients",
    "--describe --entity-type users --entity-type clients",
    "--describe --user ann",
    "--describe --user ann --client app",
    "--describe --user-defaults",
    "--describe --client-defaults",
    "--describe --client unknown",
    "--describe --ip 192.0.2.7",
    "--describe --ip-defaults",
    "--alter --user ann --add-config producer_byte_rate=-1",
    "--alter --user ann --add-config producer_byte_rate=1.5",
    "--alter --ip 192.0.2.7 --add-config connection_creation_rate=3000000000",
    "--alter --user ann --delete-config request_percentage",
    "--alter --user ann --add-config producer_byte_rate=512 --delete-config consumer_byte_rate",
    "--alter --user ann --client app --delete-config producer_byte_rate",
    "--alter --user-defaults --delete-config consumer_byte_rate",
    "--alter --user-defaults --client-defaults --delete-config consumer_byte_rate",
    "--alter --client-defaults --delete-config producer_byte_rate",
    "--alter --ip-defaults --delete-config connection_creation_rate",
    "--describe --entity-type ips",
    "--describe --user ann",
    "--describe --entity-type users --entity-type clients",
];

fn users(bench: &mut Bench) {
    let mut transcript = Transcript::new(bench, "configs-users", sorted);
    transcript.run_all(TOOL, &[
        "--describe --entity-type users",
        "--describe --user carol",
        "--alter --user carol --add-config SCRAM-SHA-256=[iterations=8192,password=first]",
        "--alter --user carol --add-config SCRAM-SHA-512=[password=first]",
        "--describe --user carol",
        "--alter --user carol --add-config SCRAM-SHA-256=[iterations=16385,password=first]",
        "--alter --user carol --add-config SCRAM-SHA-256=[password=a],SCRAM-SHA-512=[password=b]",
    ]);
    try_password(&mut transcript, "first");
    transcript.run_all(
        TOOL,
        &[
            "--alter --user carol --add-config SCRAM-SHA-512=[password=second]",
            "--alter --user carol --delete-config SCRAM-SHA-256",
            "--alter --user carol --delete-config SCRAM-SHA-256",
            "--describe --user carol",
        ],
    );
    try_password(&mut transcript, "first");
    try_password(&mut transcript, "second");
    transcript.run_all(
        TOOL,
        &["--alter --user carol --delete-config SCRAM-SHA-512", "--describe --user carol"],
    );
    try_password(&mut transcript, "second");
    transcript.finish();
}

fn try_password(transcript: &mut Transcript<'_>, word: &str) {
    transcript
        .log_in(&format!("carol, with the password '{word}'"), password(SCRAM, "carol", word));
    transcript.run("kafka-topics.sh", "--list");
    transcript.log_in_as("admin");
}

fn quotas(bench: &mut Bench) {
    let mut transcript = Transcript::new(bench, "configs-quotas", sorted);
    transcript.run_all(TOOL, QUOTAS);
    transcript.finish();
    expect_json(bench, TOOL, "--describe --user ann", r#""values":{"producer_byte_rate":512.0}"#);
}

fn client_metrics(bench: &mut Bench) {
    let tool = "kafka-client-metrics.sh";
    let mut transcript = Transcript::new(bench, "client-metrics", str::to_owned);
    transcript.run_all(
        tool,
        &[
            "--describe --name shop",
            "--alter --name shop --interval 5000 --metrics a.,b. --match client_id=shop-.*",
            "--list",
            "--describe",
            "--alter --name shop --interval 5",
            "--alter --name shop --match colour=red",
        ],
    );
    transcript.run_all(
        TOOL,
        &[
            "--alter --client-metrics shop --delete-config interval.ms",
            "--describe --entity-type client-metrics",
        ],
    );
    transcript.run_all(tool, &["--describe --name shop", "--delete --name shop", "--list"]);
    transcript.finish();
    bench.both_each(
        tool,
        &["", "--alter", "--delete", "--list --name shop", "--alter --name shop --interval often"],
    );
    if bench.uses_own_tools() {
        let altered = bench.run(tool, "--alter --generate-name --interval 700 --metrics a.").output;
        let name = altered.trim_end_matches(".\n").rsplit(' ').next().expect("it ends in the name");
        bench.run(tool, &format!("--alter --name {name} --interval=")).expect_success();
        expect_json(
            bench,
            tool,
            "--describe",
            r#"{"interval.ms":"300000","match":"","metrics":"a."}"#,
        );
        bench.run(tool, &format!("--delete --name {name}")).expect_success();
    }
}

/// Kafka lists entities, and the values of each, in the order of a hash table.
fn sorted(output: &str) -> String {
    let sorted_values = |line: &str| {
        let Some((entity, values)) = line.split_once(" are ") else {
            return format!("{line}\n");
        };
        let mut values: Vec<&str> = values.split(", ").collect();
        values.sort_unstable();
        format!("{entity} are {}\n", values.join(", "))
    };
    let mut lines: Vec<String> = output.lines().map(sorted_values).collect();
    lines.sort();
    lines.concat()
}

//! `kafka-streams-application-reset.sh` and `kafka-delete-records.sh`, which both discard data.

use std::fs;

use millrace_testkit::{Process, wait};

use crate::Case;
use crate::bench::{Bench, MINUTE};
use crate::console::fill;

const TOOL: &str = "kafka-streams-application-reset.sh";
const GROUPS: &str = "kafka-consumer-groups.sh";

pub const CASES: &[Case] =
    &[("streams_application_is_reset", reset), ("records_are_deleted_by_a_plan", delete_records)];

fn reset(bench: &mut Bench) {
    fill(bench, "app-in");
    fill(bench, "app-through");
    for topic in ["app-a-changelog", "app-b-repartition", "app-out", "apple-changelog"] {
        bench.make_spread_topic(topic, 2);
    }
    dry_runs(bench);
    leave_a_member(bench);
    let reset = "--application-id app --input-topics app-in --intermediate-topics app-through --to-offset 3";
    let refused = bench.run(TOOL, reset);
    assert!(refused.status == 1 && refused.errors.contains("'app' is still active"), "{refused:?}");
    let forced = bench.run(TOOL, &format!("{reset} --force")).expect_success().output;
    assert!(
        forced.starts_with("Force deleting all active members in the group: app\n"),
        "{forced}"
    );
    let export = "--reset-offsets --group app --all-topics --to-current --dry-run --export";
    let offsets = bench.run(GROUPS, export).output;
    assert!(
        offsets.contains("app-in,0,3\n") && offsets.contains("app-through,0,10\n"),
        "{offsets}"
    );
    wait::until("only the internal topics to be gone", MINUTE, || {
        let left = bench.run("kafka-topics.sh", "--list --topic app(le)?-.*").output;
        if left == "app-in\napp-out\napp-through\napple-changelog\n" { Ok(()) } else { Err(left) }
    });
}

fn dry_runs(bench: &mut Bench) {
    let plan = bench.cluster.folder().join("reset.csv");
    fs::write(&plan, "app-in,0,7\n").expect("it can be written");
    let lines = [
        "",
        "--internal-topics app-a-changelog",
        "--internal-topics app-out",
        "--input-topics nowhere --intermediate-topics neither",
        "--input-topics app-in,app-a-changelog --intermediate-topics app-through",
        "--input-topics app-in --to-latest",
        "--input-topics app-in --to-offset 300",
        "--input-topics app-in --shift-by -4",
        "--input-topics app-in --by-duration P1D",
        "--input-topics app-in --to-datetime 2100-01-01T00:00:00.000",
        "--input-topics app-in --to-earliest --to-latest",
        &format!("--input-topics app-in --from-file {}", plan.display()),
    ];
    bench.both_each(TOOL, &lines.map(|line| format!("--application-id app --dry-run {line}")));
}

/// Kills a consumer, which stays a member until its session ends.
fn leave_a_member(bench: &mut Bench) {
    let mut consumer = crate::console::quick(bench, "kafka-console-consumer.sh", "app-in");
    consumer.args("--group app --command-property group.protocol=classic".split(' '));
    consumer.args("--from-beginning --command-property session.timeout.ms=600000".split(' '));
    let mut consumer = Process::start(consumer, &bench.cluster.folder().join("member"));
    wait::until("the member to read", MINUTE, || {
        let read = consumer.output();
        if read.contains("record 9") { Ok(()) } else { Err(read) }
    });
    consumer.kill();
}

fn delete_records(bench: &mut Bench) {
    let tool = "kafka-delete-records.sh";
    fill(bench, "cut");
    let at = |offset| format!(r#"{{"topic": "cut", "partition": 0, "offset": {offset}}}"#);
    let plan = |rows: String| format!(r#"{{"partitions": [{rows}]}}"#);
    let plans = [
        plan(at(4)),
        plan(at(400)),
        plan(at(1) + "," + &at(2)),
        "{}".into(),
        r#"{"version": 2}"#.into(),
    ];
    let lines = Vec::from_iter(plans.iter().enumerate().map(|(index, plan)| {
        let file = bench.cluster.folder().join(format!("cut-{index}.json"));
        fs::write(&file, plan).expect("it can be written");
        format!("--offset-json-file {}", file.display())
    }));
    bench.run(tool, &lines[0]).expect_success();
    assert_eq!(bench.run("kafka-get-offsets.sh", "--topic cut --time -2").output, "cut:0:4\n");
    bench.both_each(tool, &lines);
}

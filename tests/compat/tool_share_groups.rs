//! `kafka-share-groups.sh` and `kafka-console-share-consumer.sh`.

use millrace_client::{ClusterClient, this_host};
use millrace_protocol::messages::share_group_heartbeat_request::ShareGroupHeartbeatRequest;
use millrace_testkit::wait;

use crate::Case;
use crate::bench::{Bench, MINUTE};
use crate::console::fill;
use crate::tool_admin::expect_json;
use crate::transcript::Transcript;

const TOOL: &str = "kafka-share-groups.sh";
const CONSUMER: &str = "kafka-console-share-consumer.sh";
const GROUP: &str = "crew";
const TOPIC: &str = "chores";

pub const CASES: &[Case] = &[("share_groups_are_described_reset_and_deleted", share_groups)];

const WITH_A_MEMBER: &[&str] = &[
    "--list --state",
    "--list --state empty,dead",
    "--describe --group crew --members",
    "--describe --group nowhere",
    "--reset-offsets --group crew --all-topics --to-earliest --dry-run",
    "--delete-offsets --group crew --topic chores",
    "--delete --group crew --group nowhere",
];

const WHEN_EMPTY: &[&str] = &[
    "--list",
    "--describe --group crew --members",
    "--reset-offsets --group crew --all-topics --to-earliest --dry-run",
    "--reset-offsets --group crew --topic chores:0 --to-datetime 2001-01-01T00:00:00.000 --execute",
    "--describe --all-groups --offsets",
    "--reset-offsets --group crew --topic chores:7 --to-latest --execute",
    "--delete-offsets --group crew --topic chores --topic nowhere",
    "--describe --group crew",
    "--delete --group crew",
    "--list",
];

const MISTAKES: &[&str] = &[
    "--describe",
    "--list --members",
    "--list --describe --all-groups",
    "--describe --group crew --members --offsets",
    "--describe --group crew --state stable",
    "--delete --group crew --all-groups",
    "--delete-offsets --group crew",
    "--reset-offsets --group crew --all-topics --to-latest",
    "--reset-offsets --all-topics --to-latest --dry-run",
    "--reset-offsets --group crew --all-topics --to-latest --dry-run --execute",
];

/// Sends a heartbeat of a member that fetches nothing, and returns whether it has partitions.
fn beat(address: &str, member_epoch: i32) -> bool {
    let request = ShareGroupHeartbeatRequest {
        group_id: GROUP.into(),
        member_id: "member-1".into(),
        member_epoch,
        subscribed_topic_names: (member_epoch == 0).then(|| vec![TOPIC.into()]),
        ..Default::default()
    };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let (_, answer) = runtime.expect("a runtime").block_on(async {
        let cluster = ClusterClient::new(&this_host(), address, "hand", MINUTE);
        let cluster = cluster.expect("the addresses are sound");
        let asking = cluster.call_coordinator(GROUP, &request, 1, |answer| answer.error_code);
        asking.await.expect("the heartbeat is accepted")
    });
    answer.assignment.is_some_and(|assignment| !assignment.topic_partitions.is_empty())
}

fn share_groups(bench: &mut Bench) {
    fill(bench, TOPIC);
    let address = bench.bootstrap();
    let mut transcript = Transcript::new(bench, "share-groups", str::to_owned);
    transcript.run(TOOL, "--reset-offsets --group crew --topic chores --to-earliest --execute");
    transcript.run(TOOL, "--describe --group crew --verbose");
    let take = "--topic chores --group crew --max-messages 10 --timeout-ms 60000 \
                --formatter-property print.offset=true --formatter-property print.delivery=true";
    transcript.run(CONSUMER, &format!("{take} --release"));
    transcript.run(CONSUMER, take);
    transcript.finish();
    // Kafka saves a new start offset only with the next acknowledgement, so only the lag is the same.
    wait::until("the records to be finished", MINUTE, || {
        let table = bench.run(TOOL, "--describe --group crew").output;
        if table.ends_with(" 0\n") { Ok(()) } else { Err(table) }
    });

    wait::until("the member to get its partition", MINUTE, || {
        if beat(&address, 0) { Ok(()) } else { Err("it has none".to_owned()) }
    });
    expect_json(bench, TOOL, "--describe --group crew", r#""assignment":{"chores":[0]}"#);
    // Epochs and coordinators differ between clusters, so both tools look at this one.
    let views = ["--state", "--state --verbose", "--members --verbose"];
    for view in views {
        beat(&address, 0);
        bench.both_each(TOOL, &[format!("--describe --group crew {view}")]);
    }
    // On a busy machine these commands together outlast the member's session.
    let mut transcript = Transcript::new(bench, "share-groups-with-a-member", str::to_owned);
    for arguments in WITH_A_MEMBER {
        beat(&address, 0);
        transcript.run(TOOL, arguments);
    }
    transcript.finish();

    beat(&address, -1);
    let mut transcript = Transcript::new(bench, "share-groups-when-empty", str::to_owned);
    transcript.run_all(TOOL, WHEN_EMPTY);
    transcript.finish();
    bench.both_each(TOOL, MISTAKES);
    bench.both_each(CONSUMER, &["", "--topic chores --reject --release"]);
}

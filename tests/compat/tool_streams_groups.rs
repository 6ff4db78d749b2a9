//! `kafka-streams-groups.sh`, on a group whose one member is played by the test.

use std::collections::BTreeMap;
use std::time::Duration;

use millrace_client::{ClusterClient, this_host};
use millrace_model::Offset;
use millrace_protocol::messages::streams_group_heartbeat_request::{
    StreamsGroupHeartbeatRequest, Subtopology, TaskIds, TopicInfo, Topology,
};
use millrace_testkit::wait;
use tokio::runtime::Runtime;

use crate::Case;
use crate::bench::{Bench, MINUTE};
use crate::console::fill;
use crate::tool_admin::expect_json;
use crate::transcript::Transcript;

const TOOL: &str = "kafka-streams-groups.sh";
const GROUP: &str = "flow";
const INPUT: &str = "flow-in";
const REPARTITION: &str = "flow-words-repartition";
const CHANGELOG: &str = "flow-counts-changelog";

pub const CASES: &[Case] = &[("streams_groups_are_described_reset_and_deleted", streams_groups)];

const WITH_A_MEMBER: &[&str] = &[
    "--list",
    "--list --state",
    "--list --state empty,NotReady",
    "--describe --group flow",
    "--describe --all-groups --offsets --verbose",
    "--describe --group flow --members",
    "--describe --group flow --members --verbose",
    "--describe --group nowhere",
    "--reset-offsets --group flow --all-input-topics --to-earliest --dry-run",
    "--delete-offsets --group flow --input-topic flow-in",
    "--delete --group flow --group nowhere",
];

const MISTAKES: &[&str] = &[
    "--describe",
    "--list --describe --all-groups",
    "--list --members",
    "--describe --group flow --state stable",
    "--delete --group flow --input-topic flow-in",
    "--delete --group flow --execute",
    "--delete-offsets --group flow",
    "--delete-offsets --group flow --group other --all-input-topics",
    "--reset-offsets --group flow --all-input-topics --to-latest",
    "--reset-offsets --group flow --all-input-topics --to-latest --to-earliest --dry-run",
    "--reset-offsets --group flow --all-input-topics --to-latest --dry-run --delete-all-internal-topics",
];

const WHEN_EMPTY: &[&str] = &[
    "--list --state",
    "--describe --group flow --members",
    "--reset-offsets --group flow --all-input-topics --to-latest --dry-run",
    "--reset-offsets --group flow --input-topic flow-in --shift-by 2 --execute",
    "--reset-offsets --group flow --input-topic flow-in:0 --to-current --dry-run --export",
    "--reset-offsets --group flow --input-topic flow-counts-changelog --to-latest --dry-run",
    "--delete-offsets --group flow --all-input-topics",
    "--delete --group flow --delete-all-internal-topics",
    "--list",
];

/// A stream thread that processes nothing.
struct Member {
    runtime: Runtime,
    cluster: ClusterClient,
    epoch: i32,
    tasks: Vec<TaskIds>,
}

impl Member {
    fn new(bench: &Bench) -> Member {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        let runtime = runtime.expect("a runtime");
        let cluster = runtime.block_on(async {
            ClusterClient::new(&this_host(), &bench.bootstrap(), "flow-thread", MINUTE)
        });
        Member {
            runtime,
            cluster: cluster.expect("the addresses are sound"),
            epoch: 0,
            tasks: vec![],
        }
    }

    fn beat(&mut self) {
        let joins = self.epoch == 0;
        let request = StreamsGroupHeartbeatRequest {
            group_id: GROUP.into(),
            member_id: "member-1".into(),
            member_epoch: self.epoch,
            rebalance_timeout_ms: if joins { 300_000 } else { -1 },
            topology: joins.then(topology),
            process_id: joins.then(|| "process-1".into()),
            client_tags: joins.then(Vec::new),
            active_tasks: Some(self.tasks.clone()),
            standby_tasks: Some(Vec::new()),
            warmup_tasks: Some(Vec::new()),
            ..Default::default()
        };
        let asking = self.cluster.call_coordinator(GROUP, &request, 1, |answer| answer.error_code);
        let (_, answer) = self.runtime.block_on(asking).expect("the heartbeat is accepted");
        self.epoch = answer.member_epoch;
        if let Some(active) = answer.active_tasks {
            let owned =
                active.into_iter().map(|ids| TaskIds::new(ids.subtopology_id, ids.partitions));
            self.tasks = owned.collect();
        }
    }
}

fn topology() -> Topology {
    let internal = |name: &str| vec![TopicInfo { name: name.into(), ..Default::default() }];
    let split = Subtopology {
        subtopology_id: "0".into(),
        source_topics: vec![INPUT.into()],
        repartition_sink_topics: vec![REPARTITION.into()],
        ..Default::default()
    };
    let count = Subtopology {
        subtopology_id: "1".into(),
        repartition_source_topics: internal(REPARTITION),
        state_changelog_topics: internal(CHANGELOG),
        ..Default::default()
    };
    Topology::new(0, vec![split, count])
}

fn streams_groups(bench: &mut Bench) {
    fill(bench, INPUT);
    bench.make_spread_topic(REPARTITION, 1);
    bench.make_spread_topic(CHANGELOG, 1);
    let mut member = Member::new(bench);
    // The application ran with the classic protocol before.
    let offsets = BTreeMap::from([((INPUT.to_owned(), 0), Offset(4))]);
    let committing = member.cluster.commit_offsets(GROUP, &offsets);
    member.runtime.block_on(committing).expect("a group without members takes offsets");
    wait::until("the member to get its tasks", MINUTE, || {
        member.beat();
        std::thread::sleep(Duration::from_millis(100));
        if member.tasks.is_empty() { Err("it has none".to_owned()) } else { Ok(()) }
    });

    // Since 4.4 this table has a column more than in the golden files' release.
    let state =
        bench.run(TOOL, "--describe --group flow --state --verbose").expect_success().output;
    let cells = Vec::from_iter(state.split_whitespace());
    assert!(cells.ends_with(&["Stable", "2", "2", "1"]), "{state}");
    assert_eq!(cells.contains(&"sticky"), bench.uses_own_tools(), "{state}");
    let tasks = r#""assignment":{"active":["0_0","1_0"],"standby":[],"warmup":[]}"#;
    expect_json(bench, TOOL, "--describe --group flow", tasks);

    let mut transcript = Transcript::new(bench, "streams-groups", str::to_owned);
    for arguments in WITH_A_MEMBER {
        member.beat();
        transcript.run(TOOL, arguments);
    }
    member.epoch = -1;
    member.beat();
    transcript.run_all(TOOL, WHEN_EMPTY);
    transcript.finish();
    wait::until("only the internal topics to be gone", MINUTE, || {
        let left = bench.run("kafka-topics.sh", "--list --topic flow-.*").output;
        if left == "flow-in\n" { Ok(()) } else { Err(left) }
    });
    bench.both_each(TOOL, MISTAKES);
}

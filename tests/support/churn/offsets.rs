//! Groups that commit offsets, some often and some hardly ever, while their internal topic is compacted
//! and their coordinators move. A coordinator must always load, and must have what was committed.

use std::collections::BTreeSet;

use futures::future::join_all;
use millrace_client::admin::configs::ConfigKind;
use millrace_client::{ClientError, ClusterClient};
use millrace_protocol::messages::offset_commit_request::{
    OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use rand::RngExt;

use super::{BACKOFF, Churn, Plan};

/// The internal topic of groups.
pub(super) const GROUP_OFFSETS: &str = "__consumer_offsets";
/// The internal topic of transactions.
const TRANSACTION_STATE: &str = "__transaction_state";
/// The number of groups is 2 to the power of this.
const GROUPS_POWER: u32 = 5;
/// The last version of OffsetCommit that names topics.
const COMMIT_VERSION: i16 = 9;

/// The offsets that a group may have.
#[derive(Default)]
pub(super) struct Group {
    acknowledged: Option<i64>,
    /// Commits without an answer. Each may take effect at any later time.
    unanswered: BTreeSet<i64>,
}

/// Has the internal topic of groups created, and gives the internal topics small segments.
pub(super) async fn prepare(churn: &Churn, cluster: &ClusterClient) {
    while cluster.coordinator("churn-0").await.is_err() {
        tokio::time::sleep(BACKOFF).await;
    }
    let bytes = churn.plan.internal_segment_bytes.to_string();
    let change = [("internal.segment.bytes", Some(bytes.as_str()))];
    let has_transactions = cluster.fetch_topic(TRANSACTION_STATE, false).await.is_ok();
    for name in [GROUP_OFFSETS].into_iter().chain(has_transactions.then_some(TRANSACTION_STATE)) {
        while let Err(error) = cluster.alter_configs(ConfigKind::Topic, name, &change).await {
            (churn.note)(format_args!("giving {name} small segments failed: {error}"));
            tokio::time::sleep(BACKOFF).await;
        }
    }
}

/// Commits and checks offsets until the load ends.
pub(super) async fn run(churn: Churn) {
    let cluster = churn.cluster("churn-groups");
    let mut rng = churn.rng();
    let mut offset = 0;
    while churn.goes_on() {
        let groups = 1 << rng.random_range(0..=GROUPS_POWER);
        let group = format!("churn-{}", rng.random_range(0..groups));
        offset += 1;
        let done = if rng.random_ratio(1, 5) {
            check(&churn, &cluster, &group).await
        } else {
            commit(&churn, &cluster, &group, offset).await
        };
        if done.is_err() {
            cluster.refresh_after_error(GROUP_OFFSETS).await;
        }
        churn.pause(&mut rng, 0..15).await;
    }
}

/// Checks the offset of each group.
pub(super) async fn read_back(churn: Churn) {
    let cluster = churn.cluster("churn-groups");
    let groups = Vec::from_iter(churn.ledger.lock().groups.keys().cloned());
    let churn = &churn;
    let cluster = &cluster;
    join_all(groups.iter().map(|group| async move {
        while let Err(error) = check(churn, cluster, group).await {
            churn.ledger.lock().pending.insert(group.clone(), format!("its coordinator: {error}"));
            cluster.refresh_after_error(GROUP_OFFSETS).await;
        }
        churn.ledger.lock().pending.remove(group);
    }))
    .await;
}

/// Sends one commit, once.
async fn commit(
    churn: &Churn,
    cluster: &ClusterClient,
    group: &str,
    offset: i64,
) -> Result<(), ClientError> {
    let (_, connection) = cluster.coordinator(group).await?;
    let partition = OffsetCommitRequestPartition { committed_offset: offset, ..Default::default() };
    let name = Plan::PLAIN.to_owned();
    let partitions = vec![partition];
    let request = OffsetCommitRequest {
        group_id: group.to_owned(),
        generation_id_or_member_epoch: -1,
        topics: vec![OffsetCommitRequestTopic { name, partitions, ..Default::default() }],
        ..Default::default()
    };
    churn.ledger.lock().groups.entry(group.to_owned()).or_default().unanswered.insert(offset);
    let answer = connection.call_up_to_version(&request, COMMIT_VERSION, churn.timeout).await?;
    ClientError::check(answer.topics[0].partitions[0].error_code, None)?;
    let mut ledger = churn.ledger.lock();
    let known = ledger.groups.get_mut(group).expect("the commit was noted");
    known.unanswered.remove(&offset);
    known.acknowledged = Some(offset);
    ledger.count("commits");
    Ok(())
}

async fn check(churn: &Churn, cluster: &ClusterClient, group: &str) -> Result<(), ClientError> {
    let offsets = cluster.committed_offsets(group).await?;
    let found = offsets.values().next().map(|committed| committed.offset.get());
    let mut ledger = churn.ledger.lock();
    let Group { acknowledged, unanswered } = ledger.groups.entry(group.to_owned()).or_default();
    if found != *acknowledged && !found.is_some_and(|found| unanswered.contains(&found)) {
        let finding =
            format!("a group lost its offset: {group} has {found:?}, not {acknowledged:?}");
        ledger.findings.push(finding);
    }
    Ok(())
}

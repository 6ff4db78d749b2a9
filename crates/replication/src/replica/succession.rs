//! A former leader asks its successor which of its last batches are committed (REPL-4).
//!
//! Some batches are under way whenever a leadership ends, and the successor usually has them. An
//! error would make a producer without idempotence write them a second time.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use millrace_model::limits::{MAX_ENDS_ASKED, MAX_PEER_MESSAGE_BYTES};
use millrace_model::{BrokerId, LeaderEpoch, Offset, PartitionId};
use millrace_rpc::proto::replication as proto;
use millrace_rpc::proto::replication::replication_server::SERVICE_NAME;
use millrace_rpc::tonic::Status;
use millrace_rpc::{ChannelPurpose, IncomingMessages, OutgoingMessages, encode_message};
use tokio::sync::{mpsc, watch};
use tokio::time::timeout;

use crate::shared::ReplicationContext;
use crate::wire;

/// The method's name in `proto/`.
pub(crate) const METHOD: &str = "Succession";

/// How long producers wait for the successor's answer. A successor needs one round of replication;
/// the time is for slow disks.
const SUCCESSION_WAIT: Duration = Duration::from_secs(2);

/// The leaderships that one image ends are gathered for this long, so that they share a call.
const GATHERING: Duration = Duration::from_millis(1);

/// The log with which a leader began its epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Inheritance {
    pub(crate) end: Offset,
    /// The leader epoch of its last record; `NONE` if it was empty.
    pub(crate) last_epoch: LeaderEpoch,
}

/// The request to its successor of a replica that stopped leading with uncommitted records.
pub(crate) struct Inquiry {
    pub(crate) id: PartitionId,
    /// The leader epochs in which it led, without another leader between them.
    pub(crate) epochs: RangeInclusive<LeaderEpoch>,
    /// Everything that it had below this offset is committed. Dropping it ends the callers' wait.
    pub(crate) committed: watch::Sender<Offset>,
}

impl Inquiry {
    /// Takes the successor's answer. If the last inherited record is one of this replica's, the two
    /// logs are equal up to there. Otherwise another leader came between, and nothing is known.
    fn settle(self, inherited: Inheritance) {
        if self.epochs.contains(&inherited.last_epoch) {
            self.committed.send_modify(|committed| *committed = inherited.end.max(*committed));
        }
    }
}

/// Sends each inquiry to the partition's present leader.
pub(crate) async fn inquire(
    shared: Arc<ReplicationContext>,
    mut queue: mpsc::UnboundedReceiver<Inquiry>,
) {
    while let Some(first) = queue.recv().await {
        tokio::time::sleep(GATHERING).await;
        let waiting = std::iter::once(first).chain(std::iter::from_fn(|| queue.try_recv().ok()));
        let mut by_successor = BTreeMap::<BrokerId, Vec<Inquiry>>::new();
        for inquiry in waiting.take(MAX_ENDS_ASKED) {
            if let Some(successor) = shared.link.leader_of(inquiry.id) {
                by_successor.entry(successor).or_default().push(inquiry);
            }
        }
        for (successor, inquiries) in by_successor {
            let asking = ask(shared.clone(), successor, inquiries);
            shared.host.tasks.spawn(shared.stopping.clone().run_until_cancelled_owned(asking));
        }
    }
}

async fn ask(shared: Arc<ReplicationContext>, successor: BrokerId, inquiries: Vec<Inquiry>) {
    if successor == shared.node {
        let settled = inquiries.into_iter().map(async |inquiry| {
            if let Some(inherited) = inheritance(&shared, inquiry.id, *inquiry.epochs.end()).await {
                inquiry.settle(inherited);
            }
        });
        futures::future::join_all(settled).await;
    } else if let Ok(Err(error)) =
        timeout(SUCCESSION_WAIT, ask_peer(&shared, successor, inquiries)).await
    {
        tracing::debug!(%successor, %error, "a new leader did not say which batches it has");
    }
}

async fn ask_peer(
    shared: &ReplicationContext,
    successor: BrokerId,
    inquiries: Vec<Inquiry>,
) -> Result<(), Status> {
    let leaderships = inquiries.iter().map(|inquiry| proto::EndedLeadership {
        partition: Some(wire::name(inquiry.id)),
        leader_epoch: inquiry.epochs.end().get(),
    });
    let request = wire::once(&proto::SuccessionRequest { leaderships: leaderships.collect() });
    let channel = shared.channels.channel(successor, ChannelPurpose::CatchUp);
    let mut answers = channel.open(SERVICE_NAME, METHOD, request, MAX_PEER_MESSAGE_BYTES).await?;
    let mut open: Vec<_> = inquiries.into_iter().map(Some).collect();
    while let Some(answer) = answers.next::<proto::Inheritance>().await? {
        if let Some(inquiry) = open.get_mut(answer.place as usize).and_then(Option::take) {
            let last_epoch = LeaderEpoch(answer.last_epoch);
            inquiry.settle(Inheritance { end: Offset(answer.end), last_epoch });
        }
    }
    Ok(())
}

/// Answers a former leader.
pub(crate) async fn answer(
    shared: &Arc<ReplicationContext>,
    mut inbound: IncomingMessages,
) -> Result<OutgoingMessages, Status> {
    let request = inbound.next::<proto::SuccessionRequest>().await?;
    let leaderships = request.unwrap_or_default().leaderships;
    if leaderships.len() > MAX_ENDS_ASKED {
        return Err(Status::invalid_argument("too many partitions at once"));
    }
    let answers = (0..).zip(leaderships).map(|(place, ended)| {
        let shared = shared.clone();
        async move {
            let name = ended.partition?;
            let id = wire::partition(&name.topic, name.partition)?;
            let inherited = inheritance(&shared, id, LeaderEpoch(ended.leader_epoch)).await?;
            let last_epoch = inherited.last_epoch.get();
            Some(proto::Inheritance { place, end: inherited.end.get(), last_epoch })
        }
    });
    let answers = answers.collect::<FuturesUnordered<_>>().filter_map(std::future::ready);
    Ok(Box::pin(answers.map(|answer| encode_message(&answer))))
}

/// What this broker inherited as the leader of an epoch above `after`, once that is committed.
async fn inheritance(
    shared: &Arc<ReplicationContext>,
    id: PartitionId,
    after: LeaderEpoch,
) -> Option<Inheritance> {
    let committed = async { shared.wait_for_replica(id).await.wait_for_inheritance(after).await };
    timeout(SUCCESSION_WAIT, committed).await.ok()?
}

#[cfg(test)]
mod tests {
    use millrace_model::{TopicId, Uuid};

    use super::*;

    /// What counts as committed for a replica that led in epochs 4 and 5 and committed up to 10.
    fn committed_after(end: i64, last_epoch: i32) -> i64 {
        let (committed, told) = watch::channel(Offset(10));
        let id = PartitionId { topic: TopicId(Uuid([1; 16])), index: 0 };
        let inquiry = Inquiry { id, epochs: LeaderEpoch(4)..=LeaderEpoch(5), committed };
        inquiry.settle(Inheritance { end: Offset(end), last_epoch: LeaderEpoch(last_epoch) });
        told.borrow().get()
    }

    #[test]
    fn only_a_log_that_ends_with_an_own_record_counts() {
        assert_eq!([committed_after(12, 4), committed_after(14, 5)], [12, 14]);
        assert_eq!(committed_after(8, 4), 10);
        for other_epoch in [-1, 3, 6] {
            assert_eq!(committed_after(20, other_epoch), 10);
        }
    }
}

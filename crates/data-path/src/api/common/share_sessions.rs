//! Shared by ShareFetch and ShareAcknowledge: who asks, which partitions it may read, and its
//! acknowledgements.

use std::collections::{BTreeMap, BTreeSet};

use millrace_coordinator_runtime::queues::{Confirmation, ShareSession};
use millrace_metadata::Image;
use millrace_metadata::feature_names;
use millrace_model::{BrokerId, ErrorCode, Operation, PartitionId, ResourceKind, TopicId, set_of};
use millrace_queue::limits::MAX_MEMBER_ID_CHARS;
use millrace_queue::{Acknowledgement, Refusal};

use crate::api::Context;
use crate::node::endpoint;

/// The acknowledgements of a request, by partition.
pub type Acknowledgements = Vec<(PartitionId, Vec<Acknowledgement>)>;

/// Acknowledgements that were refused, or that wait for their commit.
pub struct Acknowledged(Vec<(PartitionId, Result<Option<Confirmation>, Refusal>)>);

/// The leaders that an answer names for the partitions that this broker does not lead (KIP-951).
#[derive(Default)]
pub struct Leaders(BTreeSet<BrokerId>);

/// The group and the member of a request, if the client may read the group.
///
/// # Errors
/// UNSUPPORTED_VERSION; INVALID_REQUEST; GROUP_AUTHORIZATION_FAILED.
pub async fn member_of<'a>(
    context: &Context,
    group: Option<&'a str>,
    member: Option<&'a str>,
) -> Result<(&'a str, &'a str), ErrorCode> {
    check_enabled(context)?;
    let group = group.ok_or(ErrorCode::InvalidRequest)?;
    context.authorize(Operation::Read, ResourceKind::Group, group).await?;
    let is_valid = |member: &&str| (1..=MAX_MEMBER_ID_CHARS).contains(&member.chars().count());
    Ok((group, member.filter(is_valid).ok_or(ErrorCode::InvalidRequest)?))
}

/// Waits until a remote authorizer has decided about all topics.
pub async fn wait_for_verdicts(context: &Context, image: &Image, ids: &[PartitionId]) {
    if !context.node.authorizer.is_remote() {
        return;
    }
    let topics: BTreeSet<TopicId> = set_of(ids.iter().map(|id| id.topic));
    let names = topics.into_iter().filter_map(|id| Some(image.topic(id)?.name.as_str()));
    let pending =
        names.filter_map(|name| context.undecided(Operation::Read, ResourceKind::Topic, name));
    for verdict in Vec::from_iter(pending) {
        verdict.wait().await;
    }
}

/// Checks that a partition exists, and that the client may read it.
///
/// # Errors
/// UNKNOWN_TOPIC_ID; TOPIC_AUTHORIZATION_FAILED; UNKNOWN_TOPIC_OR_PARTITION.
pub fn check_partition(context: &Context, image: &Image, id: PartitionId) -> Result<(), ErrorCode> {
    let topic = image.topic(id.topic).ok_or(ErrorCode::UnknownTopicId)?;
    context.authorize_topic(image, Operation::Read, topic)?;
    let exists = (0..topic.partitions).contains(&id.index);
    if exists { Ok(()) } else { Err(ErrorCode::UnknownTopicOrPartition) }
}

/// Applies the acknowledgements of the partitions that the client may read.
pub async fn acknowledge(
    context: &Context,
    session: &ShareSession,
    mut partitions: Acknowledgements,
    is_renewal: bool,
) -> Acknowledged {
    let image = context.node.image();
    wait_for_verdicts(context, &image, &Vec::from_iter(partitions.iter().map(|(id, _)| *id))).await;
    let mut results = Vec::new();
    partitions.retain(|(id, _)| {
        let checked = check_partition(context, &image, *id);
        results.extend(
            checked.err().map(|error| (*id, Err((error, "The partition cannot be read.")))),
        );
        checked.is_ok()
    });
    let ids = partitions.iter().map(|(id, _)| *id);
    results.extend(ids.zip(session.acknowledge(&partitions, is_renewal)));
    Acknowledged(results)
}

impl Acknowledged {
    /// Waits for the commits. A partition that was named twice gets its first error.
    pub async fn confirmed(self) -> BTreeMap<PartitionId, Result<(), Refusal>> {
        let mut results = BTreeMap::new();
        for (id, confirmation) in self.0 {
            let result = match confirmation {
                Ok(Some(confirmation)) => confirmation.committed().await,
                Ok(None) => Ok(()),
                Err(refusal) => Err(refusal),
            };
            let known = results.entry(id).or_insert(Ok(()));
            *known = known.and(result);
        }
        results
    }
}

impl Leaders {
    /// The id and the epoch of a partition's leader, if `error` sends the client there. Otherwise both
    /// are 0, as in Kafka.
    pub fn name(&mut self, image: &Image, id: PartitionId, error: i16) -> (i32, i32) {
        if error != ErrorCode::NotLeaderOrFollower.code() {
            return (0, 0);
        }
        let Some(partition) = image.partition(id) else { return (-1, -1) };
        self.0.extend(partition.leader);
        (partition.leader.map_or(-1, BrokerId::get), partition.leader_epoch.get())
    }

    /// Id, host, port and rack of each leader that was named.
    pub fn endpoints(
        self,
        image: &Image,
        listener: &str,
    ) -> impl Iterator<Item = (i32, String, i32, Option<String>)> {
        self.0.into_iter().filter_map(|id| {
            let (broker, at) = endpoint(image, id, listener)?;
            Some((id.get(), at.host.clone(), at.port.into(), broker.rack.clone()))
        })
    }
}

/// Checks that `share.version` is at least 1.
///
/// # Errors
/// UNSUPPORTED_VERSION.
pub fn check_enabled(context: &Context) -> Result<(), ErrorCode> {
    let is_enabled = context.node.image().feature(feature_names::SHARE) >= 1;
    if is_enabled { Ok(()) } else { Err(ErrorCode::UnsupportedVersion) }
}

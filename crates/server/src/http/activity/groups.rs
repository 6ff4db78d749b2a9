//! The committed offsets in a broker's report of its activity.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::future::join_all;
use millrace_coordinator::group::share::ListSharePartitions;
use millrace_coordinator::group::{CallVariant, ClientInfo, FetchOffsets, Request};
use millrace_coordinator_runtime::{CoordinatorKind, Groups};
use millrace_model::set_of;
use millrace_protocol::messages::offset_fetch_request::OffsetFetchRequestGroup;
use millrace_rpc::proto::activity::{ActivityRequest, Commit, Group};
use tokio::time::{Instant, timeout_at};

use millrace_data_path::node::Node;

/// How long a report waits for the shards. The groups of a late answer are left out.
const SHARDS_TIMEOUT: Duration = Duration::from_secs(2);

/// Groups whose offsets are read at once.
const GROUPS_AT_ONCE: usize = 8;

/// The groups that this broker coordinates and the request calls for, and whether its limits have
/// left some out.
pub async fn report(node: &Node, request: &ActivityRequest) -> (Vec<Group>, bool) {
    let limits = request.limits.unwrap_or_default();
    let now = node.host.clock.now();
    let deadline = now + SHARDS_TIMEOUT;
    let (active, mut has_more) = node.metrics.commits.lock().active(limits, now);
    let named = set_of(request.groups.iter().cloned());
    let mut wanted = &active | &named;
    if request.wants_idle_groups {
        wanted.extend(some_with_offsets(node, deadline).await);
    }
    let mut wanted = Vec::from_iter(wanted);
    wanted.retain(|name| {
        name.len() <= limits.group_name_bytes as usize && own_partition(node, name).is_some()
    });
    wanted.sort_by_key(|name| (!active.contains(name), !named.contains(name)));
    has_more |= wanted.len() > limits.groups as usize;
    wanted.truncate(limits.groups as usize);

    let mut room = limits.offsets as usize;
    let mut groups = Vec::new();
    for names in wanted.chunks(GROUPS_AT_ONCE) {
        let answers = join_all(names.iter().map(|name| commits(node, name, deadline))).await;
        for (name, commits) in names.iter().zip(answers) {
            let Some(commits) = commits else { continue };
            if commits.len() > room {
                has_more = true;
                continue;
            }
            room -= commits.len();
            let has_committed_lately = active.contains(name);
            groups.push(Group { name: name.clone(), has_committed_lately, commits });
        }
    }
    (groups, has_more)
}

/// The groups that `/metrics` would show; `millrace.metrics.group.lags` bounds them.
async fn some_with_offsets(node: &Node, deadline: Instant) -> BTreeSet<String> {
    let collecting = node.broker().coordinators.groups.collect_metrics();
    let shards = timeout_at(deadline, collecting).await.unwrap_or_default();
    let offsets = shards.into_iter().flat_map(|(_, metrics)| metrics.offsets);
    set_of(offsets.map(|(group, ..)| group))
}

/// The group's partition of `__consumer_offsets`, if this broker leads it.
fn own_partition(node: &Node, group: &str) -> Option<i32> {
    let image = node.image();
    let id = Groups::partition_of(&image, group)?;
    (image.partition(id)?.leader == Some(node.id)).then_some(id.index)
}

/// The committed offsets of a group, or the start offsets of a share group.
async fn commits(node: &Node, group: &str, deadline: Instant) -> Option<Vec<Commit>> {
    let committed = timeout_at(deadline, committed_offsets(node, group)).await.ok()?;
    if committed.as_ref().is_some_and(|offsets| !offsets.is_empty()) {
        return committed;
    }
    timeout_at(deadline, Box::pin(start_offsets(node, group))).await.ok()?.or(committed)
}

async fn ask<R: CallVariant>(node: &Node, group: &str, call: R) -> Option<R::Response> {
    let partition = own_partition(node, group)?;
    let request = Request { client: ClientInfo::default(), call: call.into() };
    R::from_response(node.broker().coordinators.groups.call(partition, request).await.ok()?)
}

async fn start_offsets(node: &Node, group: &str) -> Option<Vec<Commit>> {
    let ids = ask(node, group, ListSharePartitions(group.to_owned())).await?.ok()?.ready;
    ids.first()?;
    let progress = node.broker().coordinators.queues.progress(group, &ids).await;
    let image = node.image();
    let mut starts = Vec::new();
    for (id, progress) in ids.iter().zip(progress) {
        let start = progress.ok()?.map(|progress| progress.start.get()).filter(|start| *start >= 0);
        if let Some((offset, topic)) = start.zip(image.topic(id.topic)) {
            starts.push(Commit { topic: topic.name.to_string(), partition: id.index, offset });
        }
    }
    Some(starts)
}

async fn committed_offsets(node: &Node, name: &str) -> Option<Vec<Commit>> {
    let group =
        OffsetFetchRequestGroup { group_id: name.to_owned(), topics: None, ..Default::default() };
    let call = FetchOffsets { group, require_stable: false };
    let fetched = ask(node, name, call).await.filter(|group| group.error_code == 0)?;
    let commits = fetched.topics.iter().flat_map(|topic| {
        let committed = topic.partitions.iter().filter(|partition| partition.committed_offset >= 0);
        committed.map(|partition| Commit {
            topic: topic.name.clone(),
            partition: partition.partition_index,
            offset: partition.committed_offset,
        })
    });
    Some(commits.collect())
}

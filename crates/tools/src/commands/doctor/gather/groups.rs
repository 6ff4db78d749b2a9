//! Asks each broker for the groups that it coordinates, and measures their lag.

use std::collections::BTreeMap;

use futures::future::join_all;
use millrace_client::TopicPartition;
use millrace_client::admin::configs::ConfigKind;
use millrace_model::{BrokerId, Operation, map_of, set_of};
use millrace_protocol::messages::describe_share_group_offsets_request::{
    DescribeShareGroupOffsetsRequest, DescribeShareGroupOffsetsRequestGroup,
};
use millrace_protocol::messages::list_groups_request::ListGroupsRequest;
use millrace_protocol::messages::offset_fetch_request::{
    OffsetFetchRequest, OffsetFetchRequestGroup,
};
use millrace_protocol::messages::offset_fetch_response::OffsetFetchResponseGroup;
use millrace_protocol::messages::share_group_describe_request::ShareGroupDescribeRequest;
use millrace_protocol::report;

use super::offsets::{Offsets, first_recent};
use super::survey::{BATCH, DEAD_LETTERS, Subject, Survey};
use crate::commands::doctor::facts::{Facts, Group, Lag, keys};

const SUBJECT: Subject = Subject { name: "groups", right: "Describe on some groups" };

/// The newest version of OffsetFetch that names topics.
const WITH_TOPIC_NAMES: i16 = 9;

/// The first version of OffsetFetch that takes several groups.
const WITH_SEVERAL_GROUPS: i16 = 8;

/// Gathers all groups. Lag ends at the last stable offset, so that no group is blamed for a hanging
/// transaction.
pub async fn gather(survey: &Survey, facts: &Facts, offsets: &Offsets) -> BTreeMap<String, Group> {
    if survey.restraint.skips_partitions {
        return BTreeMap::new();
    }
    let unfenced = facts.brokers.iter().filter(|(_, broker)| !broker.is_fenced);
    let asking = unfenced.map(|(id, _)| coordinated_by(survey, *id, offsets));
    let mut groups = map_of(join_all(asking).await.into_iter().flatten());
    let unread = set_of(groups.values().flat_map(|group| group.lags.keys()));
    let recent = first_recent(survey, facts, &Vec::from_iter(unread)).await;
    for (partition, lag) in groups.values_mut().flat_map(|group| &mut group.lags) {
        if let Some(first) = recent.get(partition) {
            let recent_count = offsets.last_stable[partition].saturating_sub(*first).max(0);
            lag.overdue = (lag.unread - recent_count).max(0);
        }
    }
    groups
}

async fn coordinated_by(survey: &Survey, id: BrokerId, ends: &Offsets) -> BTreeMap<String, Group> {
    let request =
        ListGroupsRequest { unknown_tagged_fields: report::question(), ..Default::default() };
    let answer = survey.ask(id, SUBJECT, &request).await;
    let listed = answer
        .filter(|response| survey.is_ok(SUBJECT, response.error_code))
        .unwrap_or_default()
        .groups;
    if survey.restraint.max_groups.is_some_and(|most| listed.len() > most) {
        survey.skip(
            SUBJECT,
            format!("broker {id} has too many groups for this check; run millrace doctor"),
        );
        return BTreeMap::new();
    }
    let mut groups = map_of(listed.iter().map(|group| {
        let rebalances = report::read(&group.unknown_tagged_fields);
        let state = group.group_state.clone();
        let kind = group.group_type.to_lowercase();
        (group.group_id.clone(), Group { state, kind, rebalances, ..Group::default() })
    }));
    let (queues, listed): (Vec<_>, Vec<_>) =
        listed.into_iter().map(|group| group.group_id).partition(|id| groups[id].kind == "share");
    for batch in queues.chunks(BATCH) {
        Box::pin(add_share_lags(survey, id, batch, ends, &mut groups)).await;
        Box::pin(add_dead_letter_topics(survey, id, batch, &mut groups)).await;
    }
    let version = survey
        .connect(id, SUBJECT)
        .await
        .and_then(|connection| connection.version_of::<OffsetFetchRequest>(WITH_TOPIC_NAMES).ok());
    let batch_size = if version >= Some(WITH_SEVERAL_GROUPS) { BATCH } else { 1 };
    for batch in listed.chunks(batch_size) {
        let asked = batch.iter().map(|group| OffsetFetchRequestGroup {
            group_id: group.clone(),
            topics: None,
            ..Default::default()
        });
        let request = OffsetFetchRequest { groups: asked.collect(), ..Default::default() };
        let asking = survey.ask_up_to_version(id, SUBJECT, &request, WITH_TOPIC_NAMES);
        let Some(answer) = asking.await else { break };
        for fetched in answer.groups.iter().filter(|group| survey.is_ok(SUBJECT, group.error_code))
        {
            groups.entry(fetched.group_id.clone()).or_default().lags = lags(fetched, ends);
        }
    }
    groups
}

fn lags(group: &OffsetFetchResponseGroup, ends: &Offsets) -> BTreeMap<TopicPartition, Lag> {
    let positions = group.topics.iter().flat_map(|topic| {
        let partitions = topic.partitions.iter();
        partitions.map(|partition| {
            ((topic.name.clone(), partition.partition_index), partition.committed_offset)
        })
    });
    let lags = positions.filter_map(|(partition, position)| {
        let lag = lag(&partition, position, ends)?;
        Some((partition, lag))
    });
    map_of(lags)
}

/// The lag of a group that reads `position` next; `None` if it has none.
fn lag(partition: &TopicPartition, position: i64, ends: &Offsets) -> Option<Lag> {
    let end = *ends.last_stable.get(partition).filter(|end| (0..**end).contains(&position))?;
    let next = position.max(*ends.log_start.get(partition)?).min(end);
    Some(Lag { deleted: next - position, unread: end - next, overdue: 0 })
}

/// Measures the lag of share groups. Finished records behind the start offset do not count.
async fn add_share_lags(
    survey: &Survey,
    coordinator: BrokerId,
    ids: &[String],
    ends: &Offsets,
    groups: &mut BTreeMap<String, Group>,
) {
    let asked = ids.iter().map(|id| DescribeShareGroupOffsetsRequestGroup::new(id.clone(), None));
    let request =
        DescribeShareGroupOffsetsRequest { groups: asked.collect(), ..Default::default() };
    let answer = survey.ask(coordinator, SUBJECT, &request).await.unwrap_or_default();
    for group in answer.groups.iter().filter(|group| survey.is_ok(SUBJECT, group.error_code)) {
        let lags = &mut groups.entry(group.group_id.clone()).or_default().lags;
        for topic in &group.topics {
            let described = topic.partitions.iter();
            for found in described.filter(|found| survey.is_ok(SUBJECT, found.error_code)) {
                let partition = (topic.topic_name.clone(), found.partition_index);
                let Some(mut lag) = lag(&partition, found.start_offset, ends) else { continue };
                if found.lag >= 0 {
                    lag.unread = lag.unread.min(found.lag);
                }
                lags.insert(partition, lag);
            }
        }
    }
}

async fn add_dead_letter_topics(
    survey: &Survey,
    coordinator: BrokerId,
    ids: &[String],
    groups: &mut BTreeMap<String, Group>,
) {
    let mut readable = ids.to_vec();
    if survey.restraint.avoids_denials {
        let request = ShareGroupDescribeRequest {
            group_ids: readable,
            include_authorized_operations: true,
            ..Default::default()
        };
        let described = survey.ask(coordinator, SUBJECT, &request).await.unwrap_or_default().groups;
        let allowed = described
            .into_iter()
            .filter(|group| group.authorized_operations & Operation::DescribeConfigs.bit() != 0);
        readable = allowed.map(|group| group.group_id).collect();
        if readable.len() < ids.len() {
            survey.denied(DEAD_LETTERS);
        }
    }
    let wanted = [keys::DEAD_LETTER_TOPIC];
    for (id, settings) in survey.settings(coordinator, ConfigKind::Group, &readable, &wanted).await
    {
        let topic = settings.get(keys::DEAD_LETTER_TOPIC).map(str::to_owned);
        groups.entry(id).or_default().dead_letter_topic = topic;
    }
}

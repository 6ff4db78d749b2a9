//! The permissions that a mirror needs on its topics and groups.
//!
//! Brokers check a permission before they look for a partition. So a request for a partition that cannot exist
//! shows the permission and changes nothing, also before its topic exists.

use std::collections::{BTreeMap, BTreeSet};

use millrace_client::admin::configs::ConfigKind;
use millrace_client::{BrokerNode, GroupListing, NewTopic};
use millrace_command_support::mirror_notes::{Finding, Level};
use millrace_model::{ErrorCode, Timestamp, TopicId, Uuid};
use millrace_protocol::batch::{BatchBuilder, BatchError, BatchOptions};
use millrace_protocol::messages::delete_records_request::{
    DeleteRecordsPartition, DeleteRecordsRequest, DeleteRecordsTopic,
};
use millrace_protocol::messages::fetch_request::FetchRequest;
use millrace_protocol::messages::offset_commit_request::{
    OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use millrace_protocol::messages::produce_request::{
    PartitionProduceData, ProduceRequest, TopicProduceData,
};

use crate::error::{Error, Result};
use crate::groups::Groups;
use crate::inspection::{Inspected, Scope};
use crate::limits::SETTINGS_PER_ROUND;
use crate::manager::access;
use crate::manager::topics::{WITHOUT_SETTINGS, plan};
use crate::mirror::{Mirror, all};
use crate::side::{CONSUMER, LAST_VERSION_WITH_NAMES, LedPartition, Side, fetch_topics, for_each};
use crate::wording::listed;

const NO_PARTITION: i32 = i32::MAX;
const DOING: &str = "check the permissions";
/// The newest version of OffsetCommit that names topics.
const COMMIT_VERSION: i16 = 9;

/// A permission that the mirror's user lacks: the side's label, the operation with its kind of resource, and the
/// resource's name.
type Denial = (&'static str, &'static str, String);

/// One obstacle for each kind of permission that is missing, and for topics that this cluster would not create.
pub async fn missing_permissions(
    mirror: &Mirror,
    found: &Inspected,
    scope: Scope<'_>,
) -> Result<Vec<Finding>> {
    let Mirror { source, here, settings, .. } = mirror;
    let obstacle = |problem: String, remedy: &str| Finding {
        level: Level::Obstacle,
        problem,
        remedy: remedy.to_owned(),
    };
    let mut findings = Vec::new();
    let mut denials = Vec::new();
    let mut names = mirror.missing(&found.survey, &found.offer).await;
    names.retain(|name| scope(&settings.name_here(name)));
    for some in names.chunks(SETTINGS_PER_ROUND) {
        let mut planned = Vec::new();
        for (name, topic) in some.iter().zip(plan(mirror, &found.offer, some).await?) {
            match topic {
                Some(topic) => planned.push(topic.topic),
                None => denials.push((source.label, "DescribeConfigs on topic", name.clone())),
            }
        }
        for outcome in for_each(&planned, |topic| may_create(here, topic)).await {
            match outcome {
                Ok(denial) => denials.extend(denial),
                Err(error) if error.is_temporary => return Err(error),
                Err(error) => findings.push(obstacle(error.to_string(), "")),
            }
        }
    }
    names.extend(found.mirrors.iter().map(|topic| topic.source_name.clone()));
    denials.extend(all(for_each(&names, |name| topic_denials(mirror, name)).await)?.concat());
    let names = BTreeSet::from_iter(names);
    let groups = Groups::list(mirror, &[]).await?;
    let listings = Vec::from_iter(groups.there.values());
    let checked = for_each(&listings, |group| group_denial(mirror, &groups, group, &names)).await;
    denials.extend(all(checked)?.into_iter().flatten());
    let mut by_kind = BTreeMap::<_, Vec<String>>::new();
    for (label, permission, name) in denials {
        by_kind.entry((label, permission)).or_default().push(name);
    }
    for ((label, permission), names) in by_kind {
        let problem = format!("the mirror's user {label} lacks {permission} {}", listed(names));
        let is_optional = permission.starts_with("DescribeConfigs");
        let remedy = if is_optional { WITHOUT_SETTINGS } else { "grant it with `millrace acls`" };
        findings.push(obstacle(problem, remedy));
    }
    for side in [source, here] {
        if settings.copies_acls
            && let Err(error) = access::acls(side).await
        {
            findings.push(obstacle(error.to_string(), "acls=false leaves them out"));
        }
        if settings.copies_quotas
            && let Err(error) = access::quotas(side).await
        {
            findings.push(obstacle(error.to_string(), "quotas=false leaves them out"));
        }
    }
    Ok(findings)
}

/// Checks the permissions on the topic of the mirror's notes.
pub async fn check_notes(here: &Side, notes: &NewTopic) -> Result<()> {
    let denials = [
        may_create(here, notes).await?,
        may_read(here, &notes.name).await?,
        may_write(here, &notes.name).await?,
    ];
    let denied = Vec::from_iter(denials.into_iter().flatten());
    let permissions = denied.iter().map(|(_, permission, name)| format!("{permission} {name}"));
    if denied.is_empty() { Ok(()) } else { Err(here.lacks(&listed(permissions))) }
}

/// Checks the permission to write to a topic.
pub async fn check_write(side: &Side, name: &str) -> Result<()> {
    match may_write(side, name).await? {
        Some((_, permission, name)) => Err(side.lacks(&format!("{permission} {name}"))),
        None => Ok(()),
    }
}

/// The denial that the code of an answer shows.
fn denial(side: &Side, permission: &'static str, topic: &str, code: Option<i16>) -> Option<Denial> {
    (code == Some(ErrorCode::TopicAuthorizationFailed.code()))
        .then(|| (side.label, permission, topic.to_owned()))
}

fn code_of<T>(outcome: Result<T, Error>) -> Option<i16> {
    outcome.err()?.code.map(ErrorCode::code)
}

fn any_node(side: &Side) -> BrokerNode {
    side.client.nodes().pop().unwrap_or_else(|| side.client.bootstrap()[0].clone())
}

async fn may_create(here: &Side, topic: &NewTopic) -> Result<Option<Denial>> {
    let doing = format!("create topic {}", topic.name);
    match here.ask(&doing, here.client.validate_topic(topic)).await {
        Err(error) if error.code == Some(ErrorCode::TopicAuthorizationFailed) => {
            Ok(Some((here.label, "Create on topic", topic.name.clone())))
        }
        Err(error) if error.code != Some(ErrorCode::TopicAlreadyExists) => Err(error),
        _ => Ok(None),
    }
}

async fn topic_denials(mirror: &Mirror, source_name: &str) -> Result<Vec<Denial>> {
    let here = &mirror.here;
    let name = mirror.settings.name_here(source_name);
    // AlterConfigs includes DescribeConfigs.
    let altered =
        here.ask(DOING, here.client.validate_configs(ConfigKind::Topic, &name, &[])).await;
    let grown = here.ask(DOING, here.client.create_partitions(&name, 0, &[])).await;
    let mut denials = vec![
        may_read(&mirror.source, source_name).await?,
        may_read(here, &name).await?,
        may_write(here, &name).await?,
        denial(here, "AlterConfigs on topic", &name, code_of(altered)),
        denial(here, "Alter on topic", &name, code_of(grown)),
    ];
    if !mirror.settings.has_own_retention() {
        let partitions = vec![DeleteRecordsPartition::new(NO_PARTITION, 0)];
        let topics = vec![DeleteRecordsTopic::new(name.clone(), partitions)];
        let request = DeleteRecordsRequest { topics, ..Default::default() };
        let answer = here.call(DOING, &any_node(here), &request, i16::MAX).await?;
        let code =
            answer.topics.first().and_then(|topic| Some(topic.partitions.first()?.error_code));
        denials.push(denial(here, "Delete on topic", &name, code));
    }
    Ok(denials.into_iter().flatten().collect())
}

async fn may_read(side: &Side, name: &str) -> Result<Option<Denial>> {
    let place = LedPartition {
        topic: name.to_owned(),
        index: NO_PARTITION,
        id: TopicId(Uuid::ZERO),
        leader: any_node(side),
        epoch: -1,
    };
    let request = FetchRequest {
        replica_id: CONSUMER,
        topics: fetch_topics(&[(&place, 0)], 1),
        ..Default::default()
    };
    let answer = side.call(DOING, &place.leader, &request, LAST_VERSION_WITH_NAMES).await?;
    let code =
        answer.responses.first().and_then(|topic| Some(topic.partitions.first()?.error_code));
    Ok(denial(side, "Read on topic", name, code))
}

async fn may_write(side: &Side, name: &str) -> Result<Option<Denial>> {
    // Kafka 2.1 closes the connection if a partition of the request has no batch.
    let mut builder = BatchBuilder::new(BatchOptions::default());
    builder.push(Timestamp(0), None, None, &[]);
    let batch = builder.build().map_err(BatchError::from)?;
    let records = Some(&batch[..]);
    let partition_data =
        vec![PartitionProduceData { index: NO_PARTITION, records, ..Default::default() }];
    let topic_data = vec![TopicProduceData { name, partition_data, ..Default::default() }];
    let request = ProduceRequest { acks: 1, topic_data, ..Default::default() };
    let answer = side.call(DOING, &any_node(side), &request, LAST_VERSION_WITH_NAMES).await?;
    let partition = answer.responses.first().and_then(|topic| topic.partition_responses.first());
    Ok(denial(side, "Write on topic", name, partition.map(|partition| partition.error_code)))
}

/// The mirror commits here only for a group that has offsets in one of `topics` at the source.
async fn group_denial(
    mirror: &Mirror,
    groups: &Groups<'_>,
    group: &GroupListing,
    topics: &BTreeSet<String>,
) -> Result<Option<Denial>> {
    let here = &mirror.here;
    let read = groups.standing(group, false).await?.other_topics;
    if read.is_disjoint(topics) {
        return Ok(None);
    }
    let partitions =
        vec![OffsetCommitRequestPartition { partition_index: NO_PARTITION, ..Default::default() }];
    let topics = vec![OffsetCommitRequestTopic {
        name: mirror.journal.topic.clone(),
        partitions,
        ..Default::default()
    }];
    let request = OffsetCommitRequest { group_id: group.id.clone(), topics, ..Default::default() };
    let answer = here.call(DOING, &any_node(here), &request, COMMIT_VERSION).await?;
    let mut results = answer.topics.iter().flat_map(|topic| &topic.partitions);
    let is_denied =
        results.any(|result| result.error_code == ErrorCode::GroupAuthorizationFailed.code());
    Ok(is_denied.then(|| (here.label, "Read on group", group.id.clone())))
}

//! `check`, and the start of `run`: addresses, versions, settings and rights, before anything is created.
//!
//! Brokers check a right before they look for a partition. So a request for a partition that cannot exist
//! shows the right and changes nothing, also before its topic exists.

use millrace_client::admin::configs::ConfigKind;
use millrace_client::{BrokerNode, NewTopic, TopicMetadata};
use millrace_model::{ErrorCode, MirrorOf, Timestamp, TopicId, Uuid};
use millrace_protocol::batch::{BatchBuilder, BatchError, BatchOptions};
use millrace_protocol::messages::create_topics_request::{CreatableTopic, CreateTopicsRequest};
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
use serde::Serialize;

use crate::error::{Error, Result};
use crate::groups::Groups;
use crate::limits::SETTINGS_PER_ROUND;
use crate::manager::topics::{Planned, plan};
use crate::manager::{access, check_source};
use crate::mirror::{Mirror, Offer, Survey, all, lacks_right};
use crate::side::{CONSUMER, LAST_VERSION_WITH_NAMES, LedPartition, Side, fetch_topics, for_each};

const NO_PARTITION: i32 = i32::MAX;
const DOING: &str = "check the rights";
/// The newest version of OffsetCommit that names topics.
const COMMIT_VERSION: i16 = 9;

/// What a mirror would copy.
#[derive(Serialize)]
pub struct Outlook {
    pub source: String,
    pub topics: usize,
    pub partitions: usize,
    pub groups: usize,
    /// Sentences on what is left out.
    pub notes: Vec<String>,
}

/// Checks all that a mirror needs.
pub async fn check(mirror: &Mirror) -> Result<Outlook> {
    check_clusters(mirror).await?;
    let Mirror { source, here, settings, .. } = mirror;
    let offer = mirror.offer().await?;
    let survey = mirror.survey().await?;
    check_source(&survey, &offer)?;
    if offer.topics.is_empty() && offer.echoes.is_empty() && settings.topics.is_some() {
        return Err(Error::refusal(
            "topics matches no topic of the source; check the expression, and \
             Describe on the topics there",
        ));
    }
    let mut notes = not_copied(mirror, &survey, &offer).await;
    let mut names = mirror.missing(&survey, &offer).await;
    for some in names.chunks(SETTINGS_PER_ROUND) {
        let planned = all(plan(mirror, &offer, some).await?)?;
        all(for_each(&planned, |planned| validate(here, &planned.topic)).await)?;
        for Planned { topic, left_out } in
            planned.iter().filter(|planned| !planned.left_out.is_empty())
        {
            notes.push(format!("{}: it does not get {left_out}", topic.name));
        }
    }
    names.extend(
        survey.topics.iter().filter(|topic| topic.is_mirror).map(|topic| topic.source_name.clone()),
    );
    all(for_each(&names, |name| check_topic(mirror, name)).await)?;
    notes.extend(fewer_replicas(mirror, &offer, &names).await?);
    let groups = Vec::from_iter(Groups::list(mirror, &[]).await?.there.into_keys());
    all(for_each(&groups, |id| check_group(mirror, id)).await)?;
    if groups.is_empty() && settings.groups.is_some() {
        let hint = "the source shows no group; if it has some, check groups, and Describe on them";
        notes.push(hint.to_owned());
    }
    for side in [source, here] {
        if settings.copies_acls {
            access::acls(side).await.map_err(|error| error.advise("acls=false leaves them out"))?;
        }
        if settings.copies_quotas {
            access::quotas(side)
                .await
                .map_err(|error| error.advise("quotas=false leaves them out"))?;
        }
    }
    let partitions = names
        .iter()
        .filter_map(|name| offer.topics.get(name))
        .map(|topic| topic.partitions.len())
        .sum();
    Ok(Outlook {
        source: offer.cluster,
        topics: names.len(),
        partitions,
        groups: groups.len(),
        notes,
    })
}

/// The checks at the start of a process. Once a mirror exists, neither a source that is down nor the rights
/// on one topic keep the other work from starting. Returns what the log should say.
pub async fn check_start(mirror: &Mirror) -> Result<Vec<String>> {
    if !mirror.journal.exists().await? {
        return Ok(Box::pin(check(mirror)).await?.notes);
    }
    let checked = async {
        check_clusters(mirror).await?;
        let survey = mirror.survey().await?;
        let offer = mirror.offer().await?;
        check_source(&survey, &offer)?;
        Ok::<_, Error>(not_copied(mirror, &survey, &offer).await)
    };
    match Box::pin(checked).await {
        Err(error) if error.is_temporary => Ok(vec![error.to_string()]),
        checked => checked,
    }
}

/// Checks that this cluster can keep the mirror, and that the source is another cluster.
pub async fn check_clusters(mirror: &Mirror) -> Result<()> {
    let Mirror { source, here, settings, journal } = mirror;
    mirror.probe_brokers().await?;
    let notes = journal.new_topic(settings);
    validate(here, &notes).await?;
    check_read(here, &notes.name).await?;
    check_write(here, &notes.name).await?;
    // An older controller refuses the setting of mirrors.
    let origin = MirrorOf {
        name: settings.name.clone(),
        cluster: String::new(),
        topic: TopicId(Uuid::ZERO),
    };
    let mut sample = NewTopic {
        name: format!("{}-check", notes.name),
        configs: settings.overrides.clone(),
        ..notes
    };
    sample.configs.insert(MirrorOf::SETTING.to_owned(), origin.to_string());
    if let Err(error) = here.ask("apply the settings", here.client.validate_topic(&sample)).await
        && error.code == Some(ErrorCode::InvalidConfig)
    {
        let is_old = error.to_string().contains(MirrorOf::SETTING);
        return Err(error.advise(if is_old {
            "upgrade the controllers"
        } else {
            "correct the lines with topic. in the mirror's file"
        }));
    }
    let id = source
        .look_up(&[])
        .await
        .map_err(|error| error.advise("check the lines with source. in the mirror's file"))?;
    // Clusters from one image may share their id.
    let own = here.client.nodes();
    if id == here.cluster_id() && source.client.nodes().iter().any(|node| own.contains(node)) {
        return Err(Error::refusal(
            "the source is this cluster; give the other one in \
             source.bootstrap.servers, and this one with --bootstrap-server",
        ));
    }
    Ok(())
}

/// Sentences on what the file chooses and the mirror does not copy.
async fn not_copied(mirror: &Mirror, survey: &Survey, offer: &Offer) -> Vec<String> {
    let mut notes = Vec::from_iter(mirror.left_out(survey, offer).await.into_values());
    notes.extend(access::ended(mirror).await);
    notes.extend(offer.echoes.iter().map(|name| {
        format!(
            "{name} is left out, since it is a mirror of this cluster or has the prefix already"
        )
    }));
    notes
}

/// A sentence on those of the source's topics that have fewer replicas here, or will have.
async fn fewer_replicas(
    mirror: &Mirror,
    offer: &Offer,
    names: &[String],
) -> Result<Option<String>> {
    // A partition that is being moved has further replicas.
    let factor =
        |topic: &TopicMetadata| topic.partitions.iter().map(|one| one.replicas.len()).min();
    let mut planned = None;
    let mut fewer = Vec::new();
    for origin in names.iter().filter_map(|name| offer.topics.get(name)) {
        let name = mirror.settings.name_here(&origin.name);
        let present = mirror.here.client.cached_topic(&name).and_then(|topic| factor(&topic));
        if present.is_none() && planned.is_none() {
            planned = planned_factor(mirror, &name).await?;
        }
        let both = present.or(planned).zip(factor(origin));
        fewer.extend(both.filter(|(ours, theirs)| ours < theirs).map(|both| (name, both)));
    }
    Ok(fewer.first().map(|(name, (ours, theirs))| {
        format!(
            "{} topic(s) get fewer replicas than at the source, such as {name} with {ours} in \
             place of {theirs}; set replication.factor in the mirror's file before they are created",
            fewer.len()
        )
    }))
}

/// How many replicas a new mirror gets. It creates nothing.
async fn planned_factor(mirror: &Mirror, name: &str) -> Result<Option<usize>> {
    let Mirror { here, settings, .. } = mirror;
    let topics = vec![CreatableTopic {
        name: name.to_owned(),
        num_partitions: 1,
        replication_factor: settings.replication_factor.unwrap_or(-1),
        ..Default::default()
    }];
    let request = CreateTopicsRequest { topics, validate_only: true, ..Default::default() };
    let answer = here.ask("find the replication factor", here.client.call(&request)).await?;
    Ok(answer.topics.first().and_then(|topic| usize::try_from(topic.replication_factor).ok()))
}

async fn validate(here: &Side, topic: &NewTopic) -> Result<()> {
    let doing = format!("create topic {}", topic.name);
    let Err(error) = here.ask(&doing, here.client.validate_topic(topic)).await else {
        return Ok(());
    };
    require(here, "Create", &topic.name, error.code.map(ErrorCode::code))?;
    if error.code == Some(ErrorCode::TopicAlreadyExists) { Ok(()) } else { Err(error) }
}

/// Refuses if the code of an answer says that a right on a topic is missing.
fn require(side: &Side, operation: &str, topic: &str, code: Option<i16>) -> Result<()> {
    if code == Some(ErrorCode::TopicAuthorizationFailed.code()) {
        return Err(lacks_right(side, &format!("{operation} on topic {topic}")));
    }
    Ok(())
}

fn any_node(side: &Side) -> BrokerNode {
    side.client.nodes().pop().unwrap_or_else(|| side.client.bootstrap()[0].clone())
}

async fn check_topic(mirror: &Mirror, source_name: &str) -> Result<()> {
    let here = &mirror.here;
    let name = mirror.settings.name_here(source_name);
    check_read(&mirror.source, source_name).await?;
    check_read(here, &name).await?;
    check_write(here, &name).await?;
    // This right includes DescribeConfigs.
    let altered =
        here.ask(DOING, here.client.validate_configs(ConfigKind::Topic, &name, &[])).await;
    require(
        here,
        "AlterConfigs",
        &name,
        altered.err().and_then(|error| error.code).map(ErrorCode::code),
    )?;
    let grown = here.ask(DOING, here.client.create_partitions(&name, 0, &[])).await;
    require(here, "Alter", &name, grown.err().and_then(|error| error.code).map(ErrorCode::code))?;
    if mirror.settings.has_own_retention() {
        return Ok(());
    }
    let topics = vec![DeleteRecordsTopic::new(
        name.clone(),
        vec![DeleteRecordsPartition::new(NO_PARTITION, 0)],
    )];
    let answer = here
        .call(
            DOING,
            &any_node(here),
            &DeleteRecordsRequest { topics, ..Default::default() },
            i16::MAX,
        )
        .await?;
    require(
        here,
        "Delete",
        &name,
        answer.topics.first().and_then(|topic| Some(topic.partitions.first()?.error_code)),
    )
}

async fn check_read(side: &Side, name: &str) -> Result<()> {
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
    require(
        side,
        "Read",
        name,
        answer.responses.first().and_then(|topic| Some(topic.partitions.first()?.error_code)),
    )
}

/// Checks the right to write to a topic.
pub async fn check_write(side: &Side, name: &str) -> Result<()> {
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
    require(
        side,
        "Write",
        name,
        answer
            .responses
            .first()
            .and_then(|topic| Some(topic.partition_responses.first()?.error_code)),
    )
}

async fn check_group(mirror: &Mirror, id: &str) -> Result<()> {
    let here = &mirror.here;
    let partitions =
        vec![OffsetCommitRequestPartition { partition_index: NO_PARTITION, ..Default::default() }];
    let topics = vec![OffsetCommitRequestTopic {
        name: mirror.journal.topic.clone(),
        partitions,
        ..Default::default()
    }];
    let request = OffsetCommitRequest { group_id: id.to_owned(), topics, ..Default::default() };
    let answer = here.call(DOING, &any_node(here), &request, COMMIT_VERSION).await?;
    let mut results = answer.topics.iter().flat_map(|topic| &topic.partitions);
    if results.any(|result| result.error_code == ErrorCode::GroupAuthorizationFailed.code()) {
        return Err(lacks_right(here, &format!("Read on group {id}")));
    }
    Ok(())
}

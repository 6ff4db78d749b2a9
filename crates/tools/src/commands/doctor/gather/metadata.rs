//! Asks one broker for partitions, their settings and moves, and the quorum.

use std::collections::BTreeMap;

use millrace_client::admin::configs::ConfigKind;
use millrace_client::{ClientError, TopicPartition};
use millrace_model::topic_names::{CLUSTER_METADATA, MIRROR_NOTES_PREFIX};
use millrace_model::{BrokerId, ErrorCode, Operation};
use millrace_protocol::messages::describe_quorum_request::{
    DescribeQuorumRequest, PartitionData, TopicData,
};
use millrace_protocol::messages::describe_topic_partitions_request::{
    Cursor, DescribeTopicPartitionsRequest,
};
use millrace_protocol::messages::describe_topic_partitions_response::DescribeTopicPartitionsResponsePartition as Described;
use millrace_protocol::messages::list_partition_reassignments_request::ListPartitionReassignmentsRequest;

use super::survey::{SETTINGS, Subject, Survey};
use crate::commands::doctor::facts::{Broker, Facts, Partition, Quorum, keys};

const PARTITIONS: Subject = Subject { name: "partitions", right: "Describe on some topics" };
const MOVES: Subject = Subject::of_cluster("reassignments");
const QUORUM: Subject = Subject::of_cluster("quorum");

/// A broker without a controller probes the voters, and then answers. An older release would wait.
const OUTAGE_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(2);

/// Above so many topics, a survey takes longer than an operator expects.
const MANY_TOPICS: usize = 50_000;

/// Fills in what `source` knows of the whole cluster.
pub async fn gather(survey: &Survey, source: BrokerId, facts: &mut Facts) {
    if survey.restraint.skips_partitions {
        let reason = "this was a quick check; a plain millrace doctor checks them";
        survey.skip(Subject { name: "partitions, groups", ..PARTITIONS }, reason.to_owned());
    } else {
        let report = facts.brokers.get(&source).and_then(|broker| broker.report.as_ref());
        let topics = report.map_or(0, |report| report.topic_count as usize);
        if survey.restraint.announces_long_work && topics > MANY_TOPICS {
            eprintln!(
                "Checking {topics} topics can take minutes; --skip-partitions returns \
                 immediately."
            );
        }
        add_topics(survey, source, facts).await;
    }
    facts.quorum = if facts.brokers.get(&source).is_some_and(Broker::lacks_controller) {
        Quorum::Lost
    } else {
        quorum(survey, source).await.unwrap_or_default()
    };
    if matches!(facts.quorum, Quorum::Lost) {
        facts.voters_without_metadata = lost_voters(survey, source).await.unwrap_or_default();
    }
}

/// For each voter of a quorum without a leader, whether it runs without metadata.
async fn lost_voters(survey: &Survey, source: BrokerId) -> Option<BTreeMap<BrokerId, bool>> {
    survey.tries(Operation::Describe, QUORUM).then_some(())?;
    let connection = survey.connect(source, QUORUM).await?;
    let answer = connection.call(&describe_quorum(), OUTAGE_TIMEOUT).await;
    let answer = answer.inspect_err(|_| connection.close()).ok()?;
    let voters = answer.topics.first()?.partitions.first()?.current_voters.iter();
    Some(voters.map(|voter| (BrokerId(voter.replica_id), voter.log_end_offset == 0)).collect())
}

fn describe_quorum() -> DescribeQuorumRequest {
    let topics = vec![TopicData::new(CLUSTER_METADATA.to_owned(), vec![PartitionData::new(0)])];
    DescribeQuorumRequest { topics, ..Default::default() }
}

async fn add_topics(survey: &Survey, source: BrokerId, facts: &mut Facts) {
    // Only a controller knows the moves, and without one each call would wait for its timeout.
    let has_controller = !facts.brokers.get(&source).is_some_and(Broker::lacks_controller);
    let earlier_moves = if has_controller { moves(survey, source).await } else { None };
    if !has_controller {
        survey.skip(MOVES, "no controller answers".to_owned());
    }
    let mut topics = add_partitions(survey, source, facts).await;
    let visible_count = topics.len();
    facts.listed_mirrors.extend(topics.iter().filter_map(|(topic, operations)| {
        let mirror = topic.strip_prefix(MIRROR_NOTES_PREFIX)?;
        Some((mirror.to_owned(), operations & Operation::Read.bit() != 0))
    }));
    if survey.restraint.avoids_denials {
        topics.retain(|_, operations| *operations & Operation::DescribeConfigs.bit() != 0);
    }
    if topics.len() < visible_count {
        survey.denied(SETTINGS);
    }
    let names = Vec::from_iter(topics.into_keys());
    let plain = [keys::MIN_INSYNC, keys::UNCLEAN_ELECTION, keys::DURABILITY, keys::FLUSH_MESSAGES];
    let of_dead_letters = [keys::TAKES_DEAD_LETTERS, keys::CLEANUP_POLICY];
    let keys = [
        &plain[..],
        &keys::THROTTLED_REPLICAS,
        &of_dead_letters,
        &[keys::TIERED, keys::MIRROR_OF, keys::TOPIC_BATCH_BYTES],
        &keys::VALIDATION,
    ]
    .concat();
    facts.topics = survey.settings(source, ConfigKind::Topic, &names, &keys).await;
    // A move that began or ended meanwhile explains a replica outside the ISR too.
    if let Some(earlier) = earlier_moves {
        let later = moves(survey, source).await;
        facts.moves = later.map(|later| earlier.into_iter().chain(later).collect());
    }

    let broker = facts.brokers.get(&source);
    let report = broker.and_then(|broker| broker.report.as_ref());
    facts.has_all_topics = facts.has_partitions
        && report.is_some_and(|report| visible_count >= report.topic_count as usize);
    if report.is_some_and(|report| visible_count < report.topic_count as usize) {
        let reason = "this user lacks Describe on some topics, or they were just deleted";
        survey.skip(PARTITIONS, reason.to_owned());
    }
}

/// Returns the topics, each with the bits of the operations that the client may do with it.
async fn add_partitions(
    survey: &Survey,
    source: BrokerId,
    facts: &mut Facts,
) -> BTreeMap<String, i32> {
    let mut request = DescribeTopicPartitionsRequest::default();
    let mut topics = BTreeMap::new();
    let found = &mut facts.partitions;
    while let Some(page) = survey.ask(source, PARTITIONS, &request).await {
        let count_before = found.len();
        for topic in page.topics.iter().filter(|topic| survey.is_ok(PARTITIONS, topic.error_code)) {
            let name = topic.name.clone().unwrap_or_default();
            topics.insert(name.clone(), topic.topic_authorized_operations);
            let key = |index| (name.clone(), index);
            found.extend(
                topic
                    .partitions
                    .iter()
                    .map(|described| (key(described.partition_index), partition(described))),
            );
        }
        facts.has_partitions = page.next_cursor.is_none();
        let Some(next) = page.next_cursor.filter(|_| found.len() > count_before) else { break };
        request.cursor = Some(Cursor::new(next.topic_name, next.partition_index));
    }
    topics
}

fn partition(described: &Described) -> Partition {
    let eligible = described.eligible_leader_replicas.iter().chain(&described.last_known_elr);
    Partition {
        leader: (described.leader_id >= 0).then_some(BrokerId(described.leader_id)),
        replicas: ids(&described.replica_nodes),
        isr: ids(&described.isr_nodes),
        eligible: eligible.flatten().copied().map(BrokerId).collect(),
        offline: ids(&described.offline_replicas),
    }
}

async fn moves(
    survey: &Survey,
    source: BrokerId,
) -> Option<BTreeMap<TopicPartition, Vec<BrokerId>>> {
    survey.tries(Operation::Describe, MOVES).then_some(())?;
    let answer = survey.ask(source, MOVES, &ListPartitionReassignmentsRequest::default()).await?;
    let moves = answer.topics.iter().flat_map(|topic| {
        let partitions = topic.partitions.iter();
        partitions.map(|moving| {
            ((topic.name.clone(), moving.partition_index), ids(&moving.adding_replicas))
        })
    });
    survey.is_ok(MOVES, answer.error_code).then(|| moves.collect())
}

async fn quorum(survey: &Survey, source: BrokerId) -> Option<Quorum> {
    survey.tries(Operation::Describe, QUORUM).then_some(())?;
    let request = describe_quorum();
    let connection = survey.connect(source, QUORUM).await?;
    let answer = match connection.call(&request, survey.cluster.request_timeout()).await {
        // If the broker itself still answers, it has waited for a controller.
        Err(ClientError::Timeout { .. }) => {
            connection.close();
            return survey.connect(source, QUORUM).await.map(|_| Quorum::Lost);
        }
        answer => answer.inspect_err(|error| survey.failed(QUORUM, error)).ok()?,
    };
    let topics = survey.is_ok(QUORUM, answer.error_code).then_some(&answer.topics)?;
    let log = topics.first()?.partitions.first()?;
    if log.error_code == ErrorCode::NotLeaderOrFollower.code() {
        return Some(Quorum::Lost);
    }
    let voters = survey.is_ok(QUORUM, log.error_code).then_some(&log.current_voters)?;
    // All times are by the leader's clock, and the leader's own last fetch is the present.
    let now_ms =
        voters.iter().find(|voter| voter.replica_id == log.leader_id)?.last_fetch_timestamp;
    let ages = voters.iter().map(|voter| {
        let has_all = voter.log_end_offset >= log.high_watermark;
        let at = if has_all { voter.last_fetch_timestamp } else { voter.last_caught_up_timestamp };
        (BrokerId(voter.replica_id), (at >= 0).then(|| now_ms.saturating_sub(at)))
    });
    Some(Quorum::Voters(ages.collect()))
}

fn ids(numbers: &[i32]) -> Vec<BrokerId> {
    numbers.iter().copied().map(BrokerId).collect()
}

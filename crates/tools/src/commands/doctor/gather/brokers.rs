//! Finds the brokers, and asks each about itself. Fenced brokers are asked too: they may still run.

use std::collections::BTreeMap;
use std::io::ErrorKind;

use futures::future::{join_all, select_ok};
use millrace_client::admin::configs::ConfigKind;
use millrace_client::{BrokerNode, ClientError};
use millrace_command_support::failure::Failure;
use millrace_model::{BrokerId, ErrorCode, NodeAddress, Operation, SafetySetting};
use millrace_protocol::messages::api_versions_request::ApiVersionsRequest;
use millrace_protocol::messages::api_versions_response::ApiVersionsResponse;
use millrace_protocol::messages::describe_cluster_request::DescribeClusterRequest;
use millrace_protocol::messages::describe_cluster_response::{
    DescribeClusterBroker, DescribeClusterResponse,
};
use millrace_protocol::messages::describe_log_dirs_request::{
    DescribableLogDirTopic, DescribeLogDirsRequest,
};
use millrace_protocol::messages::describe_log_dirs_response::DescribeLogDirsResult;
use millrace_protocol::messages::metadata_request::MetadataRequest;
use millrace_protocol::report::{self, NodeReport};

use super::survey::{BATCH, SETTINGS, Subject, Survey};
use crate::commands::doctor::checks::causes::faults_of;
use crate::commands::doctor::facts::{Broker, Clock, Directory, Facts, keys};

const REPORT: Subject = Subject::of_cluster("clocks, certificates, speed of disks, rebalances");
const DISKS: Subject = Subject::of_cluster("disk space");

/// The first answers of a broker.
struct Visit {
    cluster: DescribeClusterResponse,
    versions: ApiVersionsResponse,
    report: Option<NodeReport>,
    clock: Option<Clock>,
}

type Visits = BTreeMap<BrokerNode, Result<Visit, ClientError>>;

/// Fills in brokers and features. Returns the broker with the newest metadata: the first to answer
/// may be cut off from the others.
pub async fn gather(survey: &Survey, facts: &mut Facts) -> Result<BrokerId, Failure> {
    let mut visits = Visits::new();
    let first = first_answer(survey).await.map_err(explain_silence)?;
    let cluster_id = &first.cluster.cluster_id;
    visit_new(survey, cluster_id, &first.cluster.brokers, &mut visits).await;
    let answered = visits.iter().filter_map(|(node, visit)| Some((node.id, visit.as_ref().ok()?)));
    let Some((source, newest)) = answered.max_by_key(|(_, visit)| visit.freshness()) else {
        let why = visits
            .iter()
            .find_map(|(node, visit)| Some(format!(": {}", silence(node, visit.as_ref().err()?))));
        let problem = "no broker answers at the address in its advertised.listeners";
        return Err(Failure::new(format!(
            "{problem}{}; so clients on this machine can neither write nor read",
            why.unwrap_or_default()
        )));
    };
    let finalized = newest.versions.finalized_features.iter();
    facts.features =
        finalized.map(|feature| (feature.name.clone(), feature.max_version_level)).collect();
    facts.cluster_id.clone_from(&newest.cluster.cluster_id);
    let registered = newest.cluster.brokers.clone();
    visit_new(survey, cluster_id, &registered, &mut visits).await;
    visits.iter().filter(|(_, visit)| visit.is_ok()).for_each(|(node, _)| survey.add(node.clone()));
    for listed in &registered {
        let node = node_of(listed);
        facts.brokers.insert(node.id, broker_of(listed, &visits[&node]));
    }
    let answering = facts.brokers.iter_mut().filter(|(_, broker)| broker.silence.is_none());
    join_all(answering.map(|(id, broker)| add_details(survey, *id, broker))).await;
    Ok(source)
}

/// A broker that has no place for a client closes the connection without a word.
fn explain_silence(error: ClientError) -> Failure {
    let ClientError::Network { error: cause, .. } = &error else { return error.into() };
    if !matches!(cause.kind(), ErrorKind::UnexpectedEof | ErrorKind::ConnectionReset) {
        return error.into();
    }
    Failure::new(format!(
        "{error}; if the broker's log says `refused a client`, the broker has run out of \
         connections: stop the client that leaks them, or use another broker or listener"
    ))
}

async fn first_answer(survey: &Survey) -> Result<Visit, ClientError> {
    let cluster = &survey.cluster;
    match select_ok(cluster.bootstrap().iter().map(|node| Box::pin(visit(survey, node, None))))
        .await
    {
        Ok((first, _)) => Ok(first),
        // The client's usual call finds out whether the listener demands a login.
        Err(lost @ ClientError::Network { .. }) => {
            Err(cluster.describe_cluster(false).await.err().unwrap_or(lost))
        }
        Err(error) => Err(error),
    }
}

async fn visit_new(
    survey: &Survey,
    cluster_id: &str,
    listed: &[DescribeClusterBroker],
    visits: &mut Visits,
) {
    let new = Vec::from_iter(listed.iter().map(node_of).filter(|node| !visits.contains_key(node)));
    let outcomes = join_all(new.iter().map(|node| visit(survey, node, Some(cluster_id)))).await;
    visits.extend(new.into_iter().zip(outcomes));
}

/// With a `cluster_id`, the broker that answers must be `node` of that cluster (KIP-1242).
async fn visit(
    survey: &Survey,
    node: &BrokerNode,
    cluster_id: Option<&str>,
) -> Result<Visit, ClientError> {
    let client = &survey.cluster;
    let connection = client.connect(node).await?;
    let limit = client.request_timeout();
    // This check names the mistake if the address is a controller's.
    connection.version_of::<MetadataRequest>(i16::MAX)?;
    let version = connection.version_of::<DescribeClusterRequest>(i16::MAX);
    let question = survey.tries(Operation::Describe, REPORT).then(report::question);
    let request = DescribeClusterRequest {
        include_fenced_brokers: version.is_ok_and(|version| version >= 2),
        unknown_tagged_fields: question.unwrap_or_default(),
        ..Default::default()
    };
    let asked_ms = client.host().clock.wall().get();
    let cluster = connection.call(&request, limit).await?;
    let uncertainty_ms = (client.host().clock.wall().get() - asked_ms) / 2;
    ClientError::check(cluster.error_code, cluster.error_message.clone())?;
    let report: Option<NodeReport> = report::read(&cluster.unknown_tagged_fields);
    let ahead =
        report.as_ref().map(|report| report.wall_ms.saturating_sub(asked_ms + uncertainty_ms));
    let clock = ahead.map(|ahead_ms| Clock { ahead_ms, uncertainty_ms });
    let can_compare = connection.version_of::<ApiVersionsRequest>(i16::MAX)? >= 5;
    let cluster_id = cluster_id.filter(|_| can_compare);
    let request = ApiVersionsRequest {
        cluster_id: cluster_id.map(str::to_owned),
        node_id: cluster_id.map_or(-1, |_| node.id.get()),
        unknown_tagged_fields: report::question(),
        client_software_name: "millrace".to_owned(),
        client_software_version: env!("CARGO_PKG_VERSION").to_owned(),
    };
    let versions = connection.call(&request, limit).await?;
    ClientError::check(versions.error_code, None)?;
    Ok(Visit { cluster, versions, report, clock })
}

fn is_misdirected(error: &ClientError) -> bool {
    error.code() == Some(ErrorCode::RebootstrapRequired)
}

/// Why a broker gave no answer.
fn silence(node: &BrokerNode, error: &ClientError) -> String {
    if is_misdirected(error) {
        format!("another broker answers at {}", address_of(node))
    } else {
        error.to_string()
    }
}

fn address_of(node: &BrokerNode) -> NodeAddress {
    NodeAddress { host: node.host.clone(), port: node.port }
}

impl Visit {
    /// Orders brokers by how new their metadata is. A broker with a controller ranks higher; then
    /// the epoch of the features decides, which is the offset of the broker's metadata.
    fn freshness(&self) -> (bool, i64) {
        let has_controller = self.report.as_ref().is_none_or(|report| !report.lacks_controller);
        (has_controller, self.versions.finalized_features_epoch)
    }
}

fn node_of(listed: &DescribeClusterBroker) -> BrokerNode {
    let id = BrokerId(listed.broker_id);
    let port = u16::try_from(listed.port).unwrap_or(0);
    BrokerNode { id, host: listed.host.clone(), port, rack: listed.rack.clone() }
}

fn broker_of(listed: &DescribeClusterBroker, visit: &Result<Visit, ClientError>) -> Broker {
    let node = node_of(listed);
    let broker = Broker {
        address: Some(address_of(&node)),
        is_misdirected: visit.as_ref().is_err_and(is_misdirected),
        rack: listed.rack.clone(),
        is_fenced: listed.is_fenced,
        ..Broker::default()
    };
    let Visit { cluster, versions, report, clock } = match visit {
        Ok(visit) => visit,
        Err(error) => return Broker { silence: Some(silence(&node, error)), ..broker },
    };
    let states = report.iter().flat_map(|report| report.directories.clone());
    let directories =
        states.map(|state| (state.path.clone(), Directory { state, ..Directory::default() }));
    let features = versions
        .supported_features
        .iter()
        .map(|feature| (feature.name.clone(), feature.max_version));
    let directories = directories.collect();
    let features = features.collect();
    let fencings = report::read_fencings(&cluster.unknown_tagged_fields).unwrap_or_default();
    let tier = report::read_tier(&cluster.unknown_tagged_fields);
    Broker {
        report: report.clone(),
        fencings,
        tier,
        keys: report::read_keys(&cluster.unknown_tagged_fields),
        set_aside: report::read_set_aside(&cluster.unknown_tagged_fields),
        losses: report::read_losses(&cluster.unknown_tagged_fields),
        erasures: report::read_erasures(&cluster.unknown_tagged_fields),
        slowness: report::read_slowness(&cluster.unknown_tagged_fields),
        hangs: report::read_hangs(&cluster.unknown_tagged_fields),
        budgets: report::read_budgets(&cluster.unknown_tagged_fields),
        clock: *clock,
        directories,
        features,
        ..broker
    }
}

async fn add_details(survey: &Survey, id: BrokerId, broker: &mut Broker) {
    if survey.tries(Operation::DescribeConfigs, SETTINGS) {
        let factors = [keys::DEFAULT_FACTOR, keys::OFFSETS_FACTOR, keys::TRANSACTIONS_FACTOR];
        let keys = [
            &keys::THROTTLED_RATES[..],
            &keys::INTER_BROKER,
            &SafetySetting::ALL.map(SafetySetting::name),
            &factors,
            &keys::GATEWAY_LISTENERS,
            &[keys::MQTT_ROUTES, keys::AUTO_CREATE, keys::AUTHORIZER, keys::BROKER_BATCH_BYTES],
            &[keys::ADVERTISED, keys::VERIFICATION, keys::DEAD_LETTER_PREFIX],
        ]
        .concat();
        let settings = survey.settings(id, ConfigKind::Broker, &[id.to_string()], &keys).await;
        broker.settings = settings.into_values().next().unwrap_or_default();
    }
    if !survey.tries(Operation::Describe, DISKS) {
        return;
    }
    let request = DescribeLogDirsRequest { topics: Some(Vec::new()), ..Default::default() };
    let answer = survey.ask(id, DISKS, &request).await.unwrap_or_default();
    if answer.error_code == ErrorCode::ClusterAuthorizationFailed.code() {
        survey.denied(REPORT);
    } else if broker.report.is_none() {
        survey.skip(REPORT, format!("the version of broker {id} does not report them"));
    }
    if survey.is_ok(DISKS, answer.error_code) {
        for described in answer.results {
            add_usage(broker.directories.entry(described.log_dir.clone()).or_default(), &described);
        }
    }
}

/// Adds the sizes of replicas on the brokers that show a fault. They tell which partitions a disk
/// holds, and what fills it.
pub async fn add_sizes(survey: &Survey, facts: &mut Facts) {
    let is_faulty = |(id, broker): &(&BrokerId, &Broker)| {
        let is_described = broker.directories.values().any(|directory| directory.total_bytes != 0);
        is_described && !faults_of(facts, **id).is_empty()
    };
    for id in Vec::from_iter(facts.brokers.iter().filter(is_faulty).map(|(id, _)| *id)) {
        let held =
            facts.partitions.iter().filter(|(_, partition)| partition.replicas.contains(&id));
        for batch in Vec::from_iter(held.map(|(name, _)| name)).chunks(BATCH) {
            let topics = batch.chunk_by(|one, other| one.0 == other.0).map(|of_topic| {
                let indexes = of_topic.iter().map(|(_, index)| *index).collect();
                DescribableLogDirTopic::new(of_topic[0].0.clone(), indexes)
            });
            let request =
                DescribeLogDirsRequest { topics: Some(topics.collect()), ..Default::default() };
            let Some(answer) = survey.ask(id, DISKS, &request).await else { break };
            let directories = &mut facts.brokers.entry(id).or_default().directories;
            for described in answer.results {
                add_usage(directories.entry(described.log_dir.clone()).or_default(), &described);
            }
        }
    }
}

fn add_usage(directory: &mut Directory, described: &DescribeLogDirsResult) {
    if let Err(error) = ClientError::check(described.error_code, None) {
        directory.state.failure.get_or_insert_with(|| error.to_string());
    }
    directory.total_bytes = described.total_bytes;
    directory.free_bytes = described.usable_bytes;
    directory.is_cordoned = described.is_cordoned;
    for topic in &described.topics {
        let logs = topic.partitions.iter();
        let sizes = logs.map(|log| ((topic.name.clone(), log.partition_index), log.partition_size));
        directory.replica_bytes.extend(sizes);
    }
}

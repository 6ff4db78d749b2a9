//! CreateTopics (key 19), versions 2 to 7; the active controller answers.
//!
//! - 4: -1 for the default number of partitions and replicas (KIP-464); 5: flexible, the settings
//!   of what was created (KIP-525); 6: quotas (KIP-599); 7: topic ids (KIP-516).
//!
//! A name that occurs twice in a request is refused, the others are not; where two names differ
//! only in dots and underscores the second is refused, which Kafka overlooks within one request.
//! The defaults and the settings that a topic inherits are those of the controller, as in Kafka. Only a higher
//! `default.replication.factor` of the brokers wins over the controller's.
//! Topic policies are built in, in place of `create.topic.policy.class.name`.

use std::collections::BTreeMap;
use std::sync::Arc;

use millrace_config::rules::TableRules;
use millrace_config::topic::overrides;
use millrace_config::{Settings, broker, describe};
use millrace_metadata::decide::{CreatedTopic, NewTopic, TopicDefaults, create_topics};
use millrace_metadata::{Broker, Image, Refusal, internal_topics};
use millrace_model::{ErrorCode, Operation, ResourceKind};
use millrace_protocol::messages::create_topics_request::{CreatableTopic, CreateTopicsRequest};
use millrace_protocol::messages::create_topics_response::{
    CreatableTopicConfigs, CreatableTopicResult, CreateTopicsResponse,
};
use millrace_protocol::temporary;

use super::{Context, broker_ids, duplicates};
use crate::api::common::{exemptions, mutations};
use millrace_data_path::api::common::internal::CLUSTER_METADATA;

/// The versions that are served.
pub const VERSIONS: (i16, i16) = (2, 7);

/// Creates topics, or only validates the request.
pub async fn handle(
    context: &Context,
    request: &CreateTopicsRequest,
) -> Result<CreateTopicsResponse, Refusal> {
    let (mut wanted, mut refused) = split_invalid(&request.topics);
    let names = Vec::from_iter(wanted.iter().map(|topic| topic.name.as_str()));
    let grants =
        context.authorize_cluster_or_topics(Operation::Create, Operation::Create, &names).await;
    let is_temporary = temporary::is_marked(&request.unknown_tagged_fields);
    let exemptions = exemptions::of(context, &names, is_temporary).await;
    let describable = context.filter(Operation::DescribeConfigs, ResourceKind::Topic, names).await;
    let denied = Refusal::new(ErrorCode::TopicAuthorizationFailed, "Authorization failed.");
    for topic in wanted.extract_if(.., |topic| !grants.allows(&topic.name)) {
        refused.push(refusal(&topic.name, denied.clone()));
    }
    let config = context.node.config();
    let brokers_factor = factor_of_brokers(&context.node.image());
    let defaults = TopicDefaults {
        partitions: config.num_partitions,
        replication_factor: config.default_replication_factor.max(brokers_factor),
    };
    let settings = config.settings.clone();
    let random = context.node.host.random.clone();
    let validate_only = request.validate_only;
    let create = move |image: &_, topics: &[NewTopic]| {
        let rules = TableRules { settings: &config.settings, image, exemptions };
        create_topics(image, &rules, topics, defaults, validate_only, &mut || random.u64())
    };
    let cost = |_: &_, _: &_, created: &CreatedTopic| created.partitions;
    let timeout_ms = request.timeout_ms;
    let refuses = context.api_version >= 6;
    let (results, throttle_time_ms) =
        mutations::decide(context, timeout_ms, refuses, wanted.clone(), create, cost).await?;
    let mut described = BTreeMap::new();
    let decided = wanted.iter().zip(results).map(|(topic, result)| {
        if !validate_only && let Ok(created) = &result {
            audit(context, &topic.name, created);
        }
        match result {
            Ok(created) if describable.allows(&topic.name) => {
                // Topics with equal overrides have equal settings, unless one of them is internal.
                let overrides = (&topic.configs, internal_topics::is_internal(&topic.name));
                let configs =
                    described.entry(overrides).or_insert_with(|| configs(&settings, topic));
                respond(topic, created, Vec::clone(configs))
            }
            Ok(created) => respond_without_settings(topic, &created),
            Err(why) => refusal(&topic.name, why),
        }
    });
    let topics = decided.chain(refused).collect();
    Ok(CreateTopicsResponse { throttle_time_ms, topics, ..Default::default() })
}

/// The highest `default.replication.factor` that two brokers ask for, as far as the cluster has brokers for it.
///
/// The file of a separate controller often lacks the setting. With one replica, the brokers' `min.insync.replicas`
/// would have no effect.
fn factor_of_brokers(image: &Image) -> i16 {
    let factor = |broker: &Arc<Broker>| {
        broker.file_defaults.get(broker::DEFAULT_REPLICATION_FACTOR.name)?.parse().ok()
    };
    let mut factors: Vec<i16> = image.brokers().filter_map(factor).collect();
    factors.sort_unstable();
    let usable = image.brokers().filter(|broker| !image.is_cordoned(broker.id)).count();
    let second_highest = factors.into_iter().nth_back(1).unwrap_or(1);
    second_highest.min(i16::try_from(usable).unwrap_or(i16::MAX))
}

/// The response to a request that failed as a whole.
pub fn refuse(request: &CreateTopicsRequest, why: Refusal) -> CreateTopicsResponse {
    let topics = request.topics.iter().map(|topic| refusal(&topic.name, why.clone()));
    CreateTopicsResponse { topics: topics.collect(), ..Default::default() }
}

fn refusal(name: &str, why: Refusal) -> CreatableTopicResult {
    let error_code = why.code.code();
    let error_message = why.message;
    CreatableTopicResult { name: name.to_owned(), error_code, error_message, ..Default::default() }
}

/// The topics to create, and the errors for duplicate and reserved names (Kafka method
/// `ControllerApis.createTopics`).
fn split_invalid(asked: &[CreatableTopic]) -> (Vec<NewTopic>, Vec<CreatableTopicResult>) {
    let twice = duplicates(asked.iter().map(|topic| topic.name.as_str()));
    let invalid =
        |name: &str, why: &str| refusal(name, Refusal::new(ErrorCode::InvalidRequest, why));
    let mut refused =
        Vec::from_iter(twice.iter().map(|name| invalid(name, "Duplicate topic name.")));
    let mut topics = Vec::with_capacity(asked.len());
    for topic in asked.iter().filter(|topic| !twice.contains(topic.name.as_str())) {
        if topic.name == CLUSTER_METADATA {
            let why = format!("Creation of internal topic {CLUSTER_METADATA} is prohibited.");
            refused.push(invalid(&topic.name, &why));
        } else {
            topics.push(wanted(topic));
        }
    }
    (topics, refused)
}

fn wanted(topic: &CreatableTopic) -> NewTopic {
    let assignments = topic.assignments.iter();
    let configs = topic.configs.iter();
    NewTopic {
        name: topic.name.clone(),
        partitions: topic.num_partitions,
        replication_factor: topic.replication_factor,
        assignments: assignments.map(|a| (a.partition_index, broker_ids(&a.broker_ids))).collect(),
        configs: configs.map(|config| (config.name.clone(), config.value.clone())).collect(),
    }
}

fn audit(context: &Context, name: &str, created: &CreatedTopic) {
    let partitions = created.partitions;
    let replicas = created.replication_factor;
    let change = format_args!("created the topic: partitions {partitions}, replicas {replicas}");
    context.audit_change(Operation::Create, ResourceKind::Topic, name, change);
}

fn respond_without_settings(topic: &NewTopic, created: &CreatedTopic) -> CreatableTopicResult {
    CreatableTopicResult {
        name: topic.name.clone(),
        topic_id: created.id.0,
        error_message: None,
        topic_config_error_code: ErrorCode::TopicAuthorizationFailed.code(),
        ..Default::default()
    }
}

fn configs(settings: &Settings, topic: &NewTopic) -> Vec<CreatableTopicConfigs> {
    let own = topic.configs.iter().filter_map(|(name, value)| Some((name.clone(), value.clone()?)));
    let own = own.collect();
    let configs = describe::topic(settings, &overrides(settings, &topic.name, &own)).into_iter();
    let configs = configs.map(|described| CreatableTopicConfigs {
        name: described.name,
        value: described.value.filter(|_| !described.sensitive),
        read_only: described.read_only,
        config_source: described.source as i8,
        is_sensitive: described.sensitive,
        ..Default::default()
    });
    configs.collect()
}

fn respond(
    topic: &NewTopic,
    created: CreatedTopic,
    configs: Vec<CreatableTopicConfigs>,
) -> CreatableTopicResult {
    CreatableTopicResult {
        name: topic.name.clone(),
        topic_id: created.id.0,
        error_message: None,
        num_partitions: created.partitions,
        replication_factor: created.replication_factor,
        configs: Some(configs),
        ..Default::default()
    }
}

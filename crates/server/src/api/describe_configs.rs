//! DescribeConfigs (key 32), versions 1 to 4.
//!
//! - 1: synonyms (KIP-226); 3: types and documentation (KIP-569); 4: flexible.
//!
//! Any node describes topics, groups and client metrics subscriptions, from its image and its own
//! settings. Only a broker itself has its settings and describes them. The broker without a name
//! stands for the settings of all brokers. Each node describes its own log levels (KIP-412).
//!
//! Our commands ask for a report. A topic whose settings equal those of an earlier one then only points
//! to that result.

use std::collections::BTreeMap;

use millrace_config::describe::{self, Described};
use millrace_config::{Settings, topic};
use millrace_metadata::{Image, Refusal, Resource, ResourceKind};
use millrace_model::{ErrorCode, Operation, TopicName};
use millrace_protocol::messages::describe_configs_request::{
    DescribeConfigsRequest, DescribeConfigsResource,
};
use millrace_protocol::messages::describe_configs_response::{
    DescribeConfigsResourceResult, DescribeConfigsResponse, DescribeConfigsResult,
    DescribeConfigsSynonym,
};
use millrace_protocol::report::{self, SameSettingsReport};

use super::Context;
use crate::api::common::alterations::{authorize, refuse};
use crate::api::common::loggers::{self, BROKER_LOGGER};
use millrace_data_path::api::common::internal::is_internal;

/// The versions that are served.
pub const VERSIONS: (i16, i16) = (1, 4);

/// Describes every resource that is asked for.
pub async fn handle(context: &Context, request: DescribeConfigsRequest) -> DescribeConfigsResponse {
    let keys = request
        .resources
        .iter()
        .map(|resource| (resource.resource_type, resource.resource_name.as_str()));
    let granted = authorize(context, Operation::DescribeConfigs, keys.collect()).await;
    let image = context.node.image();
    let id = context.node.id;
    // The image may be newer than the settings that this node has applied.
    let settings = context.node.config().settings.at_image(&image, Some(id));
    let may_point = report::is_asked(&request.unknown_tagged_fields);
    // Most topics have the same settings as an earlier one in the request.
    let mut firsts: BTreeMap<Likeness<'_>, usize> = BTreeMap::new();
    let mut results: Vec<DescribeConfigsResult> = Vec::with_capacity(request.resources.len());
    let mut room = context.max_answer_bytes();
    for (resource, granted) in request.resources.iter().zip(granted) {
        room = room.saturating_sub(results.last().map_or(0, memory_of));
        let granted = granted.and_then(|()| check_room(room));
        let mut result = DescribeConfigsResult {
            resource_type: resource.resource_type,
            resource_name: resource.resource_name.clone(),
            ..Default::default()
        };
        let likeness = granted.is_ok().then(|| likeness(&image, resource)).flatten();
        if let Some(&first) = likeness.as_ref().and_then(|likeness| firsts.get(likeness)) {
            if may_point {
                let same = SameSettingsReport { result: first as u32 };
                result.unknown_tagged_fields = report::answer(&same);
            } else {
                result.configs.clone_from(&results[first].configs);
            }
            results.push(result);
            continue;
        }
        let described = granted.and_then(|()| {
            if resource.resource_type == BROKER_LOGGER {
                return loggers::describe(id, &resource.resource_name);
            }
            let all = describe_resource(&image, &settings, id.get(), resource)?;
            Ok(all.into_iter().map(|entry| respond(entry, &request)).collect())
        });
        match described {
            Ok(mut entries) => {
                entries.retain(|entry| is_wanted(resource, entry));
                entries.extend(restore_time(&image, resource));
                result.configs = entries;
                firsts.extend(likeness.map(|likeness| (likeness, results.len())));
            }
            Err(why) => {
                result.error_code = why.code.code();
                result.error_message = why.message;
            }
        }
        results.push(result);
    }
    DescribeConfigsResponse { results, ..Default::default() }
}

fn check_room(room: usize) -> Result<(), Refusal> {
    let why =
        "The response is too large for this broker's memory; ask for fewer resources at once.";
    if room > 0 { Ok(()) } else { Err(Refusal::new(ErrorCode::InvalidRequest, why)) }
}

/// About how many bytes the settings of a result take.
fn memory_of(result: &DescribeConfigsResult) -> usize {
    let text = |text: &Option<String>| text.as_ref().map_or(0, String::len);
    let of_entry = |entry: &DescribeConfigsResourceResult| {
        let own =
            entry.name.len() + text(&entry.value) + size_of::<DescribeConfigsResourceResult>();
        own * (1 + entry.synonyms.len()) + text(&entry.documentation)
    };
    result.configs.iter().map(of_entry).sum()
}

/// All that the answer for a topic depends on within one request: its own settings, and the keys
/// that are asked for.
type Likeness<'a> = (Option<&'a BTreeMap<String, String>>, Option<&'a [String]>);

/// `None` unless the resource is a topic that exists and is not internal.
fn likeness<'a>(image: &'a Image, resource: &'a DescribeConfigsResource) -> Option<Likeness<'a>> {
    let name = &resource.resource_name;
    let kind = ResourceKind::Topic;
    if resource.resource_type != kind.code() || is_internal(name) {
        return None;
    }
    image.topic_named(name)?;
    let own = image.configs_of(&Resource { kind, name: name.clone() });
    Some((own.map(|own| &**own), resource.configuration_keys.as_deref()))
}

fn is_wanted(resource: &DescribeConfigsResource, entry: &DescribeConfigsResourceResult) -> bool {
    let keys = resource.configuration_keys.as_deref().unwrap_or_default();
    keys.is_empty() || keys.contains(&entry.name)
}

fn describe_resource(
    image: &Image,
    settings: &Settings,
    own_id: i32,
    resource: &DescribeConfigsResource,
) -> Result<Vec<Described>, Refusal> {
    let name = resource.resource_name.as_str();
    let Some(kind) = ResourceKind::from_code(resource.resource_type) else {
        return refuse(format!("Unexpected resource type UNKNOWN for resource {name}"));
    };
    let overrides = image.configs_of(&Resource { kind, name: name.to_owned() });
    let overrides = overrides.cloned().unwrap_or_default();
    match kind {
        ResourceKind::Topic => match (TopicName::new(name), image.topic_named(name)) {
            (Err(why), _) => Err(Refusal::new(ErrorCode::InvalidTopicException, why.to_string())),
            (_, None) => Err(Refusal::new(ErrorCode::UnknownTopicOrPartition, "")),
            _ => Ok(describe::topic(settings, &topic::overrides(settings, name, &overrides))),
        },
        ResourceKind::Broker if name.is_empty() => Ok(describe::all_brokers(&overrides)),
        ResourceKind::Broker => match name.parse::<i32>() {
            Ok(id) if id == own_id => Ok(describe::broker(settings)),
            Ok(_) => refuse(format!(
                "Unexpected broker id, expected {own_id} or empty string, but received {name}"
            )),
            Err(_) => refuse(format!("Broker id must be an integer, but it is: {name}")),
        },
        ResourceKind::ClientMetrics if name.is_empty() => {
            refuse("Client metrics subscription name must not be empty")
        }
        ResourceKind::ClientMetrics => Ok(describe::client_metrics(&overrides)),
        ResourceKind::Group if name.is_empty() => refuse("Group name must not be empty"),
        ResourceKind::Group => Ok(describe::group(settings, &overrides)),
    }
}

/// A topic's restore time, for a client that asks for it by its name, as a mirror does.
fn restore_time(
    image: &Image,
    resource: &DescribeConfigsResource,
) -> Option<DescribeConfigsResourceResult> {
    /// The `ConfigSource` of a topic's own setting.
    const OF_TOPIC: i8 = 1;
    let mut keys = resource.configuration_keys.iter().flatten();
    let name = keys.find(|key| *key == topic::MILLRACE_RESTORE_TIME_MS.name)?;
    let (own, _) = likeness(image, resource)?;
    Some(DescribeConfigsResourceResult {
        name: name.clone(),
        value: Some(own?.get(name)?.clone()),
        config_source: OF_TOPIC,
        ..Default::default()
    })
}

fn respond(entry: Described, request: &DescribeConfigsRequest) -> DescribeConfigsResourceResult {
    let synonyms = entry.synonyms.into_iter();
    let synonyms = synonyms.map(|s| DescribeConfigsSynonym::new(s.name, s.value, s.source as i8));
    DescribeConfigsResourceResult {
        name: entry.name,
        value: entry.value,
        read_only: entry.read_only,
        config_source: entry.source as i8,
        is_sensitive: entry.sensitive,
        synonyms: if request.include_synonyms { synonyms.collect() } else { Vec::new() },
        config_type: entry.kind,
        documentation: request.include_documentation.then(|| entry.documentation.to_owned()),
        ..Default::default()
    }
}

//! ListConfigResources (key 74), versions 0 and 1 (KIP-714, KIP-1142).
//!
//! - 0: client metrics subscriptions; 1: topics, brokers, their loggers and groups too.

use millrace_metadata::{Image, Refusal, ResourceKind};
use millrace_model::ErrorCode;
use millrace_protocol::messages::list_config_resources_request::ListConfigResourcesRequest;
use millrace_protocol::messages::list_config_resources_response::{
    ConfigResource, ListConfigResourcesResponse,
};

use super::Context;
use crate::api::common::loggers::BROKER_LOGGER;

/// The versions that are served.
pub const VERSIONS: (i16, i16) = (0, 1);

/// All kinds, in the order in which Kafka lists them.
const KINDS: [i8; 5] = [
    ResourceKind::Group.code(),
    ResourceKind::ClientMetrics.code(),
    BROKER_LOGGER,
    ResourceKind::Broker.code(),
    ResourceKind::Topic.code(),
];

/// Lists the resources that have, or may have, settings.
pub async fn handle(
    context: &Context,
    request: ListConfigResourcesRequest,
) -> ListConfigResourcesResponse {
    let Some(kinds) = kinds(context.api_version, &request.resource_types) else {
        let error_code = ErrorCode::UnsupportedVersion.code();
        return ListConfigResourcesResponse { error_code, ..Default::default() };
    };
    let image = context.node.image();
    let resources = kinds.into_iter().flat_map(|code| {
        // Loggers have the names of their brokers.
        let kind = ResourceKind::from_code(code).unwrap_or(ResourceKind::Broker);
        let names = names(&image, kind, context.listener()).into_iter();
        names.map(move |name| ConfigResource::new(name, code))
    });
    ListConfigResourcesResponse { config_resources: resources.collect(), ..Default::default() }
}

/// The response to a request that failed as a whole.
pub fn refuse(_request: &ListConfigResourcesRequest, why: Refusal) -> ListConfigResourcesResponse {
    ListConfigResourcesResponse { error_code: why.code.code(), ..Default::default() }
}

/// The requested kinds, or all for an empty list. `None` if a kind is unknown.
fn kinds(api_version: i16, asked: &[i8]) -> Option<Vec<i8>> {
    if api_version == 0 {
        return Some(vec![ResourceKind::ClientMetrics.code()]);
    }
    let is_known = |code: &i8| KINDS.contains(code);
    let wanted = KINDS.into_iter().filter(|kind| asked.is_empty() || asked.contains(kind));
    asked.iter().all(is_known).then(|| wanted.collect())
}

fn names(image: &Image, kind: ResourceKind, listener: &str) -> Vec<String> {
    match kind {
        ResourceKind::Topic => image.topics().map(|topic| topic.name.as_str().to_owned()).collect(),
        ResourceKind::Broker => image
            .brokers()
            .filter(|broker| !broker.fenced && broker.listener(listener).is_some())
            .map(|broker| broker.id.to_string())
            .collect(),
        ResourceKind::Group | ResourceKind::ClientMetrics => image
            .configs()
            .filter(|(resource, set)| resource.kind == kind && !set.is_empty())
            .map(|(resource, _)| resource.name.clone())
            .collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn kinds_are_those_asked_for() {
        assert_eq!(kinds(0, &[]), Some(vec![16]));
        assert_eq!(kinds(1, &[]), Some(KINDS.to_vec()));
        assert_eq!(kinds(1, &[2, 8]), Some(vec![8, 2]));
        assert_eq!(kinds(1, &[2, 3]), None);
    }
}

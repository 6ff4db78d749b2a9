//! ApiVersions (key 18), versions 0 to 5.
//!
//! - 1: throttle time; 3: flexible, the client's software name and version, features (KIP-511,
//!   KIP-584); 4: features whose lowest version is 0 are listed too (KIP-1022);
//! - 5: the cluster and node that the client means to reach (KIP-1242).
//!
//! A version above 5 is answered in the shape of version 0 with UNSUPPORTED_VERSION and the one
//! entry that lets the client retry. In every version the response has the old header, since the
//! client does not know yet which versions the broker supports.
//!
//! What is served is advertised; the APIs of client metrics only while there is a subscription.
//! Extension APIs are not in the list. A client that asks for a report gets them in a tagged field.
//! Only such a client sees the feature `millrace.records.version`.

use millrace_metadata::FeatureRange;
use millrace_metadata::feature_names::RECORDS;
use millrace_model::ErrorCode;
use millrace_protocol::TaggedFields;
use millrace_protocol::api::ApiKey;
use millrace_protocol::messages::api_versions_request::ApiVersionsRequest;
use millrace_protocol::messages::api_versions_response::{
    ApiVersion, ApiVersionsResponse, FinalizedFeatureKey, SupportedFeatureKey,
};
use millrace_protocol::report::{self, ExtensionApi};

use super::{Context, ListenerKind};

/// The versions that are served.
pub const VERSIONS: (i16, i16) = (0, 5);

/// Lists the APIs of this listener and the cluster's finalized features.
pub async fn handle(context: &Context, request: ApiVersionsRequest) -> ApiVersionsResponse {
    if context.api_version >= 3 && !is_valid(&request) {
        return refusal(ErrorCode::InvalidRequest, Vec::new());
    }
    if is_misrouted(context, &request) {
        return refusal(ErrorCode::RebootstrapRequired, Vec::new());
    }
    context.caller.set_software(&request.client_software_name, &request.client_software_version);
    let image = context.node.image();
    if !context.caller.accept_route_proof(&image, &request.unknown_tagged_fields) {
        return refusal(ErrorCode::InvalidRequest, Vec::new());
    }
    let apis = context.served_apis();
    let apis = apis.filter(|api| !api.key.is_extension());
    let apis = apis.filter(|api| context.node.client_metrics.advertises(api.key, &image));
    let is_own = report::is_asked(&request.unknown_tagged_fields);
    let records = is_own.then(|| (RECORDS, image.feature(RECORDS)));
    let finalized = image.features().chain(records).filter(|(_, level)| *level > 0);
    let finalized = finalized.map(|(name, level)| FinalizedFeatureKey {
        name: name.to_owned(),
        max_version_level: level,
        min_version_level: level,
        ..Default::default()
    });
    ApiVersionsResponse {
        api_keys: apis.map(|api| advertised(api.key, api.versions)).collect(),
        supported_features: supported(context.api_version, is_own),
        finalized_features_epoch: i64::try_from(image.version().get()).unwrap_or(i64::MAX),
        finalized_features: finalized.collect(),
        unknown_tagged_fields: extensions(context, &request),
        ..Default::default()
    }
}

/// The tagged field that announces the extension APIs of this listener, if the client asks for it.
fn extensions(context: &Context, request: &ApiVersionsRequest) -> TaggedFields {
    if !report::is_asked(&request.unknown_tagged_fields) {
        return TaggedFields::default();
    }
    let apis = context.served_apis().filter(|api| api.key.is_extension());
    let apis = apis.map(|api| ExtensionApi {
        api_key: api.key.code(),
        min_version: api.versions.0,
        max_version: api.versions.1,
    });
    report::answer(&apis.collect::<Vec<_>>())
}

/// The answer to a version that is not served; it has version 0.
pub fn unsupported() -> ApiVersionsResponse {
    refusal(ErrorCode::UnsupportedVersion, vec![advertised(ApiKey::ApiVersions, VERSIONS)])
}

fn refusal(error: ErrorCode, api_keys: Vec<ApiVersion>) -> ApiVersionsResponse {
    ApiVersionsResponse { error_code: error.code(), api_keys, ..Default::default() }
}

fn advertised(key: ApiKey, versions: (i16, i16)) -> ApiVersion {
    let (lowest_served, max_version) = versions;
    let min_version = key.advertised_versions().map_or(lowest_served, |versions| versions.0);
    ApiVersion { api_key: key.code(), min_version, max_version, ..Default::default() }
}

/// The features that this node supports. Before version 4 clients cannot read a lowest version of
/// 0, so those features are left out.
pub fn supported(version: i16, with_records: bool) -> Vec<SupportedFeatureKey> {
    let listed = FeatureRange::supported().into_iter();
    let listed = listed.filter(|range| version >= 4 || range.min > 0);
    let listed = listed.filter(|range| with_records || range.name != RECORDS);
    let key = |FeatureRange { name, min, max }| SupportedFeatureKey {
        name,
        min_version: min,
        max_version: max,
        ..Default::default()
    };
    listed.map(key).collect()
}

/// Whether the client means another broker, which had this address before. As in Kafka, a controller
/// does not compare.
fn is_misrouted(context: &Context, request: &ApiVersionsRequest) -> bool {
    let node = &context.node;
    let is_other = |cluster: &str| cluster != &*node.cluster_id || request.node_id != node.id.get();
    context.caller.listener_kind == ListenerKind::Broker
        && request.cluster_id.as_deref().is_some_and(is_other)
}

/// Whether the request keeps Kafka's rules (class `ApiVersionsRequest`): the client's software has
/// a plain name and version, and cluster and node are named together or not at all.
fn is_valid(request: &ApiVersionsRequest) -> bool {
    let valid = |text: &str| {
        let ends = |c: Option<char>| c.is_some_and(|c| c.is_ascii_alphanumeric());
        ends(text.chars().next())
            && ends(text.chars().last())
            && text.chars().all(|c| c.is_ascii_alphanumeric() || matches!(c, '-' | '.'))
    };
    valid(&request.client_software_name)
        && valid(&request.client_software_version)
        && request.cluster_id.is_none() == (request.node_id == -1)
}

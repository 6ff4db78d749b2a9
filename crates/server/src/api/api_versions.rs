//! ApiVersions (key 18), versions 0 to 4.
//!
//! - 1: throttle time; 3: flexible, the client's software name and version, features (KIP-511,
//!   KIP-584); 4: features whose lowest version is 0 are listed too (KIP-1022).
//!
//! A version above 4 is answered in the shape of version 0 with UNSUPPORTED_VERSION and the one
//! entry that lets the client retry. Exactly what is served is advertised. In every version the
//! response has the old header, since the client does not know yet which versions the broker
//! supports.

use millrace_metadata::SUPPORTED_FEATURES;
use millrace_model::ErrorCode;
use millrace_protocol::api::ApiKey;
use millrace_protocol::messages::api_versions_request::ApiVersionsRequest;
use millrace_protocol::messages::api_versions_response::{
    ApiVersion, ApiVersionsResponse, FinalizedFeatureKey, SupportedFeatureKey,
};

use super::{Context, apis_served_on};

/// The versions that are served.
pub const VERSIONS: (i16, i16) = (0, 4);

/// Lists the APIs of this listener and the cluster's finalized features.
pub async fn handle(context: &Context, request: ApiVersionsRequest) -> ApiVersionsResponse {
    if context.api_version >= 3 && !is_valid(&request) {
        return refusal(ErrorCode::InvalidRequest, Vec::new());
    }
    let apis = apis_served_on(context.caller.listener_kind);
    let image = context.node.image();
    let finalized = image.features().filter(|(_, level)| *level > 0);
    let finalized = finalized.map(|(name, level)| FinalizedFeatureKey {
        name: name.to_owned(),
        max_version_level: level,
        min_version_level: level,
        ..Default::default()
    });
    ApiVersionsResponse {
        api_keys: apis.map(|api| advertised(api.key, api.versions)).collect(),
        supported_features: supported(context.api_version),
        finalized_features_epoch: i64::try_from(image.version().get()).unwrap_or(i64::MAX),
        finalized_features: finalized.collect(),
        ..Default::default()
    }
}

/// The answer to a version that is not served; it has version 0.
pub fn unsupported() -> ApiVersionsResponse {
    refusal(ErrorCode::UnsupportedVersion, vec![advertised(ApiKey::ApiVersions, VERSIONS)])
}

fn refusal(error: ErrorCode, api_keys: Vec<ApiVersion>) -> ApiVersionsResponse {
    ApiVersionsResponse { error_code: error.code(), api_keys, ..Default::default() }
}

fn advertised(key: ApiKey, (lowest_served, max_version): (i16, i16)) -> ApiVersion {
    let min_version = key.advertised_versions().map_or(lowest_served, |versions| versions.0);
    ApiVersion { api_key: key.code(), min_version, max_version, ..Default::default() }
}

/// Before version 4 clients cannot read a lowest version of 0, so those features are left out.
fn supported(version: i16) -> Vec<SupportedFeatureKey> {
    let listed = SUPPORTED_FEATURES.iter().filter(|(_, min, _)| version >= 4 || *min > 0);
    let key = |(name, min, max): &(&str, i16, i16)| SupportedFeatureKey {
        name: (*name).to_owned(),
        min_version: *min,
        max_version: *max,
        ..Default::default()
    };
    listed.map(key).collect()
}

/// Kafka's rule for the client's software name and version (class `ApiVersionsRequest`).
fn is_valid(request: &ApiVersionsRequest) -> bool {
    let valid = |text: &str| {
        let ends = |c: Option<char>| c.is_some_and(|c| c.is_ascii_alphanumeric());
        ends(text.chars().next())
            && ends(text.chars().last())
            && text.chars().all(|c| c.is_ascii_alphanumeric() || matches!(c, '-' | '.'))
    };
    valid(&request.client_software_name) && valid(&request.client_software_version)
}

//! UpdateFeatures (key 57), versions 0 to 2 (KIP-584); the active controller answers.
//!
//! - 1: upgrade types, and validation without a change (KIP-778).
//! - 2: one error for the request instead of one for each feature (KIP-1022).
//!
//! All features change or none.

use std::collections::BTreeMap;
use std::time::Duration;

use millrace_metadata::decide::{FeatureUpdate, UpgradeKind, update_features};
use millrace_metadata::{Refusal, feature_names};
use millrace_model::{BrokerId, ErrorCode, Operation};
use millrace_protocol::messages::update_features_request::{
    FeatureUpdateKey, UpdateFeaturesRequest,
};
use millrace_protocol::messages::update_features_response::{
    UpdatableFeatureResult, UpdateFeaturesResponse,
};

use super::{Context, decide};

/// The versions that are served.
pub const VERSIONS: (i16, i16) = (0, 2);

/// The voters of a new cluster register within this time if they are running.
const REGISTRATION_WAIT: Duration = Duration::from_secs(3);

/// Changes the cluster's features.
pub async fn handle(
    context: &Context,
    request: &UpdateFeaturesRequest,
) -> Result<UpdateFeaturesResponse, Refusal> {
    let updates = read(request, context.api_version)?;
    let controller = context.node.id;
    let validate_only = request.validate_only;
    let raises_records = updates.iter().any(|update| update.name == feature_names::RECORDS);
    let readers = if raises_records { voters(context).await? } else { Vec::new() };
    let update = move |image: &_| {
        update_features(image, controller, &updates, validate_only).if_registered(image, &readers)
    };
    if let Err(why) = decide(context, request.timeout_ms, update).await? {
        let message = format!(
            "The update failed for all features since the following feature had an error: {}",
            why.message.unwrap_or_default()
        );
        return Err(Refusal::new(why.code, message));
    }
    for update in request.feature_updates.iter().filter(|_| !validate_only) {
        let change = format_args!("set feature {} to {}", update.feature, update.max_version_level);
        context.audit_cluster_change(Operation::Alter, change);
    }
    let listed = request.feature_updates.iter().filter(|_| context.api_version < 2);
    let code = ErrorCode::None.code();
    let results = listed.map(|key| UpdatableFeatureResult::new(key.feature.clone(), code, None));
    Ok(UpdateFeaturesResponse { results: results.collect(), ..Default::default() })
}

/// The response to a request that failed.
pub fn refuse(_request: &UpdateFeaturesRequest, why: Refusal) -> UpdateFeaturesResponse {
    let error_code = why.code.code();
    let error_message = why.message;
    UpdateFeaturesResponse { error_code, error_message, ..Default::default() }
}

/// The voters, after a short wait for those that have not registered yet.
async fn voters(context: &Context) -> Result<Vec<BrokerId>, Refusal> {
    let quorum = &context.node.quorum;
    let described = quorum.describe().await;
    let described =
        described.map_err(|why| Refusal::new(ErrorCode::RequestTimedOut, why.to_string()))?;
    let voters = described.replicas.iter().filter(|replica| replica.voter);
    let voters: Vec<_> = voters.map(|voter| voter.id).collect();
    let mut images = quorum.images();
    let registered =
        images.wait_for(|image| voters.iter().all(|id| image.controller(*id).is_some()));
    // If a voter does not register in time, the decision names it.
    let _ = tokio::time::timeout(REGISTRATION_WAIT, registered).await;
    Ok(voters)
}

fn read(request: &UpdateFeaturesRequest, api_version: i16) -> Result<Vec<FeatureUpdate>, Refusal> {
    let mut updates = BTreeMap::new();
    for update in &request.feature_updates {
        let kind = kind(update, api_version)?;
        let update =
            FeatureUpdate { name: update.feature.clone(), level: update.max_version_level, kind };
        updates.insert(update.name.clone(), update);
    }
    Ok(updates.into_values().collect())
}

fn kind(update: &FeatureUpdateKey, api_version: i16) -> Result<UpgradeKind, Refusal> {
    match (api_version, update.upgrade_type) {
        (0, _) if update.allow_downgrade => Ok(UpgradeKind::SafeDowngrade),
        (0, _) | (_, 1) => Ok(UpgradeKind::Upgrade),
        (_, 2) => Ok(UpgradeKind::SafeDowngrade),
        (_, 3) => Ok(UpgradeKind::UnsafeDowngrade),
        _ => {
            let why = format!(
                "Invalid update version {} for feature {}. The controller does not support the \
                 given upgrade type.",
                update.max_version_level, update.feature
            );
            Err(Refusal::new(ErrorCode::InvalidUpdateVersion, why))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_kind_of_a_change_depends_on_the_version() {
        let update = |allow_downgrade, upgrade_type| FeatureUpdateKey {
            allow_downgrade,
            upgrade_type,
            ..Default::default()
        };
        assert_eq!(kind(&update(true, 1), 0), Ok(UpgradeKind::SafeDowngrade));
        assert_eq!(kind(&update(false, 1), 0), Ok(UpgradeKind::Upgrade));
        assert_eq!(kind(&update(false, 3), 2), Ok(UpgradeKind::UnsafeDowngrade));
        assert!(kind(&update(false, 0), 1).is_err());
    }
}

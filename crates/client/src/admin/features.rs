//! The features of a cluster and their levels (KIP-584).

use std::collections::BTreeMap;

use millrace_model::BrokerId;
use millrace_protocol::messages::api_versions_request::ApiVersionsRequest;
use millrace_protocol::messages::update_features_request::{
    FeatureUpdateKey, UpdateFeaturesRequest,
};
use millrace_protocol::{TaggedFields, report};

use crate::{ClientError, ClusterClient};

/// A feature that a node supports.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Feature {
    /// The feature's name.
    pub name: String,
    /// The lowest level that the node can run.
    pub min: i16,
    /// The highest level that the node can run.
    pub max: i16,
    /// The level that the cluster runs; 0 if the feature is off.
    pub finalized: i16,
    /// The version of the metadata that the level is from, if the node has metadata.
    pub epoch: Option<i64>,
}

/// In which direction levels may change (`FeatureUpdate.UpgradeType`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UpgradeType {
    /// To a higher level.
    Upgrade = 1,
    /// To a lower level, if no metadata are lost.
    SafeDowngrade = 2,
    /// To a lower level, even if metadata are lost.
    UnsafeDowngrade = 3,
}

impl ClusterClient {
    /// Whether the cluster runs Millrace, and has finalized its upgrade to release 0.6.0.
    pub async fn has_finalized_0_6(&self) -> Result<bool, ClientError> {
        let features = self.describe_all_features(None).await?;
        Ok(features.iter().any(|one| one.name == "millrace.records.version" && one.finalized >= 11))
    }

    /// The features of this node or of any node, in the order of their names.
    pub async fn describe_features(
        &self,
        node: Option<BrokerId>,
    ) -> Result<Vec<Feature>, ClientError> {
        self.ask_features(node, TaggedFields::default()).await
    }

    /// As [`ClusterClient::describe_features`], with Millrace's own features, which Kafka's tools do
    /// not see.
    pub async fn describe_all_features(
        &self,
        node: Option<BrokerId>,
    ) -> Result<Vec<Feature>, ClientError> {
        self.ask_features(node, report::question()).await
    }

    async fn ask_features(
        &self,
        node: Option<BrokerId>,
        question: TaggedFields,
    ) -> Result<Vec<Feature>, ClientError> {
        let request = ApiVersionsRequest {
            unknown_tagged_fields: question,
            client_software_name: "millrace".to_owned(),
            client_software_version: env!("CARGO_PKG_VERSION").to_owned(),
            ..Default::default()
        };
        let answer = match node {
            Some(id) => self.call_node(id, &request).await?,
            None => self.call_controller(&request).await?,
        };
        ClientError::check(answer.error_code, None)?;
        let mut features = Vec::from_iter(answer.supported_features.iter().map(|supported| {
            let finalized =
                answer.finalized_features.iter().find(|known| known.name == supported.name);
            Feature {
                name: supported.name.clone(),
                min: supported.min_version,
                max: supported.max_version,
                finalized: finalized.map_or(0, |finalized| finalized.max_version_level),
                epoch: Some(answer.finalized_features_epoch).filter(|epoch| *epoch >= 0),
            }
        }));
        features.sort();
        Ok(features)
    }

    /// Sets the levels of features, and returns the errors of single features. Only controllers
    /// before Kafka 4.0 have such errors; later ones change all features or none.
    pub async fn update_features(
        &self,
        levels: &BTreeMap<String, i16>,
        direction: UpgradeType,
        validate_only: bool,
    ) -> Result<BTreeMap<String, ClientError>, ClientError> {
        let updates = levels.iter().map(|(name, level)| FeatureUpdateKey {
            feature: name.clone(),
            max_version_level: *level,
            upgrade_type: direction as i8,
            ..Default::default()
        });
        let request = UpdateFeaturesRequest {
            timeout_ms: self.limit_ms(),
            feature_updates: updates.collect(),
            validate_only,
            ..Default::default()
        };
        let answer = self.call_controller(&request).await?;
        ClientError::check(answer.error_code, answer.error_message)?;
        let errors = answer.results.into_iter().filter_map(|result| {
            Some((
                result.feature,
                ClientError::check(result.error_code, result.error_message).err()?,
            ))
        });
        Ok(errors.collect())
    }
}

//! The first records of a cluster.

use millrace_model::SafetySetting;

use super::{Decision, Refusal, all_or_nothing, check_cluster_id};
use crate::config::Resource;
use crate::credential::ScramUser;
use crate::image::Image;
use crate::record::{Record, SecurityRecord};

/// Forms the cluster in an empty image: its id, the features that it runs, and the settings that
/// hold for all brokers from the start.
///
/// `settings` should hold the first controller's replication properties (`min.insync.replicas`,
/// `unclean.leader.election.enable`, `millrace.durability`). They become cluster settings, marked as
/// coming from files, so the brokers' files can replace them. `min.insync.replicas` is always
/// recorded, as 1 by default. If the cluster is already formed, nothing changes.
///
/// `users` are those of `format --add-scram`.
///
/// Refuses with INCONSISTENT_CLUSTER_ID when the image is another cluster's.
pub fn bootstrap(
    image: &Image,
    cluster_id: &str,
    features: &[(String, i16)],
    settings: &[(String, String)],
    users: &[ScramUser],
) -> Decision<Result<(), Refusal>> {
    all_or_nothing(image, |draft| {
        if image.cluster_id().is_some() {
            return check_cluster_id(image, cluster_id);
        }
        draft.push(Record::Cluster { id: cluster_id.to_owned() });
        draft.raise_to_oldest_level();
        for (name, level) in features.iter().filter(|(_, level)| *level > 0) {
            draft.push(Record::FeatureLevel { name: name.clone(), level: *level });
        }
        for setting in SafetySetting::ALL {
            let given = settings.iter().find(|(name, _)| name == setting.name());
            let is_required = setting == SafetySetting::MinInsyncReplicas;
            let default = is_required.then(|| setting.default_value().to_owned());
            let value = given.map(|(_, value)| value.clone()).or(default);
            draft.push(Record::SettingFromFiles { setting, value });
        }
        for (name, value) in
            settings.iter().filter(|(name, _)| SafetySetting::named(name).is_none())
        {
            draft.push(Record::setting(&Resource::cluster(), name, value));
        }
        for user in users {
            draft.push_security(SecurityRecord::ScramUser(user.clone().into()));
        }
        Ok(())
    })
}

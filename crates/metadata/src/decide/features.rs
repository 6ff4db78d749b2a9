//! Finalized features (KIP-584): what the cluster has agreed to run.

use millrace_model::{BrokerId, ErrorCode, release};

use super::{Decision, Refusal, all_or_nothing, refuse};
use crate::feature::{FeatureRange, InUse, RECORDS_IN_USE, names};
use crate::image::Image;
use crate::record::Record;

/// The levels of `metadata.version` up to 4.3 that changed Kafka's records. As in Kafka, a downgrade
/// cannot take one of them back (`MetadataVersion.didMetadataChange`).
const IRREVERSIBLE_LEVELS: [i16; 8] = [8, 11, 13, 14, 15, 17, 23, 30];

/// The direction of a feature update.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UpgradeKind {
    /// Only to a higher version.
    Upgrade,
    /// To a lower version, if nothing is lost.
    SafeDowngrade,
    /// To a lower version, whatever is lost.
    UnsafeDowngrade,
}

/// The version that a feature is to have.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FeatureUpdate {
    /// The feature's name.
    pub name: String,
    /// The feature's new version; 0 switches it off.
    pub level: i16,
    /// The direction that the operator allows.
    pub kind: UpgradeKind,
}

/// Changes finalized features, all or none; `local` is the controller that decides.
///
/// Refuses with INVALID_UPDATE_VERSION if a node cannot run the version, if the direction is not
/// the requested one, if the version depends on a higher `metadata.version`, or if the log has
/// records that need the present version.
pub fn update_features(
    image: &Image,
    local: BrokerId,
    updates: &[FeatureUpdate],
    validate_only: bool,
) -> Decision<Result<(), Refusal>> {
    let metadata = updates.iter().find(|update| update.name == names::METADATA_VERSION);
    let metadata_level =
        metadata.map_or_else(|| image.feature(names::METADATA_VERSION), |update| update.level);
    let decision = all_or_nothing(image, |draft| {
        for update @ FeatureUpdate { name, level, .. } in updates {
            let checked = check(image, local, update)
                .and_then(|()| release::check_dependency(name, *level, metadata_level));
            if let Err(why) = checked {
                let why = format!("Invalid update version {level} for feature {name}. {why}");
                return refuse(ErrorCode::InvalidUpdateVersion, why);
            }
            match name.as_str() {
                _ if image.feature(name) == *level => {}
                names::RECORDS => draft.raise_feature(name, *level),
                _ => draft.push(Record::FeatureLevel { name: name.clone(), level: *level }),
            }
        }
        Ok(())
    });
    decision.dry_run_if(validate_only)
}

fn check(image: &Image, local: BrokerId, update: &FeatureUpdate) -> Result<(), String> {
    let present = image.feature(&update.name);
    if update.level < 0 {
        return Err("A feature version cannot be less than 0.".to_owned());
    }
    if update.name == RECORDS_IN_USE {
        return Err("Only the controller changes this feature.".to_owned());
    }
    if update.name == names::RECORDS && update.kind != UpgradeKind::Upgrade {
        return Err("This feature can never be downgraded.".to_owned());
    }
    check_node(format!("Local controller {local}"), &FeatureRange::supported(), update)?;
    for broker in image.brokers() {
        check_node(format!("Broker {}", broker.id), &broker.features, update)?;
    }
    for controller in image.controllers() {
        check_node(format!("Controller {}", controller.id), &controller.features, update)?;
    }
    let why = match update.kind {
        // Each level of this feature includes the lower ones, and a new cluster begins at the highest.
        UpgradeKind::Upgrade if update.name == names::RECORDS => return Ok(()),
        UpgradeKind::Upgrade if update.level < present => {
            "Can't downgrade the version of this feature without setting the upgrade type to \
             either safe or unsafe downgrade."
        }
        UpgradeKind::Upgrade => return Ok(()),
        _ if update.level > present => "Can't downgrade to a newer version.",
        _ if update.level == present || is_reversible(image, update) => return Ok(()),
        _ if update.name == names::KRAFT => {
            "Can't downgrade the version of this feature, because the voters have changed."
        }
        UpgradeKind::UnsafeDowngrade => {
            "Unsafe metadata downgrade is not supported in this version."
        }
        UpgradeKind::SafeDowngrade => {
            "Refusing to perform the requested downgrade because it might delete metadata \
             information."
        }
    };
    Err(why.to_owned())
}

/// Whether nothing in the log depends on the levels that a downgrade takes back.
fn is_reversible(image: &Image, update: &FeatureUpdate) -> bool {
    match update.name.as_str() {
        names::KRAFT => !image.has_used(InUse::VoterChanges),
        names::METADATA_VERSION => {
            let taken_back = update.level + 1..=image.feature(&update.name);
            !image.has_used(InUse::Kafka44)
                && !IRREVERSIBLE_LEVELS.iter().any(|level| taken_back.contains(level))
        }
        _ => true,
    }
}

fn check_node(what: String, ranges: &[FeatureRange], update: &FeatureUpdate) -> Result<(), String> {
    // A feature whose highest version is 0 counts as unsupported (Kafka's `QuorumFeatures.DISABLED`).
    match ranges.iter().find(|range| range.name == update.name && range.max > 0) {
        None if update.level == 0 => Ok(()),
        None => Err(format!("{what} does not support this feature.")),
        Some(range) if range.contains(update.level) => Ok(()),
        Some(range) => Err(format!("{what} only supports versions {}-{}", range.min, range.max)),
    }
}

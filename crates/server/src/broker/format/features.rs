//! The features a cluster begins with, from `--release-version` and `--feature`.

use millrace_config::Config;
use millrace_metadata::feature_names::KRAFT;
use millrace_metadata::{SUPPORTED_FEATURES, feature_names};
use millrace_model::{map_of, release};

use super::{ConfigError, FormatOptions, refuse};

/// From this level on (4.1-IV0) a new cluster has eligible leader replicas.
const LEVEL_WITH_ELR: i16 = 26;

/// From this level on (4.0-IV0) a new cluster has the consumer protocol (KIP-848).
const LEVEL_WITH_CONSUMER_GROUPS: i16 = 22;

/// From this level on (4.0-IV2) a new cluster has `transaction.version` 2 (KIP-890).
const LEVEL_WITH_TRANSACTIONS_V2: i16 = 24;

/// From these levels on (4.2-IV0, 4.4-IV0) a new cluster has `share.version` 1 and 2.
const LEVELS_WITH_SHARE_GROUPS: [i16; 2] = [28, 31];

/// From this level on (4.2-IV1) a new cluster has streams groups (KIP-1071).
const LEVEL_WITH_STREAMS_GROUPS: i16 = 29;

/// The name of a metadata version.
pub(super) fn release_name(level: i16) -> &'static str {
    release::name_of(level).unwrap_or("unknown")
}

/// The newest level this build can run.
pub(super) fn latest_level() -> i16 {
    release::LATEST
}

/// `metadata.version` to begin with.
fn metadata_level(options: &FormatOptions, wanted: &[(String, i16)]) -> Result<i16, ConfigError> {
    let by_feature = wanted.iter().find(|(name, _)| name == feature_names::METADATA_VERSION);
    match (&options.release_version, by_feature) {
        (Some(_), Some(_)) => refuse(
            "Use --release-version instead of --feature metadata.version=X to avoid ambiguity.",
        ),
        (Some(release), None) => match release::level_of(release) {
            Some(level) => Ok(level),
            None => refuse(format!(
                "Unknown metadata.version '{release}'. Supported metadata.version are: {}",
                release::NAMES.join(", ")
            )),
        },
        (None, Some((_, level))) if release::name_of(*level).is_some() => Ok(*level),
        (None, Some((_, level))) => {
            refuse(format!("No feature:metadata.version with feature level {level}"))
        }
        (None, None) => Ok(latest_level()),
    }
}

/// All features to begin with, those at 0 left out.
pub(super) fn finalized(
    options: &FormatOptions,
    config: &Config,
) -> Result<Vec<(String, i16)>, ConfigError> {
    let wanted = options.features.iter().map(|text| parse(text)).collect::<Result<Vec<_>, _>>()?;
    let metadata_level = metadata_level(options, &wanted)?;
    let mut levels = map_of(defaults(metadata_level));
    levels.insert(KRAFT.to_owned(), i16::from(config.quorum_voters.is_empty()));
    for (name, level) in wanted {
        if name == KRAFT {
            check_kraft_version(level, config)?;
            continue;
        }
        let Some(row) = SUPPORTED_FEATURES.iter().find(|row| row.0 == name) else {
            let mut names = Vec::from_iter(SUPPORTED_FEATURES.iter().map(|row| row.0));
            names.retain(|name| *name != feature_names::METADATA_VERSION);
            let names = names.join(", ");
            return refuse(format!("Unsupported feature: {name}. Supported features are: {names}"));
        };
        if !(row.1..=row.2).contains(&level) {
            return refuse(format!("No feature:{name} with feature level {level}"));
        }
        release::check_dependency(&name, level, metadata_level).map_err(ConfigError)?;
        levels.insert(name, level);
    }
    Ok(levels.into_iter().filter(|(_, level)| *level > 0).collect())
}

/// The first features of a cluster at this metadata level, without options.
pub(super) fn defaults(metadata_level: i16) -> Vec<(String, i16)> {
    let elr = i16::from(metadata_level >= LEVEL_WITH_ELR);
    let groups = i16::from(metadata_level >= LEVEL_WITH_CONSUMER_GROUPS);
    let share = LEVELS_WITH_SHARE_GROUPS.map(|from| i16::from(metadata_level >= from));
    let transactions = if metadata_level >= LEVEL_WITH_TRANSACTIONS_V2 { 2 } else { 0 };
    vec![
        (feature_names::ELIGIBLE_LEADER_REPLICAS.to_owned(), elr),
        (feature_names::GROUP.to_owned(), groups),
        (feature_names::METADATA_VERSION.to_owned(), metadata_level),
        (feature_names::SHARE.to_owned(), share.iter().sum()),
        (feature_names::STREAMS.to_owned(), i16::from(metadata_level >= LEVEL_WITH_STREAMS_GROUPS)),
        (feature_names::TRANSACTION.to_owned(), transactions),
    ]
}

/// Checks a wanted `kraft.version`. A new cluster has level 0 with `controller.quorum.voters`, and
/// level 1 without.
fn check_kraft_version(level: i16, config: &Config) -> Result<(), ConfigError> {
    let dynamic = config.quorum_voters.is_empty();
    match level {
        0 if dynamic => refuse(
            "Cannot set kraft.version to 0 if controller.quorum.voters is empty and one of the \
             flags --standalone, --initial-controllers, or --no-initial-controllers is used. For \
             dynamic controllers support, try removing the --feature flag for kraft.version.",
        ),
        1 if !dynamic => refuse(
            "Cannot set kraft.version to 1 unless KIP-853 configuration is present. Try removing \
             the --feature flag for kraft.version.",
        ),
        0 | 1 => Ok(()),
        _ => refuse(format!("No feature:{KRAFT} with feature level {level}")),
    }
}

fn parse(text: &str) -> Result<(String, i16), ConfigError> {
    let cannot = |why: &str| ConfigError(format!("Can't parse feature=level string {text}: {why}"));
    let (name, level) = text.split_once('=').ok_or_else(|| cannot("equals sign not found."))?;
    let not_a_short = |_| cannot(&format!("unable to parse {level} as a short."));
    Ok((name.trim().to_owned(), level.trim().parse().map_err(not_a_short)?))
}

/// The first line that Kafka's tool prints. `levels` are sorted by name.
pub(super) fn describe(levels: &[(String, i16)], metadata_level: i16) -> String {
    let mut levels = levels.to_vec();
    // Kafka keeps this level outside the metadata records.
    levels.retain(|(name, _)| name != KRAFT);
    levels.sort_by_key(|(name, _)| name != feature_names::METADATA_VERSION);
    let records = levels.iter().map(|(name, level)| {
        let record = format!("FeatureLevelRecord(name='{name}', featureLevel={level})");
        format!("ApiMessageAndVersion({record} at version 0)")
    });
    format!(
        "Bootstrap metadata: BootstrapMetadata(records=[{}], \
         metadataVersionLevel={metadata_level}, source=format command)",
        Vec::from_iter(records).join(", ")
    )
}

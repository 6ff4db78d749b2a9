//! `millrace features`: the feature levels of a cluster (KIP-584), as `kafka-features.sh`.

pub mod releases;

use std::collections::BTreeMap;

use clap::{Args, Subcommand};
use millrace_client::ClusterClient;
use millrace_client::admin::features::{Feature, UpgradeType};
use millrace_command_support::connect::AnyBootstrap;
use millrace_command_support::dialect;
use millrace_command_support::failure::{self, Failure, refuse_if};
use millrace_command_support::java;
use millrace_command_support::output::Output;
use millrace_model::{BrokerId, release};
use serde_json::json;

use self::releases::METADATA_VERSION;
use crate::admin::thrown;

/// The feature that need not be finalized: a quorum with fixed voters stays at level 0 by choice.
pub(crate) const OPTIONAL_FEATURE: &str = "kraft.version";

/// Show or change the feature levels of a cluster.
#[derive(Args, Debug)]
pub struct FeaturesArgs {
    #[command(flatten)]
    bootstrap: AnyBootstrap,
    #[command(subcommand)]
    verb: Verb,
    #[command(flatten)]
    output: Output,
}

#[derive(Subcommand, Debug)]
enum Verb {
    /// Print the supported and the finalized feature levels
    Describe {
        /// The node to ask [default: any]
        #[arg(long, value_name = "ID")]
        node_id: Option<i32>,
    },
    /// Raise feature levels
    Upgrade {
        #[command(flatten)]
        targets: Targets,
        /// Finalize an upgrade: raise every feature except kraft.version to its highest level.
        /// After that, no node can be rolled back to an older version
        #[arg(long, conflicts_with_all = ["release_version", "feature", "metadata"])]
        all: bool,
        /// Only check whether the change is possible
        #[arg(long)]
        dry_run: bool,
    },
    /// Lower feature levels
    Downgrade {
        #[command(flatten)]
        targets: Targets,
        #[command(flatten)]
        mode: DowngradeMode,
    },
    /// Disable features by setting their levels to 0
    Disable {
        /// A feature to disable
        #[arg(long, value_name = "NAME")]
        feature: Vec<String>,
        #[command(flatten)]
        mode: DowngradeMode,
    },
    /// Print the feature levels of a Kafka release
    VersionMapping {
        /// A Kafka release, such as 4.1 or 4.1-IV0 [default: the latest]
        #[arg(long, value_name = "RELEASE")]
        release_version: Option<String>,
    },
    /// Print the dependencies of a feature level
    FeatureDependencies {
        /// A feature with its level
        #[arg(long, value_name = "NAME=LEVEL", required = true)]
        feature: Vec<String>,
    },
}

#[derive(Args, Debug)]
struct Targets {
    /// Set all features to their levels in this release of Kafka
    #[arg(long, value_name = "RELEASE")]
    release_version: Option<String>,
    /// Set one feature
    #[arg(long, value_name = "NAME=LEVEL")]
    feature: Vec<String>,
    /// Set only metadata.version to that of this release (deprecated)
    #[arg(long, value_name = "RELEASE")]
    metadata: Option<String>,
}

#[derive(Args, Debug)]
struct DowngradeMode {
    /// Downgrade even if metadata is lost permanently
    #[arg(long = "unsafe")]
    is_unsafe: bool,
    /// Only check whether the change is possible
    #[arg(long)]
    dry_run: bool,
}

type Levels = BTreeMap<String, i16>;

/// Runs `millrace features`.
pub async fn run(args: FeaturesArgs) -> Result<(), Failure> {
    let output = args.output;
    match &args.verb {
        Verb::Describe { node_id } => describe(&args, *node_id).await,
        Verb::Upgrade { all: true, dry_run, .. } => upgrade_all(&args, *dry_run).await,
        Verb::Upgrade { targets, dry_run, .. } => {
            let mut levels = targets.levels(output)?;
            // A release that lacks a feature does not turn it off.
            levels.retain(|_, level| *level > 0 || targets.release_version.is_none());
            update(&args, "upgrade", levels, UpgradeType::Upgrade, *dry_run).await
        }
        Verb::Downgrade { targets, mode } => {
            update(&args, "downgrade", targets.levels(output)?, mode.direction(), mode.dry_run)
                .await
        }
        Verb::Disable { feature, mode } => {
            let mut levels = Levels::new();
            feature.iter().try_for_each(|name| insert_once(&mut levels, name, 0))?;
            update(&args, "disable", levels, mode.direction(), mode.dry_run).await
        }
        Verb::VersionMapping { release_version } => {
            releases::version_mapping(release_version.as_deref(), output)
        }
        Verb::FeatureDependencies { feature } => releases::feature_dependencies(feature, output),
    }
}

impl Targets {
    fn levels(&self, output: Output) -> Result<Levels, Failure> {
        if let Some(release) = &self.release_version {
            refuse_if(
                self.metadata.is_some() || !self.feature.is_empty(),
                "Can not specify `release-version` with other feature flags.",
            )?;
            let levels = releases::levels_at(releases::metadata_level(release)?);
            return Ok(levels.map(|(name, level)| (name.to_owned(), level)).collect());
        }
        let mut levels = Levels::new();
        if let Some(release) = &self.metadata {
            output.note(" `metadata` flag is deprecated and may be removed in a future release.");
            levels.insert(METADATA_VERSION.to_owned(), releases::metadata_level(release)?);
        }
        for text in &self.feature {
            let (name, level) = releases::parse_level(text)?;
            insert_once(&mut levels, name, level)?;
        }
        Ok(levels)
    }
}

impl DowngradeMode {
    fn direction(&self) -> UpgradeType {
        if self.is_unsafe { UpgradeType::UnsafeDowngrade } else { UpgradeType::SafeDowngrade }
    }
}

fn insert_once(levels: &mut Levels, name: &str, level: i16) -> Result<(), Failure> {
    let before = levels.insert(name.to_owned(), level);
    refuse_if(before.is_some(), format!("Feature {name} was specified more than once."))
}

async fn describe(args: &FeaturesArgs, node: Option<i32>) -> Result<(), Failure> {
    if let Some(id) = node {
        refuse_if(id < 0, format!("Invalid node id {id}: must be non-negative."))?;
    }
    let cluster = args.bootstrap.cluster("features")?;
    let features = if dialect::is_stock() {
        cluster.describe_features(node.map(BrokerId)).await
    } else {
        cluster.describe_all_features(node.map(BrokerId)).await
    };
    let mut described = Vec::new();
    for Feature { name, min, max, finalized, epoch } in features.map_err(thrown)? {
        described.push(json!({
            "feature": name,
            "supportedMinVersion": min,
            "supportedMaxVersion": max,
            "finalizedVersionLevel": finalized,
            "epoch": epoch,
        }));
        let shown = |level| match release::name_of(level) {
            _ if name != METADATA_VERSION => level.to_string(),
            Some(release) => release.to_owned(),
            None => format!("UNKNOWN {level}"),
        };
        let min = shown(min);
        let max = shown(max);
        let finalized = shown(finalized);
        let epoch = epoch.map_or_else(|| "-".to_owned(), |epoch| epoch.to_string());
        args.output.line(format!(
            "Feature: {name:40}  SupportedMinVersion: {min:15}  SupportedMaxVersion: {max:15}  \
             FinalizedVersionLevel: {finalized:15}  Epoch: {epoch}"
        ));
    }
    args.output.json(&described.into());
    Ok(())
}

/// Raises each feature to the highest level of any node. So while an older node is registered, the
/// controller refuses and names it.
async fn upgrade_all(args: &FeaturesArgs, dry_run: bool) -> Result<(), Failure> {
    let cluster = args.bootstrap.cluster("features")?;
    let mut levels = Levels::new();
    for node in cluster.node_ids().await? {
        for Feature { name, max, finalized, .. } in
            cluster.describe_all_features(Some(node)).await?
        {
            if finalized < max && name != OPTIONAL_FEATURE {
                let level = levels.entry(name).or_default();
                *level = max.max(*level);
            }
        }
    }
    if levels.is_empty() {
        args.output.print("The upgrade is already finalized.", &json!([]));
        return Ok(());
    }
    update(args, "upgrade", levels, UpgradeType::Upgrade, dry_run).await
}

async fn update(
    args: &FeaturesArgs,
    verb: &str,
    mut levels: Levels,
    direction: UpgradeType,
    dry_run: bool,
) -> Result<(), Failure> {
    refuse_if(levels.is_empty(), format!("You must specify at least one feature to {verb}"))?;
    refuse_if(levels.values().any(|level| *level < 0), "Cannot specify a negative version level.")?;
    refuse_if(
        direction == UpgradeType::Upgrade && levels.values().any(|level| *level == 0),
        "The upgradeType flag should be set to SAFE_DOWNGRADE or UNSAFE_DOWNGRADE when the \
         provided maxVersionLevel:0 is < 1.",
    )?;
    let cluster = args.bootstrap.cluster("features")?;
    if let Verb::Upgrade { targets, .. } | Verb::Downgrade { targets, .. } = &args.verb
        && targets.release_version.is_some()
    {
        leave_out_absent(&cluster, &mut levels, args.output).await?;
    }
    let outcome = cluster.update_features(&levels, direction, dry_run).await;
    let (success, refusal) = if dry_run { ("can be", "Can not") } else { ("was", "Could not") };
    let mut failed = 0;
    let mut results = Vec::new();
    for (name, level) in &levels {
        let error =
            outcome.as_ref().map_or_else(Some, |errors| errors.get(name)).map(java::message);
        let is_disabling = matches!(args.verb, Verb::Disable { .. });
        let target = if is_disabling { String::new() } else { format!(" to {level}") };
        match &error {
            Some(why) => {
                let reason = format!("{refusal} {verb} {name}{target}. {why}");
                failure::defer(&reason, || args.output.line(&reason));
            }
            None => args.output.line(format!("{name} {success} {verb}d{target}.")),
        }
        failed += usize::from(error.is_some());
        results.push(json!({"feature": name, "level": level, "dryRun": dry_run, "error": error}));
    }
    args.output.json(&results.into());
    let is_summed_up = failed > 0 && dialect::is_stock();
    refuse_if(is_summed_up, format!("{failed} out of {} operation(s) failed.", levels.len()))
}

/// Leaves out the features that the cluster supports only at level 0. A release of Kafka names such
/// features, and they would make the whole update fail.
async fn leave_out_absent(
    cluster: &ClusterClient,
    levels: &mut Levels,
    output: Output,
) -> Result<(), Failure> {
    for Feature { name, max, .. } in cluster.describe_features(None).await.map_err(thrown)? {
        if max == 0 && levels.get(&name).is_some_and(|level| *level > 0) {
            levels.remove(&name);
            output.note(format!(
                "{name} stays at 0, because the cluster does not support this feature."
            ));
        }
    }
    Ok(())
}

//! `millrace storage`: all commands of `kafka-storage.sh` (Kafka class `StorageTool`).

use std::path::PathBuf;

use clap::{Args, Subcommand};
use millrace_command_support::failure::Failure;
use millrace_command_support::output::Output;
use millrace_offline::convert::Form;
use millrace_offline::directories;
use millrace_tools::commands::features::releases;

use crate::{encryption, format, node_config, random_uuid};

/// Prepare or examine the directories of a node.
#[derive(Args, Debug)]
pub struct StorageArgs {
    #[command(subcommand)]
    action: Action,
    #[command(flatten)]
    output: Output,
}

#[derive(Subcommand, Debug)]
enum Action {
    /// Show whether the directories are formatted, and for which node
    Info {
        /// The properties of the node
        #[arg(short, long, value_name = "FILE")]
        config: PathBuf,
    },
    /// Prepare the directories of a node
    Format(format::Options),
    /// Encrypt the remaining plain files of a stopped node
    Encrypt {
        /// The properties of the node, which name its master keys
        #[arg(short, long, value_name = "FILE")]
        config: PathBuf,
    },
    /// Decrypt all files of a stopped node
    Decrypt {
        /// The properties of the node, which name its master keys
        #[arg(short, long, value_name = "FILE")]
        config: PathBuf,
    },
    /// Print the feature levels of a release of Kafka
    VersionMapping {
        /// The release; the newest by default
        #[arg(short, long, value_name = "VERSION")]
        release_version: Option<String>,
    },
    /// Print what a level of a feature requires
    FeatureDependencies {
        /// A feature and its level; may be repeated
        #[arg(short, long, value_name = "NAME=LEVEL", required = true)]
        feature: Vec<String>,
    },
    /// Print an id for a new cluster
    RandomUuid,
}

/// Runs `millrace storage`. Needs a runtime.
pub fn run(StorageArgs { action, output }: StorageArgs) -> Result<(), Failure> {
    match action {
        Action::Info { config } => {
            let (config, _) = node_config::load(Some(&config), &[])?;
            let paths = config.log_dirs.iter().chain([&config.metadata_log_dir]);
            directories::info(&paths.map(|path| path.display().to_string()).collect(), output)
        }
        Action::Format(options) => format::run(format::FormatArgs { options, output }),
        Action::Encrypt { config } => encryption::convert(&config, Form::Encrypted, output),
        Action::Decrypt { config } => encryption::convert(&config, Form::Plain, output),
        Action::VersionMapping { release_version } => {
            releases::version_mapping(release_version.as_deref(), output)
        }
        Action::FeatureDependencies { feature } => {
            releases::feature_dependencies_for_storage(&feature, output)
        }
        Action::RandomUuid => random_uuid::run(output),
    }
}

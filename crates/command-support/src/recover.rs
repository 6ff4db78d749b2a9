//! The command line of `millrace quorum recover`, which `tools` parses and `offline` runs.

use std::path::PathBuf;

use clap::Args;

/// The arguments of `millrace quorum recover`.
#[derive(Args, Clone, Debug)]
pub struct RecoverArgs {
    /// The properties file of the stopped controller
    #[arg(short, long, value_name = "FILE")]
    pub config: PathBuf,
    /// Show the controller's metadata state and what may be lost, without changing anything
    #[arg(long)]
    pub dry_run: bool,
    /// Do not ask for confirmation
    #[arg(long, conflicts_with = "dry_run")]
    pub yes: bool,
}

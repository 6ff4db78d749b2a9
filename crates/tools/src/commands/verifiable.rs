//! The clients of Kafka's system tests. They print each event as a line of JSON, from which a test
//! can tell what was acknowledged, read and committed.

pub mod consumer;
mod events;
pub mod producer;
pub mod share_consumer;

use std::path::PathBuf;

use millrace_command_support::connect::Bootstrap;
use millrace_command_support::failure::Failure;
use millrace_command_support::output::Output;
use millrace_command_support::properties::GivenProperties;

use crate::workload::read_config;

/// The properties of a `role`, which is `producer`, `consumer` or `share-consumer`.
fn properties(
    role: &str,
    bootstrap: &Bootstrap,
    old_file: Option<&PathBuf>,
    output: Output,
) -> Result<GivenProperties, Failure> {
    let read = if old_file.is_some() && bootstrap.command_config.is_some() {
        Err(Failure::new(format!(
            "Options --{role}.config and --command-config are mutually exclusive."
        )))
    } else {
        read_config(bootstrap, &format!("{role}.config"), old_file, output)
    };
    let mut given =
        read.map_err(|failure| Failure::new(format!("verifiable-{role}: error: {failure}")))?;
    given.resolve_providers()?;
    Ok(given)
}

//! `millrace random-uuid`: an id for a new cluster or directory.

use millrace_command_support::failure::Failure;
use millrace_command_support::output::Output;
use serde_json::json;

/// Runs `millrace random-uuid`.
pub fn run(output: Output) -> Result<(), Failure> {
    let id = millrace_client::this_host().random.uuid().to_string();
    output.print(&id, &json!({"uuid": id}));
    Ok(())
}

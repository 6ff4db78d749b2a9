//! `millrace quorum recover`, which needs the settings and the keys of a node.

use millrace_command_support::failure::Failure;
use millrace_command_support::output::Output;
use millrace_command_support::recover::RecoverArgs;
use millrace_offline::keys::NodeKeys;
use millrace_offline::recover;
use millrace_server::broker::format;

use crate::encryption;

/// Runs `millrace quorum recover`. Needs a runtime.
pub fn run(args: &RecoverArgs, output: Output) -> Result<(), Failure> {
    let (config, host, master) = encryption::load(&args.config)?;
    if !config.is_controller {
        return Err(Failure::new(format!(
            "{} lacks controller in process.roles; run the command on a controller.",
            args.config.display()
        )));
    }
    let _alone = encryption::hold_stopped_node(&config.metadata_log_dir)?;
    let keys = match master {
        Some(master) => NodeKeys::read(master, &format::directories(&config))?,
        None => NodeKeys::none(),
    };
    recover::run(&*keys.disk, &config.metadata_log_dir, args, host.clock.wall(), output)
}

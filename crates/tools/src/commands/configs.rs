//! `millrace configs`: settings, quotas and SCRAM credentials, as `kafka-configs.sh`.

mod changes;
mod clients;
mod entity;
mod resources;

use clap::Args;
use millrace_command_support::connect::AnyBootstrap;
use millrace_command_support::failure::{Failure, refuse_if};
use millrace_command_support::java;
use millrace_command_support::output::Output;
use serde_json::json;

use self::changes::ChangeArgs;
use self::entity::EntityArgs;
use crate::admin::{AdminError, exactly_one, exclude, join};

/// Describe or alter settings, quotas and SCRAM credentials.
#[derive(Args, Debug)]
pub struct ConfigsArgs {
    #[command(flatten)]
    bootstrap: AnyBootstrap,
    /// Print the dynamic settings of the entities
    #[arg(long)]
    describe: bool,
    /// With --describe: also static and default settings
    #[arg(long)]
    all: bool,
    /// Change the settings of one entity
    #[arg(long)]
    alter: bool,
    #[command(flatten)]
    entity: EntityArgs,
    #[command(flatten)]
    changes: ChangeArgs,
    #[command(flatten)]
    output: Output,
}

/// Runs `millrace configs`.
pub async fn run(args: ConfigsArgs) -> Result<(), Failure> {
    exactly_one(
        &[args.describe, args.alter],
        "Command must include exactly one action: --describe, --alter",
    )?;
    exclude(("describe", args.describe), &args.changes.given())?;
    let done = if args.alter { alter(&args).await } else { describe(&args).await };
    done.map_err(|error| {
        error.worded(|error| {
            let arguments = std::env::args_os().map(|word| word.to_string_lossy().into_owned());
            let options = join(arguments.skip_while(|word| !word.starts_with('-')), " ");
            let prefix = format!("Error while executing config command with args '{options}'\n");
            Failure::new(java::execution_exception(&error)).with_stock_prefix(&prefix)
        })
    })
}

async fn describe(args: &ConfigsArgs) -> Result<(), AdminError> {
    let entity = args.entity.for_describe()?;
    let cluster = args.bootstrap.cluster("configs")?;
    let described = match entity.first_type().resource() {
        Some(kind) => resources::describe(&cluster, kind, &entity, args.all, args.output).await?,
        None => clients::describe(&cluster, &entity, args.output).await?,
    };
    args.output.json(&described);
    Ok(())
}

async fn alter(args: &ConfigsArgs) -> Result<(), AdminError> {
    let entity = args.entity.for_alter()?;
    let changes = args.changes.read()?;
    refuse_if(
        entity.types.len() != entity.names.len(),
        "An entity name must be specified for every entity type",
    )?;
    let cluster = args.bootstrap.cluster("configs")?;
    let first = entity.first_type();
    let name = &entity.names[0];
    match first.resource() {
        Some(kind) => resources::alter(&cluster, kind, name, &changes).await?,
        None => clients::alter(&cluster, &entity, &changes).await?,
    }
    let text = if name.is_empty() {
        format!("Completed updating default config for {first} in the cluster.")
    } else {
        format!("Completed updating config for {} {name}.", first.singular())
    };
    let set = Vec::from_iter(changes.set.keys());
    args.output.print(text, &json!({"set": set, "deleted": changes.delete}));
    Ok(())
}

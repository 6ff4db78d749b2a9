//! `millrace security check`: which listener a client reaches, which principal it becomes, which
//! rule decides an operation, and what to change.

mod broker;
mod identity;
mod rights;

use std::path::PathBuf;

use clap::{Args, Subcommand};
use millrace_command_support::connect::Bootstrap;
use millrace_command_support::explanation;
use millrace_command_support::failure::Failure;
use millrace_command_support::output::Output;

use self::broker::Broker;
use self::identity::{Subject, SubjectArgs};
use self::rights::RightsArgs;

const EXAMPLES: &str = "\
--bootstrap-server and --command-config are those of an administrator, who may describe the cluster.
The exit code is 0 if the client gets in and may do all that was asked, and 1 otherwise.

Examples:
  millrace security check --command-config admin.properties --client app.properties \\
      --consumer --topic orders --group billing
  millrace security check --command-config admin.properties --user alice --operation Alter --cluster
  millrace security check --config server.properties --certificate app.pem";

/// Find out why a client is let in or refused.
#[derive(Args, Debug)]
pub struct SecurityArgs {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Subcommand, Debug)]
enum Verb {
    /// Show which principal a client authenticates as, which rule allows or denies an operation,
    /// and which ACL to add
    #[command(after_help = EXAMPLES)]
    Check(CheckArgs),
}

#[derive(Args, Debug)]
struct CheckArgs {
    #[command(flatten)]
    bootstrap: Bootstrap,
    /// A broker's server.properties, for settings that brokers do not report: super users, trust
    /// stores, keys
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// The listener that the client uses [default: the one it reaches, or the first that fits]
    #[arg(long, value_name = "NAME")]
    listener: Option<String>,
    #[command(flatten)]
    output: Output,
    #[command(flatten, next_help_heading = "The client")]
    subject: SubjectArgs,
    #[command(flatten, next_help_heading = "What it wants to do")]
    rights: RightsArgs,
}

/// Runs `millrace security check`.
pub async fn run(SecurityArgs { verb: Verb::Check(args) }: SecurityArgs) -> Result<(), Failure> {
    explanation::begin(args.output);
    let actions = args.rights.actions()?;
    let subject = Subject::read(&args.subject, &args.bootstrap).await?;
    let administrator = match args.bootstrap {
        // Without an administrator the client asks for itself.
        Bootstrap { bootstrap_server, command_config: None }
            if subject.asks_at(bootstrap_server.as_deref()) =>
        {
            Bootstrap { bootstrap_server, command_config: args.subject.client }
        }
        given => given,
    };
    let broker = Broker::load(&administrator, args.config.as_deref()).await?;
    let listener = subject.listener(&broker.config, args.listener.as_deref())?;
    let principal = subject.identify(&broker, &listener).await?;
    if actions.is_empty() {
        return Ok(());
    }
    rights::explain(&broker, &listener, principal, args.rights.host, &actions).await
}

//! The command line of `millrace mirror`, and its file.

mod http;
mod list;
mod print;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use clap::{Args, Subcommand};
use millrace_client::ClusterClient;
use millrace_command_support::connect::Bootstrap;
use millrace_command_support::failure::Failure;
use millrace_command_support::output::Output;
use millrace_command_support::properties::GivenProperties;
use millrace_command_support::stop::Stop;
use millrace_model::map_of;

use crate::commands::{self, Order};
use crate::limits::REQUEST_TIMEOUT_MS;
use crate::mirror::Mirror;
use crate::process::Process;
use crate::settings::Settings;

/// Copy another cluster at the same offsets, or migrate from it.
#[derive(Args, Debug)]
#[command(
    after_help = "FILE is a properties file that must set source.bootstrap.servers. It may also set source.* and \
target.* (client properties for the two clusters), topics, exclude, groups, groups.exclude, acls, quotas, prefix, topic.SETTING, \
replication.factor, interval.ms and name."
)]
pub struct MirrorArgs {
    #[command(subcommand)]
    verb: Verb,
    #[command(flatten)]
    output: Output,
}

#[derive(Subcommand, Debug)]
enum Verb {
    /// List the mirrors that copy into this cluster
    List(Bootstrap),
    /// Check addresses, settings and permissions, and show what will not be copied; changes nothing
    Check(File),
    /// Copy records and group offsets until stopped; several processes share the work
    Run {
        #[command(flatten)]
        file: File,
        /// Serve /metrics and /health at this address; with `MILLRACE_HTTP_TOKEN` set, /metrics needs that bearer token
        #[arg(long, value_name = "HOST:PORT")]
        metrics: Option<String>,
    },
    /// Show the state and the lag of topics and groups
    Describe(Look),
    /// Wait until the topics have caught up, or until a group can start on the target
    Wait {
        #[command(flatten)]
        look: Look,
        /// Wait until this group has stopped at the source and has its offsets on the target; may be repeated
        #[arg(long, value_name = "ID")]
        group: Vec<String>,
        /// Give up after this time [default: never]
        #[arg(long, value_name = "MS")]
        timeout_ms: Option<u32>,
        /// Ignore the obstacles that `promote --force` ignores
        #[arg(long)]
        force: bool,
    },
    /// Make mirrored topics writable, after all records of the source are copied
    Promote {
        #[command(flatten)]
        change: Change,
        /// How long the source must receive no records before the promotion
        #[arg(long, value_name = "MS", default_value_t = 5_000)]
        quiet_ms: u32,
        /// Continue even if a topic is less safe than its source, keeps erased keys, may lack a tombstone or old records, or a listed topic does not exist
        #[arg(long)]
        force: bool,
        /// Change nothing: list all obstacles, the topics that still receive records, and the groups that still run at the source
        #[arg(long)]
        dry_run: bool,
    },
    /// Make mirrored topics writable immediately when the source is lost; records that were not
    /// copied are missing
    Failover(Change),
    /// Turn existing topics of the target into mirrored topics, which refuse producers
    Demote {
        #[command(flatten)]
        change: Change,
        /// Cancel a swap: the topics become writable again, unless the source has promoted its copies
        #[arg(long)]
        undo: bool,
        /// Continue even if the source's retention keeps fewer records, or the source's mirror is
        /// not ready for a swap
        #[arg(long, conflicts_with = "undo")]
        force: bool,
    },
    /// Write the new records of promoted topics back to the source, with the committed offsets of
    /// groups
    Return {
        #[command(flatten)]
        change: Change,
        /// Also return compacted topics that may have dropped a tombstone
        #[arg(long)]
        force: bool,
    },
}

#[derive(Args, Debug)]
struct File {
    /// The mirror's properties file
    file: PathBuf,
    #[command(flatten)]
    bootstrap: Bootstrap,
}

#[derive(Args, Debug)]
struct Look {
    #[command(flatten)]
    file: File,
    /// Only the topics whose whole name on the target matches; may be repeated
    #[arg(long, value_name = "REGEX")]
    topic: Vec<String>,
    /// Leave out the topics whose whole name on the target matches; may be repeated
    #[arg(long, value_name = "REGEX")]
    exclude: Vec<String>,
}

#[derive(Args, Debug)]
struct Change {
    #[command(flatten)]
    file: File,
    /// The topics whose whole name on the target matches; may be repeated
    #[arg(long, value_name = "REGEX", required = true)]
    topic: Vec<String>,
    /// Leave out the topics whose whole name on the target matches; may be repeated
    #[arg(long, value_name = "REGEX")]
    exclude: Vec<String>,
    /// Stop waiting after this time
    #[arg(long, value_name = "MS", default_value_t = 90_000)]
    timeout_ms: u32,
}

/// Runs `millrace mirror`. `begin_log` is called if the verb writes a log.
pub fn run(args: &MirrorArgs, begin_log: fn()) -> Result<(), Failure> {
    if matches!(args.verb, Verb::Run { .. }) {
        begin_log();
    }
    millrace_command_support::block_on(Box::pin(execute(&args.verb, args.output)))
}

async fn execute(verb: &Verb, output: Output) -> Result<(), Failure> {
    match verb {
        Verb::List(bootstrap) => Box::pin(list::run(bootstrap, output)).await?,
        Verb::Check(file) => {
            return print::outlook(output, &Box::pin(commands::check(&*file.open()?)).await?);
        }
        Verb::Run { file, metrics } => Box::pin(serve(&file.open()?, metrics.as_deref())).await?,
        Verb::Describe(Look { file, topic, exclude }) => {
            let order = order(topic, exclude, None, false)?;
            print::description(
                output,
                &Box::pin(commands::describe(&*file.open()?, &order)).await?,
            );
        }
        Verb::Wait { look, group, timeout_ms, force } => {
            let order = order(&look.topic, &look.exclude, *timeout_ms, *force)?;
            let mirror = look.file.open_both().await?;
            print::waited(output, group, &commands::wait(&mirror, &order, group).await?);
        }
        Verb::Promote { change, quiet_ms, force, dry_run } => {
            let quiet = Duration::from_millis((*quiet_ms).into());
            let (mirror, order) = change.open(*quiet_ms, *force).await?;
            if *dry_run {
                let found = Box::pin(commands::dry_run(&mirror, &order, quiet)).await?;
                return print::dry_run(output, &found);
            }
            print::promoted(output, &commands::promote(&mirror, &order, quiet).await?);
        }
        Verb::Failover(change) => {
            let order = order(&change.topic, &change.exclude, Some(change.timeout_ms), false)?;
            let mirror = change.file.open_with(false)?;
            mirror.here.look_up(&[]).await?;
            order.check_exclusions(&mirror, false).await?;
            let done = commands::failover(&mirror, &order).await?;
            print::failed_over(output, &done, &commands::noted_groups(&mirror, &order).await);
        }
        Verb::Demote { change, undo: true, .. } => {
            let (mirror, order) = change.open(0, false).await?;
            print::reopened(output, &Box::pin(commands::undo(&mirror, &order)).await?);
        }
        Verb::Demote { change, force, .. } => {
            let (mirror, order) = change.open(0, *force).await?;
            print::demoted(output, &commands::demote(&mirror, &order).await?);
        }
        Verb::Return { change, force } => {
            let (mirror, order) = change.open(0, *force).await?;
            print::returned(output, &Box::pin(commands::give_back(&mirror, &order)).await?);
        }
    }
    Ok(())
}

fn order(
    topics: &[String],
    excluded: &[String],
    timeout_ms: Option<u32>,
    is_forced: bool,
) -> Result<Order, Failure> {
    let limit = timeout_ms.map(|ms| Duration::from_millis(ms.into()));
    let mut order = Order::new(topics, limit, |what| eprintln!("{what}"))?;
    order.exclude(excluded)?;
    order.is_forced = is_forced;
    Ok(order)
}

async fn serve(mirror: &Arc<Mirror>, metrics: Option<&str>) -> Result<(), Failure> {
    let stop = Stop::on_signal();
    let process = Arc::new(Process::new(mirror));
    if let Some(address) = metrics {
        http::serve(mirror, process.clone(), address).await?;
    }
    let running = async {
        for note in commands::check_start(mirror).await? {
            tracing::warn!("{note}");
        }
        tracing::info!(mirror = mirror.settings.name, "the mirror is running");
        process.run().await;
        Ok::<(), Failure>(())
    };
    stop.or(Box::pin(running)).await?;
    process.leave().await;
    Ok(())
}

impl Change {
    /// Connects to both clusters. The command may take `extra_ms` longer than its timeout.
    async fn open(&self, extra_ms: u32, is_forced: bool) -> Result<(Arc<Mirror>, Order), Failure> {
        let timeout_ms = self.timeout_ms.saturating_add(extra_ms);
        let order = order(&self.topic, &self.exclude, Some(timeout_ms), is_forced)?;
        let mirror = self.file.open_both().await?;
        order.check_exclusions(&mirror, true).await?;
        Ok((mirror, order))
    }
}

impl File {
    fn open(&self) -> Result<Arc<Mirror>, Failure> {
        self.open_with(true)
    }

    /// For a command that waits out errors, so that a wrong address ends it at once.
    async fn open_both(&self) -> Result<Arc<Mirror>, Failure> {
        let mirror = self.open()?;
        mirror.here.look_up(&[]).await?;
        let advice = "check the source.* settings in the mirror's file; only failover works \
                      without a source";
        mirror.source.look_up(&[]).await.map_err(|error| error.advise(advice))?;
        Ok(mirror)
    }

    /// Reads the file. Without `needs_source` it does not open the source's key stores, which may be gone too.
    fn open_with(&self, needs_source: bool) -> Result<Arc<Mirror>, Failure> {
        let in_file =
            |failure: Failure| Failure::new(format!("{}: {failure}", self.file.display()));
        let mut given = GivenProperties::read(Some(&self.file))?;
        if !needs_source {
            given.take_all("source.");
        }
        given.resolve_providers().map_err(in_file)?;
        given.take_all("config.providers");
        let mut all = map_of(
            given
                .names()
                .map(|name| (name.to_owned(), given.peek(name).unwrap_or_default().to_owned())),
        );
        let [source, target] = ["source.", "target."]
            .map(|prefix| Vec::from_iter(all.extract_if(.., |name, _| name.starts_with(prefix))));
        let name = self.file.file_stem().unwrap_or_default().to_string_lossy();
        let settings = Settings::read(&name, &all).map_err(|error| in_file(error.into()))?;
        if needs_source && !source.iter().any(|(name, _)| name == "source.bootstrap.servers") {
            return Err(in_file(Failure::new(
                "source.bootstrap.servers is missing; set it to the brokers of the source cluster",
            )));
        }
        let here = client(&self.bootstrap, "target.", &target).map_err(in_file)?;
        let there = if needs_source {
            client(&Bootstrap::default(), "source.", &source).map_err(in_file)?
        } else {
            here.clone()
        };
        Ok(Mirror::new(settings, there, here))
    }
}

/// The client with these properties of the file, whose names begin with `prefix`.
fn client(
    bootstrap: &Bootstrap,
    prefix: &str,
    own: &[(String, String)],
) -> Result<ClusterClient, Failure> {
    let mut properties = GivenProperties::read(bootstrap.command_config.as_ref())?;
    own.iter().for_each(|(name, value)| properties.set(&name[prefix.len()..], value));
    properties.set_default("request.timeout.ms", REQUEST_TIMEOUT_MS);
    let client = bootstrap.cluster_with("mirror", &mut properties, None);
    let client = client.map_err(|failure| Failure::new(format!("in {prefix}*: {failure}")))?;
    if let Some((name, _)) =
        own.iter().find(|(name, _)| properties.peek(&name[prefix.len()..]).is_some())
    {
        return Err(Failure::new(format!(
            "{name} is misspelt or has no effect on a mirror's connections; correct or remove it"
        )));
    }
    properties.warn_of_unused();
    Ok(client)
}

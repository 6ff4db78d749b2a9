//! `millrace replicas verify`: finds replicas that lack acknowledged records, and heals them.
//!
//! [`examine`] reads the [`remote`] logs of a partition side by side ([`merge`]), and [`compare`]
//! turns their differences into [`findings`], which [`report`] words. [`repair`] has a damaged
//! replica copied again. All of it uses Kafka's APIs.
//!
//! - **No replica is removed unless another one has all that it has**, or the operator has said
//!   which one is right where the records do not show it.
//! - **Memory does not grow with a log**; see [`limits`].

mod compare;
mod examine;
mod findings;
mod limits;
mod merge;
mod offsets;
mod remote;
mod repair;
mod report;

use std::collections::BTreeSet;
use std::path::PathBuf;

use clap::{Args, Subcommand};
use futures::{StreamExt, stream};
use millrace_client::{ClusterClient, TopicPartition};
use millrace_command_support::connect::Bootstrap;
use millrace_command_support::failure::{Failure, refuse_if};
use millrace_command_support::output::Output;
use millrace_command_support::progress::Progress;
use millrace_command_support::stop::Stop;
use millrace_command_support::topic_filter::TopicFilter;
use millrace_model::{BrokerId, map_of};
use serde_json::json;

use crate::admin::partition_name;
use crate::commands::moves::state_file::StateFile;
use examine::{Examined, Examiner};
use repair::Repair;

/// The exit code if nothing is found damaged, but a replica was not compared.
const INCOMPLETE: u8 = 2;

/// Look after the replicas of partitions.
#[derive(Args, Debug)]
pub struct ReplicasArgs {
    #[command(subcommand)]
    verb: Verb,
    #[command(flatten)]
    output: Output,
}

#[derive(Subcommand, Debug)]
enum Verb {
    /// Compare the records of each partition's replicas, and report replicas with missing records
    Verify(VerifyArgs),
}

#[derive(Args, Debug)]
struct VerifyArgs {
    #[command(flatten)]
    bootstrap: Bootstrap,
    /// Only the topics whose whole name matches; may be repeated [default: all, also internal ones]
    #[arg(long, value_name = "REGEX")]
    topic: Vec<String>,
    /// Only the partitions with these numbers
    #[arg(long, value_name = "NUMBER,...", value_delimiter = ',', requires = "topic")]
    partition: Vec<i32>,
    /// Topics that were compacted in the past, but no longer are
    #[arg(long, value_name = "REGEX")]
    once_compacted: Option<String>,
    /// Copy each damaged replica again from an intact replica, and verify the result
    #[arg(long)]
    repair: bool,
    /// The broker whose replica is correct, for cases where the comparison cannot decide
    #[arg(long, value_name = "ID", requires_all = ["repair", "topic"])]
    trust: Option<i32>,
    /// The file in which a repair records the replicas that it must add back
    #[arg(long, value_name = "FILE", default_value = "millrace-repair.json")]
    state_file: PathBuf,
}

/// The partitions of a run, by what is known of them.
#[derive(Default)]
struct Tally {
    examined: usize,
    damaged: BTreeSet<TopicPartition>,
    /// The partitions with a replica that was not compared, or with an unfinished repair.
    incomplete: BTreeSet<TopicPartition>,
    repaired: usize,
}

/// Runs `millrace replicas verify`.
///
/// # Errors
/// With exit code 1 if a partition stays damaged, else with 2 if a replica was not compared.
pub async fn run(args: ReplicasArgs) -> Result<(), Failure> {
    let Verb::Verify(verify) = args.verb;
    let output = args.output;
    refuse_if(
        verify.repair && verify.once_compacted.is_some() && verify.trust.is_none(),
        "With --once-compacted, a lost record looks like a compacted one, so a repair could drop \
         its only copy. Compare the replicas without that option, and specify the correct broker \
         with --trust.",
    )?;
    let cluster = verify.bootstrap.cluster("replicas")?;
    let cluster_id = cluster.refresh(Some(&[]), false).await?.cluster_id.unwrap_or_default();
    let mut file = StateFile::open(verify.state_file.clone(), cluster_id)?;
    let names = choose(&cluster, &verify).await?;
    let once_compacted = verify.once_compacted.as_deref().map(TopicFilter::new).transpose()?;
    let examiner = Examiner { cluster, once_compacted, progress: Progress::bytes("read", None) };
    let begun = file.notes.partitions.iter().map(|origin| (origin.topic.clone(), origin.partition));
    let mut tally = Tally { incomplete: begun.collect(), ..Tally::default() };
    let mut repairer = Repairer { examiner: &examiner, args: &verify, output, stop: None };
    // A partition that lacks a replica does not wait for the reading of all others.
    for name in tally.incomplete.clone() {
        if verify.repair {
            repairer.repair(&name, &mut file, &mut tally).await?;
        } else {
            let name = partition_name(&name);
            let path = file.path().display();
            eprintln!("WARN: {path} has an unfinished repair of {name}; --repair continues it.");
        }
    }
    let examining = Box::pin(examine_all(&examiner, &names, &mut tally, output));
    match &repairer.stop {
        Some(stop) => stop.or(examining).await.and_then(|()| stop.verdict())?,
        None => examining.await?,
    }
    for name in tally.damaged.clone().iter().filter(|_| verify.repair) {
        repairer.repair(name, &mut file, &mut tally).await?;
    }
    drop(examiner);
    tally.conclude(verify.repair, output)
}

/// The partitions that the options name.
async fn choose(
    cluster: &ClusterClient,
    args: &VerifyArgs,
) -> Result<Vec<TopicPartition>, Failure> {
    let mut chosen = Vec::new();
    if args.topic.is_empty() {
        chosen = cluster.find_topics("", &|_, _| true).await?;
    }
    for text in &args.topic {
        let filter = TopicFilter::new(text)?;
        let matching =
            cluster.find_topics(filter.prefix(), &|name, _| filter.matches(name)).await?;
        refuse_if(matching.is_empty(), format!("--topic {text} matches no topic of the cluster."))?;
        chosen.extend(matching);
    }
    let mut names = Vec::new();
    for (topic, found) in map_of(chosen.iter().map(|found| (&found.name, found))) {
        names.extend(found.partitions.iter().map(|partition| (topic.clone(), partition.index)));
    }
    for wanted in &args.partition {
        let exists = names.iter().any(|(_, index)| index == wanted);
        refuse_if(!exists, format!("No selected topic has a partition {wanted}."))?;
    }
    names.retain(|(_, index)| args.partition.is_empty() || args.partition.contains(index));
    Ok(names)
}

async fn examine_all(
    examiner: &Examiner,
    names: &[TopicPartition],
    tally: &mut Tally,
    output: Output,
) -> Result<(), Failure> {
    let jobs = names.iter().map(async |name| {
        let examined = Box::pin(examiner.examine(name)).await;
        examined
            .map_err(|why| Failure::new(format!("Cannot verify {}: {why}", partition_name(name))))
    });
    let mut outcomes = stream::iter(jobs).buffer_unordered(limits::CONCURRENCY);
    while let Some(outcome) = outcomes.next().await {
        let Some(examined) = outcome? else { continue };
        examiner.progress.suspend(|| report::print(&examined, output));
        tally.examined += 1;
        tally.note(&examined);
    }
    Ok(())
}

/// What the repairs of one run share.
struct Repairer<'a> {
    examiner: &'a Examiner,
    args: &'a VerifyArgs,
    output: Output,
    /// Listens for signals from the first repair on. Until then, a signal ends the process at once.
    stop: Option<Stop>,
}

impl Repairer<'_> {
    /// Repairs one partition, or says why not. Fails only if a signal has come.
    async fn repair(
        &mut self,
        name: &TopicPartition,
        file: &mut StateFile,
        tally: &mut Tally,
    ) -> Result<(), Failure> {
        let examiner = self.examiner;
        let output = self.output;
        let stop = self.stop.get_or_insert_with(Stop::on_signal);
        let was_begun = tally.incomplete.contains(name) && !tally.damaged.contains(name);
        // `--trust` holds for the chosen partitions, not for those of an earlier run.
        let trusted = self.args.trust.filter(|_| !was_begun).map(BrokerId);
        let repair = Repair { examiner, name, trusted, stop, output };
        match Box::pin(repair.run(file)).await {
            Ok(examined) if examined.is_damaged() => {
                let why = "no replica has the records that are still missing";
                repair.tell(why, json!({"event": "not_repaired", "reason": why}));
            }
            Ok(_) => {
                repair.tell("all replicas are intact now", json!({"event": "repaired"}));
                tally.damaged.remove(name);
                tally.incomplete.remove(name);
                tally.repaired += 1;
            }
            Err(_) if !stop.is_set() && matches!(examiner.state(name).await, Ok(None)) => {
                tally.damaged.remove(name);
                tally.incomplete.remove(name);
                repair.forget(file)?;
            }
            Err(why) => {
                let document = json!({"event": "not_repaired", "reason": why.message});
                repair.tell(&format!("not repaired: {why}"), document);
            }
        }
        match stop.exit_code() {
            None => Ok(()),
            Some(code) => {
                let text = "Stopped; a copy that has already started continues. Run the command \
                            again to finish.";
                Err(Failure::new(text).with_exit_code(code))
            }
        }
    }
}

impl Tally {
    fn note(&mut self, examined: &Examined) {
        if examined.is_damaged() {
            self.damaged.insert(examined.name.clone());
        }
        if !examined.unread.is_empty() {
            self.incomplete.insert(examined.name.clone());
        }
    }

    fn conclude(&self, has_repaired: bool, output: Output) -> Result<(), Failure> {
        let Tally { examined, repaired, .. } = *self;
        let damaged = self.damaged.len();
        let incomplete = self.incomplete.len();
        let advice = if damaged > 0 && !has_repaired {
            " --repair copies a damaged replica again if another replica is intact."
        } else {
            ""
        };
        output.print(
            format!(
                "Verified {examined} partition(s): {damaged} damaged, {repaired} repaired, \
                 {incomplete} incomplete.{advice}"
            ),
            &json!({
                "event": "summary", "partitions": examined, "damaged": damaged,
                "repaired": repaired, "incomplete": incomplete,
            }),
        );
        match (damaged, incomplete) {
            (0, 0) => Ok(()),
            (0, _) => Err(Failure::silent(INCOMPLETE)),
            _ => Err(Failure::silent(1)),
        }
    }
}

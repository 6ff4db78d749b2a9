//! `millrace streams-application-reset`: moves the offsets of a Kafka Streams application and deletes
//! its internal topics, with the options and the output of Kafka's `StreamsResetter`.

mod members;
mod offsets;

use std::path::PathBuf;
use std::sync::LazyLock;

use clap::Args;
use millrace_client::ClusterClient;
use millrace_command_support::connect::Bootstrap;
use millrace_command_support::failure::{self, Failure};
use millrace_command_support::java;
use millrace_command_support::output::Output;
use millrace_command_support::progress::Progress;
use regex::Regex;
use serde_json::json;

use crate::plan_file;

/// A regular expression for the endings of the names of the topics that Kafka Streams creates.
const INTERNAL_ENDINGS: &str = "-(changelog|repartition|subscription-(registration|response)-topic|\
    KTABLE-FK-JOIN-SUBSCRIPTION-(REGISTRATION|RESPONSE)-[0-9]+-topic)$";

/// Make a Kafka Streams application process its input again.
#[derive(Args, Debug)]
#[command(
    after_help = "Stop the application first, and delete its state.dir afterwards. Output topics \
                  are not changed."
)]
pub struct StreamsResetArgs {
    #[command(flatten)]
    bootstrap: Bootstrap,
    /// The older name of --bootstrap-server
    #[arg(long, hide = true, conflicts_with = "bootstrap_server")]
    bootstrap_servers: Option<String>,
    /// The older name of --command-config
    #[arg(long, value_name = "FILE", conflicts_with = "command_config")]
    config_file: Option<PathBuf>,
    /// The application.id
    #[arg(long, value_name = "ID")]
    application_id: String,
    /// Reset the offsets of these input topics; by default to the earliest offset
    #[arg(long, value_name = "TOPIC,...", value_delimiter = ',')]
    input_topics: Vec<String>,
    /// Topics that the application writes and reads; their offsets are moved to the end
    #[arg(long, value_name = "TOPIC,...", value_delimiter = ',')]
    intermediate_topics: Vec<String>,
    /// Delete only these internal topics
    #[arg(long, value_name = "TOPIC,...", value_delimiter = ',')]
    internal_topics: Vec<String>,
    #[command(flatten)]
    target: offsets::Target,
    /// Remove members that are left in the group
    #[arg(long)]
    force: bool,
    /// Show only what would be done
    #[arg(long)]
    dry_run: bool,
    /// Apply the reset (the default); accepted for compatibility with Kafka 2
    #[arg(long, hide = true, conflicts_with = "dry_run")]
    execute: bool,
    #[command(flatten)]
    output: Output,
}

/// Runs the command. It ends with 1 if a topic is missing, after it has reset the others.
pub async fn run(mut args: StreamsResetArgs) -> Result<(), Failure> {
    let bootstrap = Bootstrap {
        bootstrap_server: args
            .bootstrap
            .bootstrap_server
            .take()
            .or_else(|| args.bootstrap_servers.take()),
        command_config: args.bootstrap.command_config.take().or_else(|| args.config_file.take()),
    };
    let cluster = bootstrap.cluster("streams-application-reset")?;
    match reset(&cluster, &args).await {
        Ok(missing) if missing.is_empty() => Ok(()),
        Ok(missing) => {
            let reason = format!("These topics do not exist: {}", java::list(missing));
            Err(Failure::new(reason).or_stock(|_| Failure::silent(1)))
        }
        Err(failure) => Err(failure.with_stock_prefix("ERROR: ")),
    }
}

/// Resets the application. Returns the given topics that do not exist.
async fn reset<'a>(
    cluster: &ClusterClient,
    args: &'a StreamsResetArgs,
) -> Result<Vec<&'a String>, Failure> {
    let output = args.output;
    members::ensure_none(cluster, args).await?;
    let mut topics = Vec::from_iter(cluster.list_topics().await?.into_iter().map(|(name, _)| name));
    java::sort_as_hash_map(&mut topics, |name| java::string_hash(name));
    if args.dry_run {
        output.line("----Dry run displays the actions which will be performed when running Streams Reset Tool----");
    }
    let missing = announce(args, &topics);
    // Unlike Kafka's tool, check the list of internal topics before any offset changes.
    let internal = internal_topics(args, &topics)?;
    let plan = offsets::plan(cluster, args, &topics).await?;
    if !plan.is_empty() {
        if !args.dry_run {
            cluster.commit_offsets(&args.application_id, &plan).await?;
        }
        output.line("Done.");
    }
    let origin = if args.internal_topics.is_empty() { "inferred" } else { "specified" };
    output.line(format!("Deleting {origin} internal topics {}", java::list(&internal)));
    if !args.dry_run {
        delete(cluster, &internal).await?;
    }
    let offsets = plan_file::to_json(&plan);
    output.print("Done.", &json!({"executed": !args.dry_run, "offsets": offsets, "internalTopics": internal, "missingTopics": missing}));
    Ok(missing)
}

/// Names the topics whose offsets are moved, and returns those that do not exist.
fn announce<'a>(args: &'a StreamsResetArgs, existing: &[String]) -> Vec<&'a String> {
    let output = args.output;
    let input = &args.input_topics;
    let intermediate = &args.intermediate_topics;
    if input.is_empty() && intermediate.is_empty() {
        output.line("No input or intermediate topics specified. Skipping seek.");
    }
    for (action, topics) in
        [("Reset-offsets for input", input), ("Seek-to-end for intermediate", intermediate)]
    {
        if !topics.is_empty() {
            output.line(format!("{action} topics {}", java::list(topics)));
        }
    }
    let mut all_missing = Vec::new();
    for (kind, label, topics) in
        [("input", "Topic: ", input), ("intermediate", "Topic:", intermediate)]
    {
        let missing = Vec::from_iter(topics.iter().filter(|topic| !existing.contains(topic)));
        if !missing.is_empty() {
            output.line(format!("Following {kind} topics are not found, skipping them"));
        }
        missing.iter().for_each(|topic| output.line(format!("{label}{topic}")));
        all_missing.extend(missing);
    }
    all_missing
}

/// Whether Kafka Streams would give this name to an internal topic of the application.
pub(crate) fn is_internal(topic: &str, application: &str) -> bool {
    static ENDING: LazyLock<Regex> =
        LazyLock::new(|| Regex::new(INTERNAL_ENDINGS).expect("the expression is well formed"));
    topic.strip_prefix(application).is_some_and(|rest| rest.starts_with('-'))
        && ENDING.is_match(topic)
}

/// The topics to delete. An input topic stays even if its name looks internal (KAFKA-7930).
fn internal_topics(args: &StreamsResetArgs, existing: &[String]) -> Result<Vec<String>, Failure> {
    let mut inferred = existing.to_vec();
    inferred.retain(|topic| {
        let is_given =
            args.input_topics.contains(topic) || args.intermediate_topics.contains(topic);
        !is_given && is_internal(topic, &args.application_id)
    });
    if !args.internal_topics.iter().all(|topic| inferred.contains(topic)) {
        return Err(Failure::new(java::with_class(
            "java.lang.IllegalArgumentException",
            "Invalid topic specified in the --internal-topics option. Ensure that the topics \
             specified are all internal topics. Do a dry run without the --internal-topics option to \
             see the list of all internal topics that can be deleted.",
        )));
    }
    Ok(if args.internal_topics.is_empty() { inferred } else { args.internal_topics.clone() })
}

async fn delete(cluster: &ClusterClient, topics: &[String]) -> Result<(), Failure> {
    let progress = Progress::new("deleting topics", Some(topics.len() as u64));
    let mut outcome = Ok(());
    for topic in topics {
        if let Err(error) = cluster.delete_topic(topic).await {
            let error = java::exception(&error);
            failure::defer(format!("Cannot delete the topic {topic}: {error}"), || {
                progress.suspend(|| eprintln!("ERROR: deleting topic {topic}\n{error}"));
                outcome = Err(Failure::new(
                    "java.lang.RuntimeException: Encountered an error deleting one or more topics",
                ));
            });
        }
        progress.advance(1);
    }
    outcome
}

//! `millrace topics`: creates, lists, describes, alters and deletes topics, with the options and the
//! output of `kafka-topics.sh`.

mod describe;
mod factor;

use std::collections::{BTreeMap, BTreeSet};

use clap::{ArgAction, Args};
use millrace_client::admin::MAX_TOPICS_PER_REQUEST;
use millrace_client::admin::pages::name_of;
use millrace_client::{ClientError, ClusterClient, NewTopic};
use millrace_command_support::connect::Bootstrap;
use millrace_command_support::failure::Failure;
use millrace_command_support::output::Output;
use millrace_command_support::progress::Progress;
use millrace_command_support::properties::warn_of_options;
use millrace_command_support::topic_filter::TopicFilter;
use millrace_command_support::{dialect, java};
use millrace_model::{BrokerId, ErrorCode, TopicId};
use serde_json::json;

use crate::admin::not_a_number;
use crate::commands::moves::job::Pace;

/// Create, list, describe, alter or delete topics.
#[derive(Args, Debug)]
pub struct TopicsArgs {
    #[command(flatten)]
    bootstrap: Bootstrap,
    #[command(flatten)]
    action: Action,
    /// The topic; a regular expression except with --create
    #[arg(long, value_name = "TOPIC")]
    topic: Option<String>,
    /// With --describe: the topic's id
    #[arg(long, value_name = "TOPIC-ID")]
    topic_id: Option<TopicId>,
    /// The number of partitions
    #[arg(long, value_name = "N")]
    partitions: Option<i32>,
    /// The number of replicas of each partition
    #[arg(long, value_name = "N")]
    replication_factor: Option<i32>,
    /// The brokers of each partition, as 1:2,2:3 for two partitions of two replicas
    #[arg(long, value_name = "ID:ID,ID:ID,...")]
    replica_assignment: Option<String>,
    /// A setting of the new topic, overriding the cluster's default; may be repeated
    #[arg(long, value_name = "NAME=VALUE", action = ArgAction::Append)]
    config: Vec<String>,
    /// Do nothing if the topic does not exist
    #[arg(long)]
    if_exists: bool,
    /// Do nothing if the topic already exists
    #[arg(long)]
    if_not_exists: bool,
    /// Exclude internal topics
    #[arg(long)]
    exclude_internal: bool,
    #[command(flatten)]
    pace: Pace,
    #[command(flatten)]
    only: describe::Only,
    /// The maximum number of partitions in one response from a broker
    #[arg(long, value_name = "N", default_value_t = 2000, value_parser = clap::value_parser!(i32).range(1..))]
    partition_size_limit_per_response: i32,
    #[arg(long, hide = true)]
    delete_config: Vec<String>,
    /// Ignored; accepted for compatibility with Kafka 2
    #[arg(long, hide = true)]
    force: bool,
    #[arg(long, hide = true)]
    disable_rack_aware: bool,
    #[command(flatten)]
    output: Output,
}

#[derive(Args, Debug)]
struct Action {
    /// Create a topic
    #[arg(long)]
    create: bool,
    /// List the names of all topics
    #[arg(long)]
    list: bool,
    /// Show partitions, leaders, replicas and settings
    #[arg(long)]
    describe: bool,
    /// Increase the number of partitions of a topic, or change its replication factor
    #[arg(long)]
    alter: bool,
    /// Delete topics
    #[arg(long)]
    delete: bool,
}

/// Why an action failed.
enum Error {
    Cluster(ClientError),
    Arguments(Failure),
}

impl From<ClientError> for Error {
    fn from(error: ClientError) -> Error {
        Error::Cluster(error)
    }
}

impl From<Failure> for Error {
    fn from(failure: Failure) -> Error {
        Error::Arguments(failure)
    }
}

/// Runs the command. In Kafka's dialect an error goes to standard output, and with the class of its
/// exception to standard error.
pub async fn run(args: TopicsArgs) -> Result<(), Failure> {
    let action = args.action.name()?;
    if !args.delete_config.is_empty() {
        eprintln!(
            "delete-config option is no longer supported and deprecated since version 4.0. The \
             config will be fully removed in future releases."
        );
    }
    warn_of_options(&[("disable-rack-aware", args.disable_rack_aware)]);
    check_required(&args)?;
    check_conflicts(&args, action)?;
    let cluster = args.bootstrap.cluster("topics")?;
    let (message, logged) = match act(&cluster, &args).await {
        Ok(()) => return Ok(()),
        Err(Error::Cluster(error)) => (java::message(&error), java::exception(&error)),
        Err(Error::Arguments(failure)) => (failure.message.clone(), failure.message),
    };
    Err(Failure::new(logged).or_stock(|logged| {
        args.output.line(format!("Error while executing topic command : {message}"));
        logged.with_stock_prefix("ERROR ")
    }))
}

impl Action {
    fn name(&self) -> Result<&'static str, Failure> {
        let mut given = vec![
            ("create", self.create),
            ("list", self.list),
            ("describe", self.describe),
            ("alter", self.alter),
            ("delete", self.delete),
        ];
        given.retain(|(_, is_given)| *is_given);
        match given[..] {
            [(name, _)] => Ok(name),
            _ => Err(Failure::new(
                "Command must include exactly one action: --list, --describe, --create, --alter or --delete",
            )),
        }
    }
}

fn check_required(args: &TopicsArgs) -> Result<(), Failure> {
    let action = &args.action;
    if action.describe && args.if_exists && args.topic.is_none() && args.topic_id.is_none() {
        Err(Failure::new("--topic or --topic-id is required to describe a topic"))
    } else if !action.list && !action.describe && args.topic.is_none() {
        Err(Failure::missing("topic"))
    } else if action.alter && !args.config.is_empty() {
        let own = "topics alter changes only the partitions and replicas; for settings, use \
                   `millrace configs --alter --topic NAME --add-config NAME=VALUE`.";
        Err(Failure::new(own).or_stock(|_| {
            Failure::new(
                "Option combination \"[[bootstrap-server], [config]]\" can't be used with option \
             \"[alter]\" (To alter topic configurations, the kafka-configs tool can be used.)",
            )
        }))
    } else if action.alter && args.partitions.is_none() && args.replication_factor.is_none() {
        Err(Failure::missing("partitions"))
    } else {
        Ok(())
    }
}

fn check_conflicts(args: &TopicsArgs, action: &str) -> Result<(), Failure> {
    let filter = args.only.partition_filter();
    let is_assigned = args.replica_assignment.is_some();
    // Kafka's tool cannot change the replication factor.
    let with_factor: &[&str] = if dialect::is_stock() { &["create"] } else { &["create", "alter"] };
    let actions_of_options: [(&str, bool, &[&str]); _] = [
        ("config", !args.config.is_empty(), &["create"]),
        ("partitions", args.partitions.is_some(), &["create", "alter"]),
        ("replication-factor", args.replication_factor.is_some(), with_factor),
        ("throttle", args.pace.throttle.is_some(), &["alter"]),
        ("batch", args.pace.batch.is_some(), &["alter"]),
        ("replica-assignment", is_assigned, &["create", "alter"]),
        (filter.unwrap_or_default(), filter.is_some(), &["describe"]),
        ("topics-with-overrides", args.only.topics_with_overrides, &["describe"]),
        ("if-exists", args.if_exists, &["alter", "delete", "describe"]),
        ("if-not-exists", args.if_not_exists, &["create"]),
        ("exclude-internal", args.exclude_internal, &["list", "describe"]),
    ];
    for (option, is_given, actions) in actions_of_options {
        if is_given && !actions.contains(&action) {
            return Err(Failure::conflict(option, action));
        }
    }
    let number = args
        .partitions
        .map(|_| "partitions")
        .or_else(|| args.replication_factor.map(|_| "replication-factor"));
    match (number, filter) {
        (Some(number), _) if is_assigned && args.action.create => {
            Err(Failure::conflict("replica-assignment", number))
        }
        (_, Some(filter)) if args.only.topics_with_overrides => {
            Err(Failure::conflict(filter, "topics-with-overrides"))
        }
        _ => Ok(()),
    }
}

async fn act(cluster: &ClusterClient, args: &TopicsArgs) -> Result<(), Error> {
    let assignment = args.replica_assignment.as_deref().map(parse_assignment).transpose()?;
    let assignment = assignment.unwrap_or_default();
    if args.action.create {
        return create(cluster, args, assignment).await;
    }
    let names = matching(cluster, args).await?;
    if args.action.list {
        args.output.print(names.join("\n"), &json!(names));
        return Ok(());
    }
    if args.action.describe {
        return Ok(describe::describe(cluster, args, names).await?);
    }
    let progress = Progress::new("topics", Some(names.len() as u64));
    if args.action.delete {
        for some in names.chunks(MAX_TOPICS_PER_REQUEST) {
            if some.len() == names.len() {
                cluster.delete_topics(some).await?.into_iter().collect::<Result<(), _>>()?;
            } else {
                // A long deletion outlasts a change of the controller.
                cluster.retry("the deletion", || delete_remaining(cluster, some)).await?;
            }
            progress.advance(some.len() as u64);
        }
    } else if let Some(count) = args.partitions {
        for name in &names {
            let existing = cluster.fetch_topic(name, false).await?.partitions.len();
            let added = assignment.get(existing..).unwrap_or_default();
            cluster.create_partitions(name, count, added).await?;
            progress.advance(1);
        }
    }
    drop(progress);
    if let Some(wanted) = args.replication_factor.filter(|_| !names.is_empty()) {
        Box::pin(factor::change(cluster, &names, wanted, args.pace, args.output)).await?;
    }
    let done = if args.action.delete { "deleted" } else { "altered" };
    args.output.json(&json!({done: names}));
    Ok(())
}

/// Deletes those of the topics that an earlier try has not deleted.
async fn delete_remaining(cluster: &ClusterClient, names: &[String]) -> Result<(), ClientError> {
    let mut errors = cluster.delete_topics(names).await?.into_iter().filter_map(Result::err);
    errors
        .find(|error| error.code() != Some(ErrorCode::UnknownTopicOrPartition))
        .map_or(Ok(()), Err)
}

async fn create(
    cluster: &ClusterClient,
    args: &TopicsArgs,
    assignment: Vec<Vec<BrokerId>>,
) -> Result<(), Error> {
    let name = args.topic.as_deref().ok_or_else(|| Failure::missing("topic"))?;
    let configs = parse_configs(&args.config)?;
    if name.contains(['.', '_']) {
        args.output.note(
            "WARNING: Due to limitations in metric names, topics with a period ('.') or underscore \
             ('_') could collide. To avoid issues it is best to use either, but not both.",
        );
    }
    let replication_factor = match args.replication_factor.map(i16::try_from) {
        None => None,
        Some(Ok(factor @ 1..)) => Some(factor),
        Some(_) => {
            Err(Failure::new("The replication factor must be between 1 and 32767 inclusive"))?
        }
    };
    let partitions = args.partitions;
    if partitions.is_some_and(|count| count < 1) {
        return Err(Failure::new("The partitions must be greater than 0").into());
    }
    let new =
        NewTopic { name: name.to_owned(), partitions, replication_factor, assignment, configs };
    match cluster.create_topic(&new).await {
        Ok(()) => args.output.print(format!("Created topic {name}."), &json!({"created": [name]})),
        Err(error) if args.if_not_exists && error.code() == Some(ErrorCode::TopicAlreadyExists) => {
            args.output.json(&json!({"created": []}));
        }
        Err(error) => return Err(error.into()),
    }
    Ok(())
}

/// Settings of a new topic, given as `NAME=VALUE`.
pub fn parse_configs(given: &[String]) -> Result<BTreeMap<String, String>, Failure> {
    let parse = |pair: &String| {
        let (name, value) = pair.split_once('=')?;
        Some((name.trim().to_owned(), value.trim().to_owned()))
    };
    let pairs: Option<BTreeMap<_, _>> = given.iter().map(parse).collect();
    pairs.ok_or_else(|| {
        Failure::new(
            "requirement failed: Invalid topic config: all configs to be added must be in the \
             format \"key=val\".",
        )
    })
}

fn parse_assignment(text: &str) -> Result<Vec<Vec<BrokerId>>, Failure> {
    let broker = |id: &str| id.parse().map(BrokerId).map_err(|_| not_a_number(id));
    let mut assignment: Vec<Vec<BrokerId>> = Vec::new();
    for (index, brokers) in text.split_terminator(',').enumerate() {
        let replicas: Vec<BrokerId> =
            brokers.split(':').map(str::trim).map(broker).collect::<Result<_, _>>()?;
        let mut seen = BTreeSet::new();
        if let Some(twice) = replicas.iter().find(|id| !seen.insert(**id)) {
            return Err(Failure::new(format!(
                "Partition replica lists may not contain duplicate entries: {twice}"
            )));
        }
        if assignment.first().is_some_and(|first| first.len() != replicas.len()) {
            return Err(Failure::new(format!(
                "Partition {index} has different replication factor: {}",
                java::list(replicas)
            )));
        }
        assignment.push(replicas);
    }
    Ok(assignment)
}

/// The topics that the id or the filter names; an error if there are none and that matters.
async fn matching(cluster: &ClusterClient, args: &TopicsArgs) -> Result<Vec<String>, Error> {
    let id = args.topic_id.filter(|id| args.action.describe && !id.0.is_zero());
    let filter = args.topic.as_deref().map(TopicFilter::new).transpose()?;
    let mut names = Vec::new();
    let prefix = filter.as_ref().filter(|_| id.is_none()).map_or("", TopicFilter::prefix);
    let mut pages = cluster.topic_pages(prefix);
    while let Some(page) = pages.next_page().await? {
        let wanted = page.into_iter().filter(|topic| {
            let is_named = match id {
                Some(id) => topic.topic_id == id.0,
                None => filter.as_ref().is_none_or(|filter| filter.matches(name_of(topic))),
            };
            is_named && !(args.exclude_internal && topic.is_internal)
        });
        names.extend(wanted.filter_map(|topic| topic.name));
    }
    let wanted = id.map(|id| format!("TopicId '{id}'"));
    match wanted.or_else(|| args.topic.as_ref().map(|topic| format!("Topic '{topic}'"))) {
        Some(wanted) if names.is_empty() && !args.if_exists && !args.action.list => {
            // The user knows the name without the escapes of a regular expression.
            let name = wanted.replace("\\.", ".");
            let own = Failure::new(format!("{name} does not exist; see `millrace topics list`."));
            Err(own
                .or_stock(|_| Failure::new(format!("{wanted} does not exist as expected")))
                .into())
        }
        _ => Ok(names),
    }
}

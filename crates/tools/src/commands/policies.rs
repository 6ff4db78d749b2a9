//! `millrace policies`: sets, lists and deletes topic policies.

use clap::{Args, Subcommand};
use millrace_client::admin::policies::Rules;
use millrace_client::{ClientError, ClusterClient};
use millrace_command_support::connect::Bootstrap;
use millrace_command_support::explanation::quoted;
use millrace_command_support::failure::Failure;
use millrace_command_support::output::Output;
use millrace_command_support::policies::{document, violation_text};
use millrace_model::{ErrorCode, policy_rules as names};
use millrace_protocol::messages::describe_policies_response::DescribedPolicy;
use serde_json::{Value, json};

/// Limit the topics with a name prefix: their replicas, partitions, settings and names.
#[derive(Args, Debug)]
pub struct PoliciesArgs {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Subcommand, Debug)]
enum Verb {
    /// Create a policy, or replace all its rules
    Set(Box<SetArgs>),
    /// Show the policies, and the existing topics that violate them
    List(ListArgs),
    /// Delete a policy; its topics stay
    Delete(NamedArgs),
}

#[derive(Args, Debug)]
struct SetArgs {
    #[command(flatten)]
    policy: NamedArgs,
    /// The policy covers the topics whose names begin with this; '' covers all topics
    #[arg(long, value_name = "TEXT")]
    prefix: String,
    /// The policy does not cover the topics whose whole names match this
    #[arg(long, value_name = "REGEX")]
    exclude: Option<String>,
    /// The whole name of a new topic must match this
    #[arg(long, value_name = "REGEX")]
    name_pattern: Option<String>,
    /// The fewest replicas of a partition
    #[arg(long, value_name = "N")]
    min_replicas: Option<u32>,
    /// The most partitions of one topic
    #[arg(long, value_name = "N")]
    max_partitions: Option<u32>,
    /// The most partitions of all covered topics together
    #[arg(long, value_name = "N")]
    max_total_partitions: Option<u32>,
    /// The lowest value of a topic setting; may be repeated
    #[arg(long, value_name = "NAME=VALUE")]
    min: Vec<String>,
    /// The highest value of a topic setting, where -1 counts as unlimited; may be repeated
    #[arg(long, value_name = "NAME=VALUE")]
    max: Vec<String>,
    /// The only value of a topic setting; may be repeated
    #[arg(long, value_name = "NAME=VALUE")]
    require: Vec<String>,
    /// Refuse the deletion of the covered topics
    #[arg(long)]
    protect: bool,
}

#[derive(Args, Debug)]
struct ListArgs {
    /// Show only the rules for this topic name; this needs no permission on the cluster
    #[arg(long, value_name = "NAME")]
    topic: Option<String>,
    #[command(flatten)]
    options: Options,
}

#[derive(Args, Debug)]
struct NamedArgs {
    /// The name of the policy
    name: String,
    #[command(flatten)]
    options: Options,
}

#[derive(Args, Debug)]
struct Options {
    #[command(flatten)]
    bootstrap: Bootstrap,
    #[command(flatten)]
    output: Output,
}

/// Runs `millrace policies`.
pub async fn run(args: PoliciesArgs) -> Result<(), Failure> {
    match args.verb {
        Verb::Set(args) => set(&args).await,
        Verb::List(ListArgs { topic: Some(topic), options }) => list_of(&topic, &options).await,
        Verb::List(ListArgs { topic: None, options }) => list(&options).await,
        Verb::Delete(args) => delete(&args).await,
    }
}

async fn set(args: &SetArgs) -> Result<(), Failure> {
    let NamedArgs { name, options: Options { bootstrap, output } } = &args.policy;
    let cluster = bootstrap.cluster("policies")?;
    cluster.alter_policy(name, Some(&args.rules())).await?;
    output.line(format!("Set the policy {name}."));
    for policy in describe(&cluster).await?.iter().filter(|policy| policy.name == *name) {
        output.print(text(policy), &document(policy));
    }
    Ok(())
}

async fn list(Options { bootstrap, output }: &Options) -> Result<(), Failure> {
    let policies = describe(&bootstrap.cluster("policies")?).await.map_err(|error| match error
        .code()
    {
        Some(ErrorCode::ClusterAuthorizationFailed) => Failure::new(
            "listing all policies needs Describe on the cluster; to see the rules for one of your \
                 topics, add --topic NAME",
        ),
        _ => error.into(),
    })?;
    let text = match policies.is_empty() {
        true => "The cluster has no topic policy.".to_owned(),
        false => Vec::from_iter(policies.iter().map(text)).join("\n\n"),
    };
    output.print(text, &json!({"policies": Value::from_iter(policies.iter().map(document))}));
    Ok(())
}

async fn list_of(topic: &str, Options { bootstrap, output }: &Options) -> Result<(), Failure> {
    let policies = bootstrap.cluster("policies")?.policies_of(topic).await?;
    let lines = policies.iter().map(|policy| format!("{}: {}", policy.name, options(policy)));
    let text = match policies.is_empty() {
        true => format!("No policy covers the topic {topic}."),
        false => Vec::from_iter(lines).join("\n"),
    };
    let documents = policies.iter().map(document);
    let rules = documents.map(|all| json!({"name": all["name"], "rules": all["rules"]}));
    output.print(text, &json!({"policies": Value::from_iter(rules)}));
    Ok(())
}

async fn delete(NamedArgs { name, options }: &NamedArgs) -> Result<(), Failure> {
    let existed = match options.bootstrap.cluster("policies")?.alter_policy(name, None).await {
        Err(error) if error.code() == Some(ErrorCode::ResourceNotFound) => false,
        deleted => deleted.map(|()| true)?,
    };
    let text = match existed {
        true => format!("Deleted the policy {name}."),
        false => format!("There is no policy {name}, so nothing was deleted."),
    };
    options.output.print(text, &json!({"name": name, "deleted": existed}));
    Ok(())
}

async fn describe(cluster: &ClusterClient) -> Result<Vec<DescribedPolicy>, ClientError> {
    cluster.retry("the controller", || cluster.describe_policies(true)).await
}

impl SetArgs {
    fn rules(&self) -> Rules {
        let number = |count: Option<u32>| Vec::from_iter(count.map(|count| count.to_string()));
        let options = [
            (names::PREFIX, vec![self.prefix.clone()]),
            (names::EXCLUDE, Vec::from_iter(self.exclude.clone())),
            (names::NAME_PATTERN, Vec::from_iter(self.name_pattern.clone())),
            (names::MIN_REPLICAS, number(self.min_replicas)),
            (names::MAX_PARTITIONS, number(self.max_partitions)),
            (names::MAX_TOTAL_PARTITIONS, number(self.max_total_partitions)),
            (names::MIN, self.min.clone()),
            (names::MAX, self.max.clone()),
            (names::REQUIRE, self.require.clone()),
            (names::PROTECT, Vec::from_iter(self.protect.then(String::new))),
        ];
        let rules = options.into_iter().flat_map(|(name, values)| {
            values.into_iter().map(move |value| (name.to_owned(), value))
        });
        rules.collect()
    }
}

/// The rules are shown as the options that set them, so that they can be copied into a command.
fn options(policy: &DescribedPolicy) -> String {
    let options = policy.rules.iter().map(|rule| match rule.name.as_str() {
        names::PROTECT => format!("--{}", rule.name),
        name => format!("--{name} {}", quoted(&rule.value)),
    });
    Vec::from_iter(options).join(" ")
}

fn text(policy: &DescribedPolicy) -> String {
    let DescribedPolicy { name, topic_count, partition_count, violation_count, .. } = policy;
    let mut lines = vec![
        format!(
            "{name}: {topic_count} topic(s), {partition_count} partition(s), {violation_count} \
             violation(s)"
        ),
        format!("  {}", options(policy)),
    ];
    lines.extend(policy.violations.iter().map(|one| format!("  {}", violation_text(one))));
    let unlisted = *violation_count as usize - policy.violations.len();
    lines.extend((unlisted > 0).then(|| format!("  and {unlisted} more")));
    lines.join("\n")
}

//! `millrace client-metrics`: which metrics clients push (KIP-714), as `kafka-client-metrics.sh`.

use clap::Args;
use millrace_client::admin::configs::ConfigKind::ClientMetrics;
use millrace_client::{ClientError, ClusterClient};
use millrace_command_support::connect::Bootstrap;
use millrace_command_support::failure::{Failure, refuse_if};
use millrace_command_support::java;
use millrace_command_support::output::Output;
use serde_json::{Value, json};

use crate::admin::{exactly_one, exclude, join};

/// Manage subscriptions to the metrics of clients.
#[derive(Args, Debug)]
pub struct ClientMetricsArgs {
    #[command(flatten)]
    bootstrap: Bootstrap,
    /// Create or change a subscription. An empty value resets a setting
    #[arg(long)]
    alter: bool,
    /// Delete a subscription
    #[arg(long)]
    delete: bool,
    /// Print the settings of one subscription or of all
    #[arg(long)]
    describe: bool,
    /// Print the names of the subscriptions
    #[arg(long)]
    list: bool,
    /// The name of the subscription
    #[arg(long)]
    name: Option<String>,
    /// Use a random name
    #[arg(long)]
    generate_name: bool,
    /// How often clients push their metrics
    #[arg(long, value_name = "MS")]
    interval: Option<String>,
    /// Select the clients that push metrics, by client_id, client_instance_id,
    /// client_software_name, client_software_version, client_source_address or client_source_port
    #[arg(long = "match", value_name = "KEY=REGEX,...", value_delimiter = ',')]
    selectors: Option<Vec<String>>,
    /// The prefixes of the metrics' names, or * for all
    #[arg(long, value_name = "PREFIX,...", value_delimiter = ',')]
    metrics: Option<Vec<String>>,
    #[command(flatten)]
    output: Output,
}

/// Runs `millrace client-metrics`.
pub async fn run(args: ClientMetricsArgs) -> Result<(), Failure> {
    check(&args)?;
    let cluster = args.bootstrap.cluster("client-metrics")?;
    let output = args.output;
    let done = match args.name.as_deref() {
        _ if args.alter => alter(&cluster, &args).await,
        Some(name) if args.delete => delete(&cluster, name, output).await,
        name if args.describe => describe(&cluster, name, output).await,
        _ => list(&cluster, output).await,
    };
    done.map_err(|error| {
        output.fail("Error while executing client metrics command : ", java::message(&error))
    })
}

fn check(args: &ClientMetricsArgs) -> Result<(), Failure> {
    exactly_one(
        &[args.alter, args.delete, args.describe, args.list],
        "Command must include exactly one action: --alter, --delete, --describe or --list.",
    )?;
    let of_alter = [
        ("generate-name", args.generate_name),
        ("interval", args.interval.is_some()),
        ("match", args.selectors.is_some()),
        ("metrics", args.metrics.is_some()),
    ];
    exclude(("list", args.list), &[("name", args.name.is_some())])?;
    for action in [("delete", args.delete), ("describe", args.describe), ("list", args.list)] {
        exclude(action, &of_alter)?;
    }
    refuse_if(
        args.alter && args.name.is_some() == args.generate_name,
        "One of --name or --generate-name must be specified with --alter.",
    )?;
    refuse_if(
        args.interval.as_ref().is_some_and(|ms| !ms.is_empty() && ms.parse::<i32>().is_err()),
        "Invalid interval value. Enter an integer, or leave empty to reset.",
    )?;
    refuse_if(
        args.delete && args.name.is_none(),
        "A client metrics resource name must be specified with --delete.",
    )
}

async fn alter(cluster: &ClusterClient, args: &ClientMetricsArgs) -> Result<(), ClientError> {
    let name = args.name.clone().unwrap_or_else(|| cluster.host().random.uuid().to_string());
    let listed = |items: &[String]| join(items.iter().filter(|item| !item.is_empty()), ",");
    let given = [
        ("interval.ms", args.interval.clone()),
        ("match", args.selectors.as_deref().map(listed)),
        ("metrics", args.metrics.as_deref().map(listed)),
    ];
    let changes = given.iter().filter_map(|(key, value)| {
        Some((*key, Some(value.as_deref()?).filter(|value| !value.is_empty())))
    });
    cluster.alter_configs(ClientMetrics, &name, &Vec::from_iter(changes)).await?;
    args.output
        .print(format!("Altered client metrics config for {name}."), &json!({"altered": name}));
    Ok(())
}

async fn delete(cluster: &ClusterClient, name: &str, output: Output) -> Result<(), ClientError> {
    let entries = cluster.describe_configs(ClientMetrics, name).await?;
    let changes = Vec::from_iter(entries.iter().map(|entry| (entry.name.as_str(), None)));
    cluster.alter_configs(ClientMetrics, name, &changes).await?;
    output.print(format!("Deleted client metrics config for {name}."), &json!({"deleted": name}));
    Ok(())
}

async fn describe(
    cluster: &ClusterClient,
    wanted: Option<&str>,
    output: Output,
) -> Result<(), ClientError> {
    let mut names = cluster.list_config_resources(ClientMetrics).await?;
    names.retain(|name| wanted.is_none_or(|wanted| wanted == name));
    if let Some(name) = wanted.filter(|_| names.is_empty()) {
        output.fail_later(
            "",
            format!(
                "The client metric resource {name} doesn't exist and doesn't have dynamic config."
            ),
        );
    }
    let mut described = Vec::new();
    for name in names {
        output.line(format!("Client metrics configs for {name} are:"));
        let mut entries = cluster.describe_configs(ClientMetrics, &name).await?;
        java::sort_as_hash_map(&mut entries, |entry| java::string_hash(&entry.name));
        for entry in &entries {
            output.line(format!("  {}={}", entry.name, entry.value.as_deref().unwrap_or("null")));
        }
        let configs = Value::from_iter(entries.into_iter().map(|entry| (entry.name, entry.value)));
        described.push(json!({"name": name, "configs": configs}));
    }
    output.json(&described.into());
    Ok(())
}

async fn list(cluster: &ClusterClient, output: Output) -> Result<(), ClientError> {
    let names = cluster.list_config_resources(ClientMetrics).await?;
    output.print(names.join("\n"), &json!(names));
    Ok(())
}

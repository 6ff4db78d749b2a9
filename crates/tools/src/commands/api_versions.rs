//! `millrace api-versions`: what each broker speaks, printed as `kafka-broker-api-versions.sh` does.

use clap::Args;
use millrace_client::{BrokerVersions, ClusterClient, known_apis};
use millrace_command_support::connect::Bootstrap;
use millrace_command_support::failure::Failure;
use millrace_command_support::output::Output;
use serde_json::{Value, json};

/// Print which API versions each broker speaks.
#[derive(Args, Debug)]
pub struct ApiVersionsArgs {
    #[command(flatten)]
    bootstrap: Bootstrap,
    #[command(flatten)]
    output: Output,
}

/// Runs `millrace api-versions`.
pub async fn run(args: ApiVersionsArgs) -> Result<(), Failure> {
    print(&args.bootstrap.cluster("api-versions")?, args.output).await
}

/// Asks every broker, and prints the answers.
pub async fn print(cluster: &ClusterClient, output: Output) -> Result<(), Failure> {
    let brokers = cluster.broker_versions().await?;
    brokers.iter().for_each(|broker| output.line(describe(broker)));
    output.json(&brokers.iter().map(document).collect());
    Ok(())
}

fn document(BrokerVersions { node, versions }: &BrokerVersions) -> Value {
    let known = known_apis();
    let apis = versions.iter().flatten().map(|(key, (low, high))| {
        let name = known.iter().find(|(known, ..)| known == key).map(|(_, name, ..)| name);
        json!({"key": key, "name": name, "minVersion": low, "maxVersion": high})
    });
    json!({
        "id": node.id.get(),
        "host": node.host,
        "port": node.port,
        "rack": node.rack,
        "apis": Value::from_iter(apis),
        "error": versions.as_ref().err(),
    })
}

fn describe(broker: &BrokerVersions) -> String {
    let node = &broker.node;
    let rack = node.rack.as_deref().unwrap_or("null");
    let name =
        format!("{}:{} (id: {} rack: {rack} isFenced: false)", node.host, node.port, node.id);
    let versions = match &broker.versions {
        Ok(versions) => versions,
        Err(error) => return format!("{name} -> ERROR: {error}"),
    };
    let range = |low: i16, high: i16| {
        if low == high { low.to_string() } else { format!("{low} to {high}") }
    };
    let mut lines: Vec<String> = Vec::new();
    for (key, api, low, high) in known_apis() {
        lines.push(match versions.get(&key) {
            None => format!("{api}({key}): UNSUPPORTED"),
            Some((theirs_low, theirs_high)) => {
                let newest = high.min(*theirs_high);
                let usable = if newest < low.max(*theirs_low) {
                    "unusable: no common version".to_owned()
                } else {
                    format!("usable: {newest}")
                };
                format!("{api}({key}): {} [{usable}]", range(*theirs_low, *theirs_high))
            }
        });
    }
    let known: Vec<i16> = known_apis().iter().map(|(key, ..)| *key).collect();
    for (key, (low, high)) in versions.iter().filter(|(key, _)| !known.contains(key)) {
        lines.push(format!("UNKNOWN({key}): {}", range(*low, *high)));
    }
    format!("{name} -> (\n\t{}\n)", lines.join(",\n\t"))
}

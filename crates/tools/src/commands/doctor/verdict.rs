//! Doctor for the web console: the findings, and the states of brokers and topics that they rest on.

use std::collections::{BTreeMap, BTreeSet};

use futures::future::BoxFuture;
use millrace_client::{BrokerNode, ClusterClient, TopicPartition};
use millrace_command_support::explanation::quoted;
use millrace_model::{BrokerId, set_of};
use serde_json::{Value, json};

use super::checks::causes::{Fault, faults_of, trace};
use super::facts::{Facts, Quorum};
use super::finding::Finding;
use super::gather::{self, Restraint};
use super::wording::Commands;
use super::{DEFAULT_MAX_DELAY_SECONDS, checks, print, status};

/// How far an examination goes, and how much of it the verdict holds.
#[derive(Clone, Copy)]
pub struct Scope {
    /// Whether only the brokers, their disks and the quorum are examined.
    pub skips_partitions: bool,
    /// The lag of a broker's groups is not examined if it has more groups than this.
    pub max_groups: usize,
    /// The most topics with trouble that the verdict lists.
    pub max_listed_topics: usize,
    /// Whether the suggested commands need a file with a login or a trust store.
    pub needs_command_config: bool,
}

/// Examines a cluster as `millrace doctor` does, but sends no request that the client's rights
/// would refuse. The result is the JSON of the command with further fields; the error says why no
/// broker answers.
// Boxed, since an `async fn` and all that it awaits are compiled again in each crate that calls it.
#[inline(never)]
pub fn examine(cluster: ClusterClient, scope: Scope) -> BoxFuture<'static, Result<Value, String>> {
    Box::pin(async move {
        let commands = commands(&cluster.bootstrap()[0], scope.needs_command_config);
        let Scope { skips_partitions, max_groups, .. } = scope;
        let restraint = Restraint {
            avoids_denials: true,
            skips_partitions,
            max_groups: Some(max_groups),
            announces_long_work: false,
        };
        let gathering = gather::facts(cluster, DEFAULT_MAX_DELAY_SECONDS, restraint);
        let facts = Box::pin(gathering).await.map_err(|failure| failure.message)?;
        Ok(document(&facts, checks::all(&facts, &commands), scope.max_listed_topics))
    })
}

fn commands(BrokerNode { host, port, .. }: &BrokerNode, needs_command_config: bool) -> Commands {
    let host = if host.contains(':') { format!("[{host}]") } else { host.clone() };
    let file = if needs_command_config { " --command-config client.properties" } else { "" };
    Commands(format!("--bootstrap-server {}{file}", quoted(&format!("{host}:{port}"))))
}

fn document(facts: &Facts, mut findings: Vec<Finding>, max_topics: usize) -> Value {
    let (status, _) = status(facts, &findings);
    let more_findings = shorten(&mut findings);
    let mut document = print::document(facts, &findings, status);
    let brokers =
        facts.brokers.keys().map(|id| json!({"id": id.get(), "state": broker_state(facts, *id)}));
    document["more_findings"] = more_findings.into();
    document["brokers"] = brokers.collect();
    document["quorum"] = match facts.quorum {
        Quorum::Unknown => "unknown",
        Quorum::Lost => "lost",
        Quorum::Voters(_) => "answers",
    }
    .into();
    document["partitions"] =
        if facts.has_partitions { partitions(facts, max_topics) } else { Value::Null };
    document
}

/// Keeps as many findings and commands as the command's text shows. Returns how many findings went.
fn shorten(findings: &mut Vec<Finding>) -> usize {
    let total = findings.len();
    let mut seen = BTreeMap::new();
    findings.retain(|finding| {
        let count = seen.entry((finding.severity, finding.check)).or_insert(0);
        *count += 1;
        *count <= print::MAX_SHOWN
    });
    for step in findings.iter_mut().flat_map(|finding| &mut finding.steps) {
        if let more @ 1.. = step.commands.len().saturating_sub(print::MAX_SHOWN) {
            step.commands.truncate(print::MAX_SHOWN);
            step.commands.push(format!("# and {more} more; millrace doctor -o json prints all"));
        }
    }
    total - findings.len()
}

fn broker_state(facts: &Facts, id: BrokerId) -> &'static str {
    match faults_of(facts, id).first() {
        Some(Fault::Down) => "down",
        Some(Fault::CutOff) => "cut_off",
        Some(Fault::Unreachable) => "unreachable",
        _ => "online",
    }
}

/// The partitions with trouble, in all and by topic. A partition is `unknown` if a replica is on a
/// broker that does not answer, but may still serve others.
fn partitions(facts: &Facts, max_topics: usize) -> Value {
    let impacts = Vec::from_iter(trace(facts).into_values());
    let offline = set_of(impacts.iter().flat_map(|impact| &impact.leaderless).copied());
    let weak = impacts
        .iter()
        .flat_map(|impact| impact.below_min_insync.iter().chain(&impact.under_replicated));
    let silent = facts.brokers.keys().filter(|id| broker_state(facts, **id) == "unreachable");
    let silent = Vec::from_iter(silent);
    let unknown = facts.partitions.iter().filter_map(|(name, partition)| {
        silent.iter().any(|id| partition.replicas.contains(id)).then_some(name)
    });
    let kinds: [BTreeSet<&TopicPartition>; 3] =
        [offline, weak.copied().collect(), unknown.collect()];
    let mut topics: BTreeMap<&str, [usize; 3]> = BTreeMap::new();
    for (kind, partitions) in kinds.iter().enumerate() {
        partitions.iter().for_each(|(topic, _)| topics.entry(topic).or_default()[kind] += 1);
    }
    let listed = topics.iter().take(max_topics).map(|(name, counts)| {
        let mut topic = trouble(*counts);
        topic["name"] = (*name).into();
        topic
    });
    let mut all = trouble(kinds.each_ref().map(BTreeSet::len));
    all["topics"] = listed.collect();
    all["has_more_topics"] = (topics.len() > max_topics).into();
    all
}

fn trouble([offline, under_replicated, unknown]: [usize; 3]) -> Value {
    json!({"offline": offline, "under_replicated": under_replicated, "unknown": unknown})
}

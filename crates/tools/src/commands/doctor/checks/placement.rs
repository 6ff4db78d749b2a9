//! Partitions whose replicas can be lost together, though the cluster has safer places.

use std::collections::BTreeSet;

use millrace_model::BrokerId;
use serde_json::json;

use crate::commands::doctor::facts::Facts;
use crate::commands::doctor::finding::{Check, Finding};
use crate::commands::doctor::wording::{Commands, named};

/// The replication factor that is advised.
const SAFE_REPLICAS: usize = 3;

/// Takes a partition's replicas and the brokers that could take one. Returns safer replicas if the
/// present ones are at risk.
type Remedy = fn(&Facts, &[BrokerId], Vec<BrokerId>) -> Option<Vec<BrokerId>>;

const RISKS: [(Check, &str, &str, Remedy); 2] = [
    (Check::SingleReplica, "only one replica", "a failed disk loses the records", add_replicas),
    (
        Check::SingleRack,
        "all replicas in one rack",
        "a failure of that rack takes all replicas offline",
        leave_rack,
    ),
];

/// Checks the partitions that can be moved.
pub fn check(facts: &Facts, commands: &Commands) -> Vec<Finding> {
    let open = facts.open_brokers();
    let findings = RISKS.iter().filter_map(|(check, risk, effect, remedy)| {
        let mut topics = BTreeSet::new();
        let mut plan = Vec::new();
        for (name, partition) in &facts.partitions {
            let mut spare = open.clone();
            spare.retain(|id| !partition.replicas.contains(id));
            if spare.is_empty() || partition.leader.is_none() || facts.adding(name).is_some() {
                continue;
            }
            let turn = plan.len() % spare.len();
            spare.rotate_left(turn);
            if let Some(replicas) = remedy(facts, &partition.replicas, spare) {
                let replicas = Vec::from_iter(replicas.into_iter().map(BrokerId::get));
                plan.push(json!({"topic": name.0, "partition": name.1, "replicas": replicas}));
                topics.insert(&name.0);
            }
        }
        let arguments = "--execute --additional --reassignment-json-file";
        let moves = commands.with_plan("reassign-partitions", arguments, &plan);
        let finding =
            check.warning(format!("partitions of {} have {risk}", named("topic", topics)));
        let advice =
            "add replicas on other brokers; add --throttle BYTES if the partitions are large";
        (!plan.is_empty()).then(|| finding.effect(effect).step(advice, moves))
    });
    findings.collect()
}

fn add_replicas(
    facts: &Facts,
    now: &[BrokerId],
    mut spare: Vec<BrokerId>,
) -> Option<Vec<BrokerId>> {
    let mut replicas = (now.len() == 1).then(|| now.to_vec())?;
    while replicas.len() < SAFE_REPLICAS && !spare.is_empty() {
        let is_apart = |id: &BrokerId| {
            replicas.iter().all(|replica| rack(facts, *replica) != rack(facts, *id))
        };
        let place = spare.iter().position(is_apart).unwrap_or(0);
        replicas.push(spare.remove(place));
    }
    Some(replicas)
}

fn leave_rack(facts: &Facts, now: &[BrokerId], spare: Vec<BrokerId>) -> Option<Vec<BrokerId>> {
    let (last, kept) = now.split_last().filter(|(_, kept)| !kept.is_empty())?;
    let shared = rack(facts, *last)
        .filter(|last_rack| kept.iter().all(|id| rack(facts, *id) == Some(last_rack)))?;
    let apart = spare
        .into_iter()
        .find(|id| rack(facts, *id).is_some_and(|other_rack| other_rack != shared))?;
    Some([kept, &[apart]].concat())
}

fn rack(facts: &Facts, id: BrokerId) -> Option<&str> {
    facts.brokers.get(&id)?.rack.as_deref()
}

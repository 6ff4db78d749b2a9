//! `--generate`: proposes a plan. Unlike Kafka's tool, it always gives the same plan for the same
//! input, and balances all topics together.

use std::path::Path;

use millrace_client::{BrokerNode, ClusterClient};
use millrace_command_support::failure::{Failure, refuse_if};
use millrace_command_support::output::Output;
use millrace_placement::{Candidate, NewPartitions};
use serde::Deserialize;
use serde_json::{Value, json};

use super::placement;
use super::plan::{Assignment, Plan, check_version};
use crate::admin::{AdminError, duplicates, join, parse_brokers, read_json};

#[derive(Deserialize)]
struct TopicsFile {
    version: Option<i32>,
    #[serde(default)]
    topics: Vec<ListedTopic>,
}

#[derive(Deserialize)]
struct ListedTopic {
    topic: String,
}

/// Prints where the topics of a file lie, and a plan that spreads them over the listed brokers.
pub async fn run(
    cluster: &ClusterClient,
    topics_file: &Path,
    broker_list: &str,
    is_rack_aware: bool,
    output: Output,
) -> Result<Value, AdminError> {
    let ids = parse_brokers(broker_list)?;
    let repeated = join(duplicates(&ids), ", ");
    refuse_if(
        !repeated.is_empty(),
        format!("Broker list contains duplicate entries: [{repeated}]"),
    )?;
    let topics = read_topics(topics_file)?;
    let current =
        placement::current_plan(cluster, &topics.iter().map(String::as_str).collect()).await?;
    let mut brokers = cluster.describe_cluster(false).await?.nodes;
    brokers.retain(|broker| ids.contains(&broker.id));
    for id in ids.iter().filter(|id| !brokers.iter().any(|broker| broker.id == **id)) {
        eprintln!("WARN: broker {id} is not among the live brokers, so it gets no replicas");
    }
    if !is_rack_aware {
        brokers.iter_mut().for_each(|broker| broker.rack = None);
    }
    let proposed = Plan { replicas: spread(&current.replicas, &brokers)?, ..Plan::default() };
    output.line(format!("Current partition replica assignment\n{current}\n"));
    output.line(format!("Proposed partition reassignment configuration\n{proposed}"));
    Ok(json!({"current": current.to_file(), "proposed": proposed.to_file()}))
}

fn read_topics(path: &Path) -> Result<Vec<String>, Failure> {
    let file: TopicsFile = read_json(path)?;
    check_version(file.version)?;
    let topics = Vec::from_iter(file.topics.into_iter().map(|listed| listed.topic));
    let repeated = join(duplicates(&topics), ", ");
    refuse_if(
        !repeated.is_empty(),
        format!("List of topics to reassign contains duplicate entries: [{repeated}]"),
    )?;
    Ok(topics)
}

/// Assigns the partitions to `brokers` as if they were new.
fn spread(current: &Assignment, brokers: &[BrokerNode]) -> Result<Assignment, Failure> {
    let count = brokers.len();
    let with_rack = brokers.iter().filter(|broker| broker.rack.is_some()).count();
    refuse_if(
        with_rack != 0 && with_rack != count,
        "Not all brokers have rack information. Add --disable-rack-aware in command line to make \
         replica assignment without rack information.",
    )?;
    refuse_if(
        count == 0,
        "All brokers are currently fenced, or have all their log directories cordoned.",
    )?;
    let mut candidates = Vec::from_iter(brokers.iter().map(|broker| Candidate {
        id: broker.id,
        rack: broker.rack.as_deref(),
        ..Candidate::default()
    }));
    let mut turns = 0_u64;
    // Ties are broken alike in each run.
    let mut scatter = || {
        turns += 1;
        turns.wrapping_mul(0x9e37_79b9_7f4a_7c15)
    };
    let mut proposed = Assignment::new();
    let partitions = Vec::from_iter(current);
    for alike in partitions.chunk_by(|one, next| one.0.0 == next.0.0 && one.1.len() == next.1.len())
    {
        let factor = alike[0].1.len();
        let mut new = NewPartitions::new(candidates.clone(), factor, &|_, _| Vec::new()).ok_or_else(|| {
            Failure::new(format!(
                "The target replication factor of {factor} cannot be reached because only {count} \
                 broker(s) are registered or some brokers have all their log directories cordoned."
            ))
        })?;
        proposed.extend(alike.iter().map(|(name, _)| ((*name).clone(), new.place(&mut scatter))));
        candidates = new.candidates().collect();
    }
    Ok(proposed)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use millrace_model::BrokerId;

    use super::*;

    /// Spreads 60 partitions. Each letter is the rack of a broker, and `-` is no rack.
    fn propose(racks: &str, factor: usize) -> Result<Vec<Vec<BrokerId>>, Failure> {
        let brokers = Vec::from_iter((0..).zip(racks.chars()).map(|(id, rack)| BrokerNode {
            id: BrokerId(id),
            host: String::new(),
            port: 0,
            rack: (rack != '-').then(|| rack.into()),
        }));
        let current = (0..60).map(|index| (("t".to_owned(), index), vec![BrokerId(9); factor]));
        Ok(spread(&current.collect(), &brokers)?.into_values().collect())
    }

    #[test]
    fn equal_racks_give_all_brokers_the_same_share() {
        for (racks, factor) in [("-", 1), ("---", 2), ("-----", 3), ("aabbcc", 3), ("abab", 2)] {
            let proposed = propose(racks, factor).unwrap();
            for id in (0..).map(BrokerId).take(racks.len()) {
                let led = proposed.iter().filter(|replicas| replicas[0] == id).count();
                let held = proposed.iter().filter(|replicas| replicas.contains(&id)).count();
                assert_eq!(led, 60 / racks.len());
                assert!(held.abs_diff(led * factor) <= 1, "{racks}: broker {id} has {held}");
            }
        }
    }

    #[test]
    fn a_partition_uses_as_many_racks_as_it_can() {
        for (racks, expected) in [("aaaabc", 3), ("aaab", 2), ("abcde", 3)] {
            for replicas in propose(racks, 3).unwrap() {
                let used = replicas.iter().map(|id| racks.as_bytes()[id.get() as usize]);
                assert_eq!(BTreeSet::from_iter(used).len(), expected);
                assert_eq!(BTreeSet::from_iter(replicas).len(), 3);
            }
        }
    }

    #[test]
    fn too_few_brokers_and_missing_racks_are_refused() {
        for racks in ["", "-", "ab-"] {
            assert!(propose(racks, 2).is_err(), "{racks}");
        }
    }
}

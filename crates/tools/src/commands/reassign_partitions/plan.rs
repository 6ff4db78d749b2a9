//! A plan says on which brokers, and perhaps in which log directories, partitions lie.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::path::Path;

use millrace_client::TopicPartition;
use millrace_command_support::failure::{Failure, refuse_if};
use millrace_command_support::java;
use millrace_model::{BrokerId, set_of};
use serde::{Deserialize, Serialize};

use crate::admin::{duplicates, join, partition_name, read_json};

/// In place of a path: the broker chooses the directory.
const ANY_LOG_DIR: &str = "any";

/// The only version of the files.
const VERSION: i32 = 1;

/// The replicas of partitions, the preferred leader first.
pub type Assignment = BTreeMap<TopicPartition, Vec<BrokerId>>;

/// Where partitions lie or shall lie.
#[derive(Debug, Default)]
pub struct Plan {
    /// The brokers of each partition.
    pub replicas: Assignment,
    /// The directories of those replicas that name one.
    pub log_dirs: BTreeMap<Replica, String>,
}

/// A partition on one broker.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Replica {
    /// The broker.
    pub broker: BrokerId,
    /// The partition.
    pub partition: TopicPartition,
}

#[derive(Deserialize, Serialize)]
struct PlanFile {
    version: Option<i32>,
    #[serde(default)]
    partitions: Vec<PlannedPartition>,
}

#[derive(Deserialize, Serialize)]
struct PlannedPartition {
    topic: String,
    partition: i32,
    replicas: Vec<i32>,
    log_dirs: Option<Vec<String>>,
}

impl Plan {
    /// Reads a `--reassignment-json-file`.
    pub fn read(path: &Path) -> Result<Plan, Failure> {
        let file: PlanFile = read_json(path)?;
        check_version(file.version)?;
        let mut plan = Plan::default();
        let mut repeated = BTreeSet::new();
        for PlannedPartition { topic, partition, replicas, log_dirs } in file.partitions {
            let partition = (topic, partition);
            let name = partition_name(&partition);
            if let Some(dirs) = log_dirs.as_ref().filter(|dirs| dirs.len() != replicas.len()) {
                return Err(Failure::new(format!(
                    "Size of replicas list {replicas:?} is different from size of log dirs list {} \
                     for partition {name}",
                    java::list(dirs)
                )));
            }
            let brokers = Vec::from_iter(replicas.into_iter().map(BrokerId));
            for (&broker, dir) in brokers.iter().zip(log_dirs.unwrap_or_default()) {
                if dir != ANY_LOG_DIR {
                    plan.log_dirs.insert(Replica { broker, partition: partition.clone() }, dir);
                }
            }
            if plan.replicas.insert(partition, brokers).is_some() {
                repeated.insert(name);
            }
        }
        let repeated = join(repeated, ",");
        refuse_if(
            !repeated.is_empty(),
            format!("Partition reassignment contains duplicate topic partitions: {repeated}"),
        )?;
        Ok(plan)
    }

    /// Refuses a plan that no cluster could execute.
    pub fn check_executable(&self) -> Result<(), Failure> {
        refuse_if(self.replicas.is_empty(), "Partition reassignment list cannot be empty")?;
        refuse_if(
            self.replicas.values().any(Vec::is_empty),
            "Partition replica list cannot be empty",
        )?;
        let repeats = self.replicas.iter().filter_map(|(partition, brokers)| {
            let name = partition_name(partition);
            let repeated = join(duplicates(brokers), ",");
            (!repeated.is_empty())
                .then(|| format!("{name} contains multiple entries for {repeated}"))
        });
        let repeats = join(repeats, ". ");
        refuse_if(
            !repeats.is_empty(),
            format!("Partition replica lists may not contain duplicate entries: {repeats}"),
        )
    }

    /// The topics of the plan.
    pub fn topics(&self) -> BTreeSet<&str> {
        set_of(self.replicas.keys().map(|(topic, _)| topic.as_str()))
    }

    /// The brokers of the plan.
    pub fn brokers(&self) -> BTreeSet<BrokerId> {
        set_of(self.replicas.values().flatten().copied())
    }

    /// The brokers for which the plan names a directory.
    pub fn brokers_with_log_dirs(&self) -> BTreeSet<BrokerId> {
        set_of(self.log_dirs.keys().map(|replica| replica.broker))
    }

    /// The plan in the form of its file.
    pub fn to_file(&self) -> impl Serialize {
        let partitions = self.replicas.iter().map(|(partition, brokers)| {
            let dirs = brokers.iter().map(|&broker| {
                let dir = self.log_dirs.get(&Replica { broker, partition: partition.clone() });
                dir.map_or(ANY_LOG_DIR, String::as_str).to_owned()
            });
            PlannedPartition {
                topic: partition.0.clone(),
                partition: partition.1,
                replicas: numbers(brokers),
                log_dirs: Some(dirs.collect()),
            }
        });
        PlanFile { version: Some(VERSION), partitions: partitions.collect() }
    }
}

impl fmt::Display for Plan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&serde_json::to_string(&self.to_file()).map_err(|_| fmt::Error)?)
    }
}

impl fmt::Display for Replica {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", partition_name(&self.partition), self.broker)
    }
}

/// Refuses a file of an unknown version.
pub fn check_version(version: Option<i32>) -> Result<(), Failure> {
    let version = version.unwrap_or(VERSION);
    refuse_if(version != VERSION, format!("Not supported version field value {version}"))
}

/// Brokers as JSON has them.
pub fn numbers(brokers: &[BrokerId]) -> Vec<i32> {
    brokers.iter().map(|broker| broker.get()).collect()
}

/// The plural ending of a noun for `count` things.
pub fn plural(count: usize) -> &'static str {
    if count == 1 { "" } else { "s" }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &str) -> Result<Plan, Failure> {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), text).unwrap();
        Plan::read(file.path())
    }

    #[test]
    fn a_plan_saved_on_windows_is_printed_as_it_was() {
        let entry = r#"{"topic":"t","partition":0,"replicas":[2,1],"log_dirs":["any","/b"]}"#;
        let plan = read(&format!("\u{feff}{{\"partitions\":\r\n[{entry}]}}\r\n")).unwrap();
        assert_eq!(plan.brokers_with_log_dirs(), [BrokerId(1)].into());
        assert_eq!(plan.to_string(), format!(r#"{{"version":1,"partitions":[{entry}]}}"#));
    }

    #[test]
    fn a_mistake_is_named_with_its_line() {
        let refused = read("{\"partitions\":\n[{\"topic\":\"t\",\"partition\":0}]}").unwrap_err();
        assert!(refused.message.contains("missing field `replicas` at line 2"), "{refused}");
    }
}

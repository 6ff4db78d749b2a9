//! When nothing is written any more, all replicas of a partition hold the same bytes.

use std::io::ErrorKind;

use millrace_host::Disk;
use millrace_host::disk::read_file;
use millrace_metadata::Image;
use millrace_model::{BrokerId, PartitionId};
use millrace_testkit::replicas::differences_between;

use super::Invariant;
use crate::book::Book;
use crate::cluster::{Cluster, folder_of};
use crate::encryption::decrypted;
use crate::workload::{TOPICS, Topic};

/// More than a segment ever has.
const SEGMENT_LIMIT: u64 = 2 << 30;

/// The check.
pub struct Check;

impl Invariant for Check {
    fn judge(&mut self, cluster: &Cluster, _: &Book) -> Vec<String> {
        let mut findings = Vec::new();
        let image = cluster.newest_image();
        for topic in TOPICS {
            for partition in 0..topic.partitions {
                let name = format!("{}-{partition}", topic.name);
                let hosts = image.as_ref().and_then(|image| hosts(image, topic, partition));
                let hosts = hosts.unwrap_or_default();
                let mut replicas = Vec::new();
                for broker in &cluster.brokers {
                    let is_host = hosts.contains(&BrokerId(broker.id));
                    match segments(&*decrypted(&broker.machine.disk), &name) {
                        Ok(_) if !is_host => {
                            findings.push(format!(
                                "{name} is still on broker {}, which should not have it any more",
                                broker.id
                            ));
                        }
                        Ok(segments) => replicas.push((broker.id, segments)),
                        Err(error) if !is_host && error.kind() == ErrorKind::NotFound => {}
                        Err(error) => {
                            findings.push(format!("{name} on broker {}: {error}", broker.id));
                        }
                    }
                }
                findings.extend(differences_between(&name, &replicas));
            }
        }
        findings
    }
}

/// The brokers that should have it.
fn hosts(image: &Image, topic: &Topic, index: i32) -> Option<Vec<BrokerId>> {
    let topic = image.topic_named(topic.name)?.id;
    let partition = image.partition(PartitionId { topic, index })?;
    Some(partition.replicas.clone())
}

/// The bytes of a partition's segments, in their order.
pub fn segments(disk: &dyn Disk, partition: &str) -> std::io::Result<Vec<Vec<u8>>> {
    let folder = folder_of(disk, partition);
    let entries = disk.list(&folder)?.into_iter();
    let logs = entries.filter(|entry| entry.name.ends_with(".log"));
    logs.map(|entry| read_file(disk, &folder.join(entry.name), SEGMENT_LIMIT)).collect()
}

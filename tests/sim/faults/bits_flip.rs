//! A disk changes a byte that was synced long ago. If it is in a batch, sometimes the power fails
//! right after, so that a start is the first to read it. If it is in the metadata log, the broker
//! sets its metadata aside and copies it from the others; only a broker without others refuses to
//! start. One disk at a time, and only while the others have everything: what a majority has lost
//! cannot be repaired.

use rand::RngExt;
use rand::rngs::StdRng;

use super::{Struck, seconds};
use crate::churn::Plan;
use crate::cluster::Cluster;
use crate::rot;
use crate::workload::erasure;
use crate::workload::queues::LETTERS;

/// The fields that no checksum covers: base offset, length, leader epoch, magic. They are a
/// hundredth of a batch, and get a quarter of the flips.
const UNCHECKED: u64 = 8 + 4 + 4 + 1;

pub fn strike(cluster: &mut Cluster, rng: &mut StdRng) -> Option<Struck> {
    let id = cluster.may_lose_a_disk(rng)?;
    if rng.random_bool(0.2) { metadata(cluster, rng, id) } else { batch(cluster, rng, id) }
}

fn batch(cluster: &mut Cluster, rng: &mut StdRng, id: i32) -> Option<Struck> {
    // A compacted log may be repaired without the batch.
    let mut topics = cluster.topics.clone();
    topics.retain(|topic| !topic.configs.contains(&("cleanup.policy", "compact")));
    // A batch before the log start is not repaired.
    topics.retain(|topic| topic.name != erasure::TRIMMED);
    let mut topics = Vec::from_iter(topics.iter().map(|topic| (topic.name, topic.partitions)));
    topics.extend(cluster.churn.is_some().then_some((Plan::PLAIN, 1)));
    let (topic, partitions) = topics[rng.random_range(0..topics.len())];
    let partition = rng.random_range(0..partitions);
    let mut batches = rot::committed(&cluster.broker(id).machine.disk, topic, partition);
    if [Plan::PLAIN, LETTERS, erasure::PLAIN].contains(&topic) {
        // The scrub reads closed segments only, and this log may end the run without closing another.
        // Dead letters have the time of a broker, and close no segment after its clock went back.
        let newest = batches.last()?.path.clone();
        batches.retain(|batch| batch.path != newest);
    }
    if batches.is_empty() {
        return None;
    }
    let batch = batches.swap_remove(rng.random_range(0..batches.len()));
    let at = match rng.random_range(0..batch.bytes.len() as u64) {
        at if at % 4 == 0 => at / 4 % UNCHECKED,
        at => at,
    };
    let place = format!("{} at {}", batch.path.display(), batch.at + at);
    cluster.flip(id, batch, at)?;
    let then = if rng.random_bool(0.3) {
        power_off(cluster, rng, id);
        ", and its power fails"
    } else {
        ""
    };
    Struck::once(format!("the disk of broker {id} changes a byte of {place}{then}"))
}

fn metadata(cluster: &mut Cluster, rng: &mut StdRng, id: i32) -> Option<Struck> {
    power_off(cluster, rng, id);
    // Unsynced frames are gone now. They could promise more than there is.
    let files = rot::metadata(&cluster.broker(id).machine.disk);
    let Some(file) = files.get(rng.random_range(0..files.len().max(1))) else {
        return Struck::once(format!("broker {id} loses its power"));
    };
    let at = rng.random_range(0..file.limit);
    if cluster.brokers.len() == 1 {
        cluster.rot_metadata(id, &file.path, at)?;
    } else {
        cluster.broker(id).machine.disk.flip_bit(&file.path, at).ok()?;
        cluster.damaged(id);
    }
    let path = file.path.display();
    Struck::once(format!(
        "the power of broker {id} fails, and its disk changes byte {at} of {path}"
    ))
}

fn power_off(cluster: &mut Cluster, rng: &mut StdRng, id: i32) {
    let back = cluster.now + seconds(rng, 0.2..4.0);
    cluster.power_off(id);
    cluster.broker(id).restart_at = Some(back);
}

//! A disk changes a byte of a file that is not a log: an index, a producer snapshot, a manifest, the
//! replica table, or a snapshot of the cluster's metadata. All of these but the indexes are
//! read at a start only, so the broker is stopped first, in order or by a power failure. One disk at
//! a time, and only while the others have everything.

use millrace_host::disk::sim::SimDisk;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::{Struck, seconds};
use crate::cluster::Cluster;
use crate::small_files::{self, SmallFile};

pub fn strike(cluster: &mut Cluster, rng: &mut StdRng) -> Option<Struck> {
    let id = cluster.may_lose_a_disk(rng)?;
    if rng.random_bool(0.25) {
        let files = small_files::indexes(&cluster.broker(id).machine.disk);
        let place = flip(&cluster.broker(id).machine.disk, &files, rng)?;
        return Struck::once(format!("the disk of broker {id} changes {place}"));
    }
    let how = if rng.random_bool(0.5) {
        cluster.broker(id).terminate();
        "is told to stop"
    } else {
        let back = cluster.now + seconds(rng, 0.2..4.0);
        cluster.power_off(id);
        cluster.broker(id).restart_at = Some(back);
        "loses its power"
    };
    cluster.rot_before_start(id, rng.random());
    Struck::once(format!("broker {id} {how}, and its disk will change a small file"))
}

/// Changes a small file of a broker that does not run; returns what was changed.
pub fn before_start(disk: &SimDisk, seed: u64) -> Option<String> {
    let mut rng = StdRng::seed_from_u64(seed);
    let kinds = small_files::KINDS;
    let kind = kinds[rng.random_range(0..kinds.len())];
    let changed = flip(disk, &small_files::of_kind(disk, kind), &mut rng);
    // Only runs with transactions have such files.
    let kind = if rng.random() { ".txnindex" } else { ".txncrc" };
    let further = flip(disk, &small_files::of_kind(disk, kind), &mut rng);
    changed.into_iter().chain(further).reduce(|one, other| format!("{one} and {other}"))
}

fn flip(disk: &SimDisk, files: &[SmallFile], rng: &mut StdRng) -> Option<String> {
    let file = files.get(rng.random_range(0..files.len().max(1)))?;
    // Digits are what a reader can mistake for another value: half of the flips in texts hit one.
    let digits = if rng.random_bool(0.5) { file.digits() } else { Vec::new() };
    let at = if digits.is_empty() {
        rng.random_range(0..file.bytes.len())
    } else {
        digits[rng.random_range(0..digits.len())]
    };
    disk.flip_bit(&file.path, at as u64).ok()?;
    Some(format!("byte {at} of {}", file.path.display()))
}

//! Counters by which a starting controller learns that its files are an older copy.
//!
//! Each voter raises its counter at a fixed interval, and stores it with the counters of the other voters in the
//! file `quorum-counters`. A node reports only what it has synced in its present run. So no crash leaves a node
//! with a lower counter than another node remembers, but an older copy does. `counter_rounds` drives this.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

use millrace_host::frame::Format;
use millrace_host::{Disk, Mutex, disk};
use millrace_rpc::proto::raft;
use prost::Message;

use crate::types::RaftId;
use crate::wire;

const FILE: &str = "quorum-counters";

const FORMAT: Format = Format(*b"CNTR");

/// Enough for a thousand voters.
const MAX_FILE_BYTES: u64 = 64 << 10;

/// What one controller knows of the voters' counters.
pub(crate) struct Counters {
    me: RaftId,
    path: PathBuf,
    /// This node's counter in the file that the start found.
    at_start: u64,
    /// The highest counter of each voter that this node has heard of, including its own.
    known: Mutex<BTreeMap<RaftId, u64>>,
    /// What this run has synced. The file that a start finds may be only in the page cache.
    synced: Mutex<Option<raft::Counters>>,
}

impl Counters {
    /// Reads the file in the metadata `folder`. If it is missing or damaged, all counters are 0. Waits for the disk.
    pub(crate) fn read(disk: &dyn Disk, folder: &Path, me: RaftId) -> Counters {
        let path = folder.join(FILE);
        let content = disk::read_file(disk, &path, MAX_FILE_BYTES).unwrap_or_default();
        let stored =
            FORMAT.content_of(&content).and_then(|bytes| raft::Counters::decode(bytes).ok());
        let known = BTreeMap::from_iter(stored.iter().flat_map(entries));
        let at_start = known.get(&me).copied().unwrap_or(0);
        Counters { me, path, at_start, known: Mutex::new(known), synced: Mutex::default() }
    }

    /// The highest counter that `voter` is known to have synced.
    pub(crate) fn of(&self, voter: RaftId) -> u64 {
        self.known.lock().get(&voter).copied().unwrap_or(0)
    }

    /// The counters that this node may report.
    pub(crate) fn synced(&self) -> Option<raft::Counters> {
        self.synced.lock().clone()
    }

    /// Takes the counters of an answer. This node continues above its own counter as others remember it, so a
    /// restored node stops being an older copy with its next [`Counters::store`].
    pub(crate) fn note(&self, reply: &raft::VoteReply) {
        let mut known = self.known.lock();
        let reported = reply.counters.iter().flat_map(entries);
        for (voter, counter) in reported.chain([(self.me, reply.counter_of_caller)]) {
            let highest = known.entry(voter).or_default();
            *highest = counter.max(*highest);
        }
    }

    /// Whether an answer shows that this node has started from an older copy. It has a meaning only until the node
    /// raises its counter.
    pub(crate) fn shows_older_copy(&self, reply: &raft::VoteReply) -> bool {
        reply.counter_of_caller > self.at_start
    }

    /// Raises this node's counter in memory.
    pub(crate) fn raise(&self) {
        let mut known = self.known.lock();
        let own = known.entry(self.me).or_default();
        *own = own.saturating_add(1);
    }

    /// Syncs the counters of this node and of the `voters` if they have changed, and forgets all others. Waits for
    /// the disk.
    pub(crate) fn store(&self, disk: &dyn Disk, voters: &[RaftId]) -> io::Result<()> {
        let mut known = self.known.lock();
        known.retain(|id, _| *id == self.me || voters.contains(id));
        let encode = |(id, value): (&RaftId, &u64)| raft::Counter {
            id: Some(wire::encode_id(id)),
            value: *value,
        };
        let counters = raft::Counters { voters: known.iter().map(encode).collect() };
        drop(known);
        if self.synced().as_ref() != Some(&counters) {
            disk::replace_file(disk, &self.path, FORMAT.encode(&counters.encode_to_vec()))?;
            *self.synced.lock() = Some(counters);
        }
        Ok(())
    }
}

fn entries(counters: &raft::Counters) -> impl Iterator<Item = (RaftId, u64)> {
    let decode = |counter: &raft::Counter| {
        Some((wire::decode_id(counter.id.as_ref()?).ok()?, counter.value))
    };
    counters.voters.iter().filter_map(decode)
}

#[cfg(test)]
mod tests {
    use millrace_host::disk::sim::SimDisk;
    use millrace_model::{BrokerId, DirectoryId, Uuid};

    use super::*;

    fn id(node: i32) -> RaftId {
        RaftId { node: BrokerId(node), directory: DirectoryId(Uuid([7; 16])) }
    }

    fn start(sim: &SimDisk, node: i32) -> Counters {
        Counters::read(&*sim.mount(), Path::new("/"), id(node))
    }

    fn round(counters: &Counters, disk: &dyn Disk) -> io::Result<()> {
        counters.raise();
        counters.store(disk, &[id(1), id(2), id(3)])
    }

    fn answer(of: &Counters, caller: i32) -> raft::VoteReply {
        let counter_of_caller = of.of(id(caller));
        raft::VoteReply { counters: of.synced(), counter_of_caller, ..Default::default() }
    }

    #[test]
    fn no_power_cut_looks_like_an_older_copy() {
        for (seed, changes) in (0..200).zip((0..20).cycle()) {
            let sim = SimDisk::new(seed);
            let disk = sim.mount();
            let node = start(&sim, 1);
            let witness = start(&SimDisk::new(0), 2);
            sim.crash_after(changes);
            for _ in 0..3 {
                // The node goes on answering after a failed write, as on a full disk.
                let _ = round(&node, &*disk);
                witness.note(&answer(&node, 2));
            }
            sim.crash();
            assert!(!start(&sim, 1).shows_older_copy(&answer(&witness, 1)), "seed {seed}");
        }
    }

    #[test]
    fn a_start_reports_nothing_that_it_has_only_read() {
        let sim = SimDisk::new(0);
        round(&start(&sim, 1), &*sim.mount()).unwrap();
        assert_eq!(start(&sim, 1).synced(), None);
    }

    #[test]
    fn an_older_copy_is_known_through_a_third_node_and_until_it_has_stored_again() {
        let [own, copy, second, third] = [0, 1, 2, 3].map(SimDisk::new);
        round(&start(&copy, 1), &*copy.mount()).unwrap();
        let node = start(&own, 1);
        (0..5).for_each(|_| round(&node, &*own.mount()).unwrap());
        let relay = start(&second, 2);
        relay.note(&answer(&node, 2));
        round(&relay, &*second.mount()).unwrap();
        let witness = start(&third, 3);
        witness.note(&answer(&relay, 3));
        round(&witness, &*third.mount()).unwrap();
        third.crash();
        let told = answer(&start(&third, 3), 1);
        let restored = start(&copy, 1);
        restored.note(&told);
        assert!(restored.shows_older_copy(&told) && start(&copy, 1).shows_older_copy(&told));
        restored.store(&*copy.mount(), &[]).unwrap();
        assert!(!start(&copy, 1).shows_older_copy(&told));
    }
}

//! The seal of a clean stop: the proof that a start finds the logs that the stop has left.
//!
//! Kafka's marker says only that a stop was clean. It stays valid if other files are older, missing or
//! from another disk. The seal has a digest of all logs of its directory, as they were in memory.
//!
//! It is one line with a checksum: the version 0, the broker epoch, the directory id, the digest, and
//! then `topicId:partition` for each log that was being deleted. A start may or may not find those.

use std::collections::BTreeSet;

use millrace_model::{BrokerEpoch, PartitionId};

use crate::digest::{self, Digest};
use crate::directory::Directory;
use crate::error::StorageError;
use crate::files::Folder;
use crate::names::SEAL;
use crate::table::TableRow;
use crate::text_files;

/// Largest seal that is read: some 2,000,000 logs that were being deleted.
const MAX_SEAL_BYTES: u64 = 64 << 20;

/// The words of a seal before the logs that were being deleted.
const FIXED_WORDS: usize = 4;

/// Seals a directory whose logs are closed, durably.
pub(super) fn write(
    directory: &Directory,
    epoch: BrokerEpoch,
    leaving: &BTreeSet<PartitionId>,
) -> Result<(), StorageError> {
    let text = encode(directory, epoch, leaving);
    text_files::replace(&*directory.context.host.disk, &directory.path.join(SEAL), text)
}

/// Reads and removes the seal of a directory; `None` if it has no readable one.
pub(super) fn take(root: &Folder) -> Result<Option<String>, StorageError> {
    let text = match text_files::read_text(&*root.disk, &root.path.join(SEAL), MAX_SEAL_BYTES) {
        Ok(None) => return Ok(None),
        Err(error) if error.is_disk_failure() => return Err(error),
        read => read.ok().flatten(),
    };
    root.remove(SEAL)?;
    Ok(text)
}

/// Whether a stop in `epoch` would leave this seal for the logs that the directory has now.
pub(super) fn matches(directory: &Directory, epoch: BrokerEpoch, seal: &str) -> bool {
    let parse = |word: &str| {
        let (topic, index) = word.split_once(':')?;
        Some(PartitionId { topic: topic.parse().ok()?, index: index.parse().ok()? })
    };
    let leaving = seal.split_whitespace().skip(FIXED_WORDS).filter_map(parse).collect();
    let is_same = encode(directory, epoch, &leaving) == seal;
    if !is_same {
        tracing::warn!(
            directory = %directory.path.display(),
            "the logs in this directory are not those that the last clean stop has left; they count as after a crash"
        );
    }
    is_same
}

fn encode(directory: &Directory, epoch: BrokerEpoch, leaving: &BTreeSet<PartitionId>) -> String {
    let mut text =
        format!("0 {epoch} {} {:016x}", directory.id, digest_without(directory, leaving));
    text.extend(leaving.iter().map(|id| format!(" {}:{}", id.topic, id.index)));
    let checksum = text_files::checksum(&text);
    format!("{text}{checksum}\n")
}

fn digest_without(directory: &Directory, leaving: &BTreeSet<PartitionId>) -> Digest {
    let mut sum = Digest::default();
    for log in directory.open_logs().iter().filter(|log| !leaving.contains(&log.id())) {
        let state = log.state();
        let last_epoch = state.epochs.epoch_at(state.log_end.plus(-1));
        sum += digest::of_log(log.id(), state.log_start, state.log_end, last_epoch);
    }
    let table = directory.table.lock();
    let asleep = |id: &PartitionId| table.get(*id).filter(|row| row.is_asleep());
    let digest_of = |id: &PartitionId| asleep(id).map(|row: &TableRow| row.digest(*id));
    sum + table.sums().digest - leaving.iter().filter_map(digest_of).sum::<Digest>()
}

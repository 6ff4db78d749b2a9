//! Decides how the batches of a round become durable. This module reads and writes nothing.
//!
//! On a network disk, a commit takes as long as its round trips in a row:
//!
//! | way | round trips | requests | bytes |
//! |---|---|---|---|
//! | the journal | one | one for all logs | twice |
//! | file syncs | two or three, for any number of files | at least one for each file | once |
//!
//! So a round goes through the journal unless its second copy would take longer than the syncs of its files.

use millrace_model::Durability;

/// The sync of one file takes as much of a network disk as a second copy of this many bytes. A log with at least this
/// many bytes in a round is *large*.
const FILE_SYNC_BYTES: usize = 64 << 10;

/// The same for the further round trips of file syncs, which all files share. With a higher number, a disk whose
/// bandwidth is nearly used up would be slower through the journal than without it.
const ROUND_TRIPS_BYTES: usize = 128 << 10;

/// The journal takes no large log in a commit beyond this size. Otherwise many small logs would cause a flood on a
/// few others to be written twice.
const MOST_BYTES_WITH_LARGE_LOGS: usize = 1 << 20;

/// If a round syncs files anyway, the journal saves no time, and must save at least this many file syncs.
const LEAST_JOURNALED_BESIDE_FILES: usize = 8;

/// From this size on, a follower's write passes by the page cache, which saves CPU. The writer waits for the disk in
/// each direct write, so for a smaller one the wait would take longer than the transfer.
const LEAST_DIRECT_BYTES: usize = 256 << 10;

/// What a log directory offers at the beginning of a round.
#[derive(Clone, Copy, Debug)]
pub(super) struct Offer {
    /// The most bytes that the journal can take; 0 if the directory has none.
    pub(super) journal_bytes: usize,
    /// The earlier rounds that will be in the same group commit, because they were written while another one ran.
    pub(super) waiting: CommitSize,
    /// The file system suits direct writes, and consumers do not read from followers.
    pub(super) allows_direct_writes: bool,
    /// No file may show the plain batches.
    pub(super) is_encrypted: bool,
}

/// What a group commit has to make durable.
#[derive(Clone, Copy, Debug)]
pub(super) struct CommitSize {
    pub(super) logs: usize,
    pub(super) bytes: usize,
}

/// What one log brings to a round.
#[derive(Clone, Copy, Debug)]
pub(super) struct Demand {
    pub(super) durability: Durability,
    /// Bytes of the batches.
    pub(super) bytes: usize,
    /// The batches came from the partition's leader.
    pub(super) is_followed: bool,
    /// A caller waits until the whole log is synced, whatever its durability.
    pub(super) is_awaited: bool,
    /// The log's folder has never been synced.
    pub(super) is_new: bool,
    pub(super) change: Change,
}

/// What becomes durable together with the batches of a log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Change {
    /// Nothing, and the log has a journal key.
    OnlyBatches,
    /// An edit of the manifest or a new file name, or the log has no journal key. The journal holds only batches.
    Files,
    /// A new segment.
    Roll,
}

/// How a round treats one log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct LogPlan {
    pub(super) first: FirstSync,
    pub(super) write: WriteWay,
    pub(super) sync: SyncWay,
}

/// What is synced before the batches are written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FirstSync {
    Nothing,
    /// The edit that lists a new segment. So no crash leaves a segment that the manifest lacks, and a start that finds
    /// one knows that the manifest is an older copy.
    Manifest,
    /// A new folder with its manifest, so that no durable batch is found without them.
    Folder,
}

/// How the batches are written to their segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum WriteWay {
    /// Into the page cache.
    Cached,
    /// Into the page cache, and the journal gets the encrypted bytes in place of the batches.
    KeepingCiphertext,
    /// Past the page cache.
    Direct,
}

/// What the group commit syncs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SyncWay {
    /// Nothing. The batches count as durable once they are written.
    Nothing,
    /// A copy of the batches in the journal.
    Journal,
    /// The log's own files, with the earlier batches that are in the journal.
    Files,
}

/// The plan for each log of a round, in the order of the `demands`.
pub(super) fn plan_round(offer: Offer, demands: &[Demand]) -> Vec<LogPlan> {
    let synced = || demands.iter().filter(|demand| demand.needs_sync());
    let commit = CommitSize {
        logs: offer.waiting.logs + synced().count(),
        bytes: offer.waiting.bytes + synced().map(|demand| demand.bytes).sum::<usize>(),
    };
    let syncs_files = synced().any(|demand| {
        !demand.may_use_journal() || (demand.is_large() && !commit.is_quicker_written_twice())
    });
    let suits_journal =
        |demand: &Demand| demand.may_use_journal() && !(syncs_files && demand.is_large());
    let suited = || demands.iter().filter(|demand| suits_journal(demand));
    let uses_journal = suited().map(|demand| demand.bytes).sum::<usize>() <= offer.journal_bytes
        && (!syncs_files || suited().count() >= LEAST_JOURNALED_BESIDE_FILES);
    let plan = |demand: &Demand| {
        let sync = match demand.needs_sync() {
            false => SyncWay::Nothing,
            true if uses_journal && suits_journal(demand) => SyncWay::Journal,
            true => SyncWay::Files,
        };
        LogPlan { first: demand.first_sync(), write: demand.write_way(offer, sync), sync }
    };
    demands.iter().map(plan).collect()
}

impl CommitSize {
    fn is_quicker_written_twice(self) -> bool {
        let saved_bytes = ROUND_TRIPS_BYTES + self.logs * FILE_SYNC_BYTES;
        self.bytes <= saved_bytes.min(MOST_BYTES_WITH_LARGE_LOGS)
    }
}

impl LogPlan {
    /// Whether `log-writeback` sends the batches to the disk at an even pace, because the commit does not. Otherwise
    /// a later sync would fill the queue of the disk with all of them.
    pub(super) fn is_paced(&self) -> bool {
        self.sync != SyncWay::Files
    }
}

impl Demand {
    fn needs_sync(&self) -> bool {
        self.durability == Durability::Fsync || self.is_awaited
    }

    fn may_use_journal(&self) -> bool {
        self.durability == Durability::Fsync
            && self.change == Change::OnlyBatches
            && !self.is_awaited
            && !self.is_new
            && self.bytes > 0
    }

    fn is_large(&self) -> bool {
        self.bytes >= FILE_SYNC_BYTES
    }

    fn first_sync(&self) -> FirstSync {
        if self.is_new && self.needs_sync() {
            FirstSync::Folder
        } else if self.change == Change::Roll {
            FirstSync::Manifest
        } else {
            FirstSync::Nothing
        }
    }

    fn write_way(&self, offer: Offer, sync: SyncWay) -> WriteWay {
        // Consumers read from the leader, and the acknowledgement waits for these bytes anyway.
        let suits_direct_write = self.durability == Durability::Fsync
            && self.is_followed
            && self.bytes >= LEAST_DIRECT_BYTES;
        match sync {
            SyncWay::Journal if offer.is_encrypted => WriteWay::KeepingCiphertext,
            SyncWay::Files if offer.allows_direct_writes && suits_direct_write => WriteWay::Direct,
            _ => WriteWay::Cached,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::SyncWay::{Files, Journal, Nothing};
    use super::*;

    const OFFER: Offer = Offer {
        journal_bytes: 8 << 20,
        waiting: CommitSize { logs: 0, bytes: 0 },
        allows_direct_writes: true,
        is_encrypted: false,
    };
    const SMALL: Demand = Demand {
        durability: Durability::Fsync,
        bytes: 1000,
        is_followed: true,
        is_awaited: false,
        is_new: false,
        change: Change::OnlyBatches,
    };
    const MEDIUM: Demand = Demand { bytes: 2 * FILE_SYNC_BYTES, ..SMALL };
    const LARGE: Demand = Demand { bytes: LEAST_DIRECT_BYTES, ..SMALL };
    const HUGE: Demand = Demand { bytes: MOST_BYTES_WITH_LARGE_LOGS, ..SMALL };
    const RELAXED: Demand = Demand { durability: Durability::PageCache, ..LARGE };

    fn syncs(offer: Offer, demands: &[Demand]) -> Vec<SyncWay> {
        plan_round(offer, demands).iter().map(|plan| plan.sync).collect()
    }

    fn alone(demand: Demand) -> LogPlan {
        plan_round(OFFER, &[demand])[0]
    }

    #[test]
    fn the_journal_takes_only_small_batches_that_need_nothing_else() {
        assert_eq!(syncs(OFFER, &[SMALL]), [Journal]);
        assert_eq!(syncs(OFFER, &[SMALL, RELAXED]), [Journal, Nothing]);
        assert_eq!(syncs(Offer { journal_bytes: 1999, ..OFFER }, &[SMALL; 2]), [Files; 2]);
        for demand in [
            LARGE,
            Demand { change: Change::Files, ..SMALL },
            Demand { change: Change::Roll, ..SMALL },
            Demand { is_new: true, ..SMALL },
            Demand { is_awaited: true, ..SMALL },
            Demand { is_awaited: true, ..RELAXED },
            Demand { bytes: 0, ..SMALL },
        ] {
            assert_eq!(alone(demand).sync, Files, "{demand:?}");
        }
    }

    #[test]
    fn the_journal_takes_large_logs_while_that_saves_time() {
        assert_eq!(syncs(OFFER, &[MEDIUM; 2]), [Journal; 2]);
        assert_eq!(syncs(OFFER, &[MEDIUM; 3]), [Files; 3]);
        assert_eq!(syncs(OFFER, &[LARGE, SMALL, SMALL]), [Journal; 3]);
        assert_eq!(syncs(OFFER, &[MEDIUM, Demand { is_new: true, ..SMALL }]), [Files; 2]);
        let nearly_large = Demand { bytes: FILE_SYNC_BYTES - 1, ..SMALL };
        assert_eq!(syncs(OFFER, &[nearly_large; 100]), [Journal; 100]);
    }

    #[test]
    fn rounds_that_share_a_commit_share_its_limit_for_large_logs() {
        let behind = |logs, bytes| Offer { waiting: CommitSize { logs, bytes }, ..OFFER };
        assert_eq!(syncs(behind(1, MEDIUM.bytes), &[MEDIUM]), [Journal]);
        assert_eq!(syncs(behind(2, 2 * MEDIUM.bytes), &[MEDIUM]), [Files]);
        assert_eq!(syncs(behind(1, HUGE.bytes), &[SMALL]), [Journal]);
    }

    #[test]
    fn batches_that_no_commit_syncs_go_to_the_disk_at_an_even_pace() {
        assert!(alone(MEDIUM).is_paced() && alone(RELAXED).is_paced());
        assert!(!alone(LARGE).is_paced());
    }

    #[test]
    fn beside_file_syncs_the_journal_takes_only_many_logs() {
        assert_eq!(syncs(OFFER, &[HUGE, SMALL, SMALL]), [Files; 3]);
        let many = [&[HUGE][..], &[SMALL; LEAST_JOURNALED_BESIDE_FILES]].concat();
        assert_eq!(syncs(OFFER, &many)[..2], [Files, Journal]);
    }

    #[test]
    fn a_new_segment_or_folder_is_synced_before_its_batches() {
        assert_eq!(alone(SMALL).first, FirstSync::Nothing);
        assert_eq!(alone(Demand { is_new: true, ..SMALL }).first, FirstSync::Folder);
        assert_eq!(alone(Demand { is_new: true, ..RELAXED }).first, FirstSync::Nothing);
        assert_eq!(alone(Demand { change: Change::Roll, ..RELAXED }).first, FirstSync::Manifest);
    }

    #[test]
    fn the_journal_of_an_encrypted_directory_gets_ciphertext() {
        let offer = Offer { is_encrypted: true, ..OFFER };
        assert_eq!(plan_round(offer, &[SMALL])[0].write, WriteWay::KeepingCiphertext);
        assert_eq!(plan_round(offer, &[SMALL, HUGE])[0].write, WriteWay::Cached);
    }

    #[test]
    fn only_large_synced_writes_of_followers_are_direct() {
        assert_eq!(alone(LARGE).write, WriteWay::Direct);
        assert_eq!(alone(RELAXED).write, WriteWay::Cached);
        assert_eq!(plan_round(OFFER, &[LARGE, SMALL, SMALL])[0].write, WriteWay::Cached);
        assert_eq!(alone(SMALL).write, WriteWay::Cached);
        assert_eq!(alone(Demand { is_followed: false, ..LARGE }).write, WriteWay::Cached);
        let offer = Offer { allows_direct_writes: false, ..OFFER };
        assert_eq!(plan_round(offer, &[LARGE])[0].write, WriteWay::Cached);
    }
}

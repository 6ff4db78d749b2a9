//! What a dormant replica answers without waking (REPL-21).

use millrace_model::{BrokerId, LeaderEpoch, Offset, PartitionId, Tier, Timestamp};
use millrace_storage::Presence;

use super::PlacedReplica;
use crate::core::{DormantLog, Role};
use crate::failure::ReadFailure;
use crate::replica::{OffsetsView, TierBacklog, check_reader};
use crate::shared::ReplicationContext;

/// The log of a dormant replica, as clients and peers ask for it.
#[derive(Clone, Copy, Debug)]
pub(super) struct DormantRow {
    pub(super) log: DormantLog,
    /// The epoch of the first record; `NONE` if there is none.
    first_epoch: LeaderEpoch,
    /// No record has a later timestamp.
    newest: Timestamp,
    size_bytes: u64,
    /// Whether a closed segment was not uploaded when the log fell asleep.
    has_backlog: bool,
}

impl DormantRow {
    /// The row of a replica that never had a record.
    const EMPTY: DormantRow = DormantRow {
        log: DormantLog {
            log_start: Offset::ZERO,
            log_end: Offset::ZERO,
            last_epoch: LeaderEpoch::NONE,
        },
        first_epoch: LeaderEpoch::NONE,
        newest: Timestamp::NONE,
        size_bytes: 0,
        has_backlog: false,
    };
}

/// A dormant replica at one moment.
#[derive(Clone, Copy, Debug)]
pub struct DormantReplica {
    row: DormantRow,
    role: Role,
    epoch: LeaderEpoch,
    tier: Option<Tier>,
}

impl DormantReplica {
    /// The replica's role.
    pub fn role(&self) -> Role {
        self.role
    }

    /// The leader epoch.
    pub fn leader_epoch(&self) -> LeaderEpoch {
        self.epoch
    }

    /// The log start that clients see.
    pub fn log_start(&self) -> Offset {
        let local_start = self.row.log.log_start;
        self.tier.map_or(local_start, |tier| tier.log_start(local_start))
    }

    /// The pointer to the partition's tier, if it has one.
    pub fn tier(&self) -> Option<Tier> {
        self.tier
    }

    pub(crate) fn tier_backlog(&self) -> Option<TierBacklog> {
        let DormantLog { log_start: local_start, log_end, .. } = self.row.log;
        (self.role == Role::Leader { serving: true }).then_some(TierBacklog {
            leader_epoch: self.epoch,
            local_start,
            closed_end: if self.row.has_backlog { log_end } else { local_start },
            log_end,
            bytes: self.row.size_bytes,
        })
    }

    /// The offset the next record gets. Everything below is durable, committed and stable.
    pub fn log_end(&self) -> Offset {
        self.row.log.log_end
    }

    /// Whether the replica's own log may have a record with this timestamp or a later one.
    pub fn may_reach(&self, timestamp: Timestamp) -> bool {
        self.row.log.log_start < self.row.log.log_end && timestamp <= self.row.newest
    }

    /// The epoch of the last record; `NONE` if there is none.
    pub fn last_epoch(&self) -> LeaderEpoch {
        self.row.log.last_epoch
    }

    /// As [`crate::Replica::offsets`].
    ///
    /// # Errors
    /// See [`ReadFailure`].
    pub fn offsets(
        &self,
        current_leader_epoch: Option<LeaderEpoch>,
        allow_follower: bool,
    ) -> Result<OffsetsView, ReadFailure> {
        check_reader(self.role, self.epoch, current_leader_epoch, allow_follower)?;
        let DormantLog { log_start: local_start, log_end, .. } = self.row.log;
        let log_start = self.log_start();
        let first_epoch =
            if log_start == local_start { self.row.first_epoch } else { LeaderEpoch::NONE };
        Ok(OffsetsView {
            log_start,
            local_start,
            log_start_epoch: if log_start < log_end { first_epoch } else { self.epoch },
            log_end,
            high_watermark: log_end,
            last_stable: log_end,
            leader_epoch: self.epoch,
            settled: true,
        })
    }

    /// Whether a reader has the whole log, and so needs no more than the offsets. `last_fetched` is
    /// the leader epoch of its record before `from`, if it knows that.
    pub fn ends_at(&self, from: Offset, last_fetched: Option<LeaderEpoch>) -> bool {
        from == self.log_end() && last_fetched.is_none_or(|last| last == self.last_epoch())
    }
}

impl ReplicationContext {
    /// The replica of a partition, if it is dormant and its row can be trusted.
    pub(crate) fn dormant(&self, id: PartitionId) -> Option<DormantReplica> {
        let shard = self.shard(id).read();
        if shard.awake.contains_key(&id) {
            return None;
        }
        let placement = self.dormancy.placement()?;
        let placed = placement.placed(id)?;
        // An unverified leader wakes for its client, and is then compared ahead of the others (REPL-27).
        if placed.has_unverified_leader && placed.leader == Some(self.node) {
            return None;
        }
        let row = self.row(id, &placed)?;
        Some(DormantReplica {
            row,
            role: self.role_under(placed.leader),
            epoch: placed.epoch,
            tier: placed.tier,
        })
    }

    /// The row of a replica that is not awake. `None` if only a wake can tell what the log holds. The
    /// caller holds the lock of the shard.
    pub(super) fn row(&self, id: PartitionId, placed: &PlacedReplica<'_>) -> Option<DormantRow> {
        if self.is_deleting(id) {
            return None;
        }
        let row = match self.store.presence(id, placed.topic, placed.directory) {
            // A wake reports the directory. Until then its failure would go unnoticed.
            Presence::Dormant(row) if placed.directory != Some(row.directory) => None,
            Presence::Dormant(row) => {
                let log = DormantLog {
                    log_start: row.log_start,
                    log_end: row.log_end,
                    last_epoch: row.last_epoch,
                };
                Some(DormantRow {
                    log,
                    first_epoch: row.first_epoch,
                    newest: row.newest,
                    size_bytes: row.size_bytes,
                    has_backlog: row.has_backlog,
                })
            }
            Presence::Empty => Some(DormantRow::EMPTY),
            Presence::Awake(_) | Presence::Unavailable => None,
        };
        row.filter(|row| placed.tier.is_none_or(|tier| row.log.agrees_with(&tier)))
    }

    fn role_under(&self, leader: Option<BrokerId>) -> Role {
        if leader == Some(self.node) {
            Role::Leader { serving: self.view.read().shows(self.node) }
        } else {
            Role::Follower(leader)
        }
    }
}

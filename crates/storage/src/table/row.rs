//! What is known of a log without its files.

use millrace_model::{LeaderEpoch, Offset, PartitionId, Timestamp, TopicName};

use crate::agenda::NEVER;
use crate::names::LogName;
use crate::settings::LogSettings;

/// Where a row is in its life. The file knows only dormant rows and others.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RowState {
    /// The row describes the log.
    Dormant,
    /// A maker waits for the sync of the wake. The row still describes the log.
    Waking,
    /// The log is awake. Only the offsets and the last epoch of the row count.
    Awake,
    /// The log had records, and its folder is gone.
    Missing,
}

/// A log as it was when it fell asleep, or at its last checkpoint.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct TableRow {
    pub(crate) topic: TopicName,
    pub(crate) log_start: Offset,
    /// The log must have the record before this offset. That is the last record of a dormant or stopped log, and
    /// otherwise the last committed and synced one.
    pub(crate) log_end: Offset,
    pub(crate) high_watermark: Offset,
    pub(crate) size_bytes: u64,
    /// The newest timestamp of the oldest segment; `NEVER` if the log is empty.
    pub(crate) oldest: Timestamp,
    /// No record has a later timestamp; `NEVER` if that is not known, as in a row of an older release.
    pub(crate) newest: Timestamp,
    /// When retention or compaction needs the log.
    pub(crate) due: Timestamp,
    pub(crate) first_epoch: LeaderEpoch,
    /// The epoch of the record before `log_end`; `NONE` if it is not known.
    pub(crate) last_epoch: LeaderEpoch,
    pub(crate) segments: u32,
    /// The [`settings_mark`] of the settings from which `due` follows.
    pub(crate) settings_mark: u32,
    pub(crate) state: RowState,
    /// Whether those settings demand compaction.
    pub(crate) compacts: bool,
    /// Whether a closed segment is not compacted, or in a tiered log not uploaded.
    pub(crate) is_dirty: bool,
    /// Whether compaction has run on the log.
    pub(crate) was_compacted: bool,
    /// The owner was asked to wake the log. The file does not keep this.
    pub(crate) is_wanted: bool,
}

impl TableRow {
    /// The row of an awake log without records.
    pub(crate) fn awake(topic: TopicName) -> TableRow {
        TableRow {
            topic,
            log_start: Offset::ZERO,
            log_end: Offset::ZERO,
            high_watermark: Offset::ZERO,
            size_bytes: 0,
            oldest: NEVER,
            newest: NEVER,
            due: NEVER,
            first_epoch: LeaderEpoch::NONE,
            last_epoch: LeaderEpoch::NONE,
            segments: 0,
            settings_mark: 0,
            state: RowState::Awake,
            compacts: false,
            is_dirty: false,
            was_compacted: false,
            is_wanted: false,
        }
    }

    /// The log has reached this offset.
    pub(crate) fn known_end(&self) -> Offset {
        self.log_start.max(self.log_end).max(self.high_watermark)
    }

    pub(crate) fn name(&self, id: PartitionId) -> LogName {
        (self.topic.clone(), id.index)
    }

    pub(crate) fn is_asleep(&self) -> bool {
        matches!(self.state, RowState::Dormant | RowState::Waking)
    }

    /// Sets the due time for other settings. Where the row cannot tell, the log is due at once, and
    /// gets an exact time when it sleeps again.
    pub(super) fn reconfigure(&mut self, settings: &LogSettings, mark: u32) {
        // Retention by size deletes whole segments, so a single one stays unless the limit is 0.
        let spare_bytes = if self.segments > 1 { self.size_bytes } else { 0 };
        let is_too_large = self.size_bytes > 0 && settings.is_beyond_size(spare_bytes);
        let retention =
            if is_too_large { Timestamp::NONE } else { settings.expiry_of(self.oldest) };
        let may_delete = settings.may_delete_before(self.log_start.next());
        let retention = if may_delete { retention } else { NEVER };
        let has_records = self.log_start < self.log_end;
        let closing =
            if has_records { settings.closing_time(self.log_end, self.oldest) } else { NEVER };
        // A log that fell asleep with a tier may have closed segments although it is not dirty.
        let is_dirty = self.is_dirty || (self.segments > 1 && !self.was_compacted);
        let has_deleted = settings.tier.as_ref().is_some_and(|tier| tier.start > self.log_start);
        let is_due = (has_deleted && has_records) || (settings.compact && is_dirty);
        self.due = if is_due { Timestamp::NONE } else { retention.min(closing) };
        self.compacts = settings.compact;
        self.settings_mark = mark;
    }
}

/// A checksum of the settings that decide when retention or compaction is due.
pub(crate) fn settings_mark(settings: &LogSettings) -> u32 {
    let values = [
        settings.delete.into(),
        settings.compact.into(),
        settings.retention_ms,
        settings.retention_bytes,
        settings.min_cleanable_ppm.into(),
        settings.min_compaction_lag_ms,
        settings.max_compaction_lag_ms,
    ];
    let mut mark = crc32c::crc32c(values.map(i64::to_be_bytes).as_flattened());
    if settings.restored_at != Timestamp::NONE {
        mark = crc32c::crc32c_append(mark, &settings.restored_at.get().to_be_bytes());
    }
    let Some(tier) = &settings.tier else { return mark };
    let values = [tier.start.get(), tier.end.get(), settings.segment_ms];
    crc32c::crc32c_append(mark, values.map(i64::to_be_bytes).as_flattened())
}

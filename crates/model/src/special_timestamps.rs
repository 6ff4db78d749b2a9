//! The negative numbers that a ListOffsets request gives in place of a timestamp.

/// Asks for the end of a log.
pub const LATEST: i64 = -1;

/// Asks for the start of a log.
pub const EARLIEST: i64 = -2;

/// Asks for the record with the largest timestamp (KIP-734).
pub const MAX_TIMESTAMP: i64 = -3;

/// Asks for the first offset on the broker's own disk (KIP-405).
pub const EARLIEST_LOCAL: i64 = -4;

/// Asks for the last offset in tiered storage (KIP-1005).
pub const LATEST_TIERED: i64 = -5;

/// Asks for the first offset that is not in tiered storage yet (KIP-1023).
pub const EARLIEST_PENDING_UPLOAD: i64 = -6;

//! The limits of all stores.

use std::time::Duration;

/// The largest object that is written or read whole. One PUT of every cloud carries it.
pub const MAX_OBJECT_BYTES: usize = 1 << 30;

/// The longest key, with room for a prefix within S3's 1,024 bytes.
pub const MAX_KEY_BYTES: usize = 800;

/// The most objects in a listing.
pub const MAX_OBJECTS: usize = 20_000_000;

/// For how long a call is repeated, unless its settings say otherwise.
pub const DEFAULT_PATIENCE: Duration = Duration::from_secs(10);

/// The first pause before a request is repeated. It doubles, and is drawn from its upper half.
pub const MIN_BACKOFF: Duration = Duration::from_millis(100);

/// The longest pause before a request is repeated.
pub const MAX_BACKOFF: Duration = Duration::from_secs(5);

/// For how long no byte may move in a request, unless the option `stall_timeout_ms` says otherwise.
pub const DEFAULT_STALL_TIMEOUT: Duration = Duration::from_secs(20);

/// The time for one request on which bytes keep moving.
pub const REQUEST_TIMEOUT: Duration = Duration::from_secs(30 * 60);

/// How much of the words of a store or of `object_store` an error repeats.
pub const MAX_REASON_CHARS: usize = 200;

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

//! Bounds on the work that a peer's chain or a store can cause.

/// Certificates that a peer sends beside its own; further ones are not read. Java takes ten in all.
pub(super) const MAX_SENT_ISSUERS: usize = 10;

/// Signatures that the search for one path verifies. A real chain needs one for each certificate.
pub(super) const MAX_PATH_SIGNATURES: usize = 24;

/// Names of a certificate times the name constraints of an authority, as in webpki.
pub(super) const MAX_NAME_COMPARISONS: usize = 250_000;

/// Rounds that derive a key from a store's password, as in Java.
pub(super) const MAX_PASSWORD_ROUNDS: u32 = 5_000_000;

//! What a broker tells the controller about a damaged replica.

/// What is wrong with a replica (REPL-30).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DamageKind {
    /// It lacks records, or cannot read some.
    Records,
    /// It leads, and can serve nothing.
    Unusable,
    /// All its batches are intact, but a segment may be another one than was committed.
    Unproven,
}

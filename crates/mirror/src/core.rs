//! The decisions of a mirror, as functions without I/O.

pub mod compare;
pub mod convert;
pub mod members;
pub mod positions;
#[cfg(test)]
mod tests;
pub mod topic_settings;

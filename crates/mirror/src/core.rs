//! The decisions of a mirror, as functions without I/O.

pub mod compare;
pub mod convert;
pub mod members;
pub mod positions;
pub mod queue_settings;
pub mod replicas;
#[cfg(test)]
mod tests;
pub mod topic_settings;

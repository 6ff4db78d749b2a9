//! Reads the records of one partition for a consumer.

pub mod empty_batches;

//! Tests of the store from outside.

#![allow(clippy::unwrap_used)] // Helpers outside of test functions unwrap as tests do.

mod adopted;
mod changed_files;
mod compaction;
mod contradictions;
mod crash;
mod damage;
mod deleted_segments;
mod dormant;
mod dormant_crash;
mod dormant_files;
mod encrypted;
mod erasure;
mod failures;
mod files_of_a_clone;
mod flipped_bits;
mod gaps;
mod idle_logs;
mod kafka;
mod key_index;
mod lost_ends;
mod lost_marks;
mod mixed_versions;
mod moving;
mod namesakes;
mod other_batches;
mod overlap;
mod pausing;
mod planted_bugs;
mod races;
mod retention;
mod seal;
mod set_aside;
mod snapshots;
mod starts;
mod store;
mod support;
mod tails;
mod tiers;
mod time_indexes;
mod transactions;
mod witnessed_starts;
mod wrong_offsets;

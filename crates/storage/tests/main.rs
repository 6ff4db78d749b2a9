//! Tests of the store from outside.

#![allow(clippy::unwrap_used)] // Helpers outside of test functions unwrap as tests do.

mod accidents;
mod compaction;
mod contradictions;
mod crash;
mod damage;
mod dormant;
mod dormant_crash;
mod dormant_files;
mod encrypted;
mod erasure;
mod failures;
mod flipped_bits;
mod gaps;
mod handling;
mod idle_logs;
mod journal;
mod kafka;
mod key_index;
mod lost_ends;
mod mixed_versions;
mod moving;
mod namesakes;
mod other_batches;
mod overlap;
mod pausing;
mod planted_bugs;
mod races;
mod replica;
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
mod uncached_writes;
mod upgrade;
mod wrong_offsets;

//! A partition's older records in a store of objects: its *tier*. `TIERS.md` has the rules and the
//! formats; "TIER-11" and the like refer to it.
//!
//! - [`core`] decides what to upload, expire, delete and read ahead. It is pure.
//! - [`Manifest`] and [`SegmentIndex`] are the formats.
//! - [`Store`] sends the requests, and remembers what is wrong with the store.
//! - [`Remote`] reads through one cache in memory.
//! - A [`Draft`] writes the objects of one change. Its caller asks the controller to move the pointer.
//!
//! **No object of a tier is ever changed**, and **no byte of an object reaches a reader unchecked**.
//! **This crate knows neither the metadata nor the replicas**: callers hand it pointers and logs.

mod attachment;
mod cache;
mod codec;
pub mod core;
mod draft;
mod error;
mod health;
mod index;
mod inspect;
pub mod limits;
mod manifest;
mod names;
mod remote;
mod seal;
mod segment;
mod store;

#[cfg(test)]
mod tests;

pub use attachment::Attachment;
pub use cache::Failure;
pub use draft::{BatchFilter, Draft, Prepared, Rewritten, Source, TopicFacts};
pub use error::TierError;
pub use health::{Health, Problem, Unreadable};
pub use index::{Block, SegmentIndex};
pub use manifest::{Manifest, RemoteSegment, SnapshotRef};
pub use names::{
    Object, ObjectKind, TierRef, home_for, key_tag, object_key, parse_key, parse_unfinished,
};
pub use remote::{ColdRead, ColdRequest, Options, Pending, ReadFilter, Remote};
pub use segment::read_segment;
pub use store::{Counters, Store};

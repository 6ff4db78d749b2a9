//! `millrace backup` and `millrace restore`, both clients of a cluster.
//!
//! A `store` is a folder or a bucket. An `archive` in it has files of record batches, which never
//! change, and a `manifest` for each snapshot. `save` adds a snapshot, `inspect` lists and verifies
//! them, and `restore` brings one back. `settings`, `access` and `groups` each save and restore one
//! kind of state. `loss` tells what older snapshots have and the newest lacks, `inventory` finds
//! damaged files, and `identity` tells whether a snapshot is of a given cluster.
//!
//! - **A snapshot exists once its manifest does**, and that is written last.
//! - **No file is used before its checksum is verified.**
//! - **No snapshot is pruned while a loss that followed it stands.**
//! - **A restore keeps no state outside the cluster.** It continues where each log ends.

mod access;
mod archive;
mod erasures;
mod groups;
mod identity;
mod inspect;
mod inventory;
mod leader;
mod limits;
mod loss;
mod manifest;
mod policies;
pub mod restore;
mod retry;
pub mod save;
mod selection;
mod settings;
mod store;

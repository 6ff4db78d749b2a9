//! Sets damaged metadata aside, so that the node can copy it from the other voters.
//!
//! The file `repair` exists from the moment at which a loss is known until the node has caught up. It is
//! written before the first file moves. So a crash never leaves a part of a log that passes for a whole one.
//! It holds `crc32c u32` and then `millrace.raft.Repair`.

use std::io;
use std::path::Path;

use bytes::Bytes;
use millrace_host::{Disk, disk};
use millrace_model::Timestamp;
use millrace_rpc::proto::raft;
use prost::Message;

use crate::log::segment;
use crate::sealing::{Kind, Sealing};
use crate::types::{Payload, StoredMembership};
use crate::{checkpoint, wire};

const NAME: &str = "repair";

/// The content of the file.
#[derive(Clone, Default)]
pub(crate) struct Repair {
    /// The folder into which the files still have to move.
    pub(crate) set_aside: Option<String>,
    /// The last membership that this node knew. It tells the node whom to ask.
    pub(crate) membership: StoredMembership,
}

impl Repair {
    /// A repair that begins by moving all files.
    pub(crate) fn setting_aside(membership: StoredMembership, now: Timestamp) -> Repair {
        Repair { set_aside: Some(format!("set-aside-{}", now.get())), membership }
    }

    /// Reads the file, if there is one. A damaged one still says that a repair has begun.
    pub(crate) fn load(disk: &dyn Disk, folder: &Path) -> io::Result<Option<Repair>> {
        let path = folder.join(NAME);
        if !disk.exists(&path) {
            return Ok(None);
        }
        Ok(Some(Repair::decode(&disk::read_file(disk, &path, u64::MAX)?).unwrap_or_default()))
    }

    fn decode(content: &[u8]) -> Option<Repair> {
        let (sum, content) = content.split_first_chunk()?;
        (u32::from_be_bytes(*sum) == crc32c::crc32c(content)).then_some(())?;
        let stored = raft::Repair::decode(content).ok()?;
        let membership = wire::decode_stored_membership(stored.membership.as_ref()?).ok()?;
        Some(Repair { set_aside: stored.set_aside, membership })
    }

    pub(crate) fn save(&self, disk: &dyn Disk, folder: &Path) -> io::Result<()> {
        let membership = Some(wire::encode_stored_membership(&self.membership));
        let encoded =
            raft::Repair { set_aside: self.set_aside.clone(), membership }.encode_to_vec();
        let content = [&crc32c::crc32c(&encoded).to_be_bytes()[..], &encoded].concat();
        disk::replace_file(disk, &folder.join(NAME), content.into())
    }

    /// Removes the file, if there is one.
    pub(crate) fn remove(disk: &dyn Disk, folder: &Path) -> io::Result<()> {
        let path = folder.join(NAME);
        if disk.exists(&path) {
            disk.remove_file(&path)?;
        }
        disk.open_directory(folder)?.sync()
    }

    /// Moves the files, if that is still to do.
    pub(crate) fn move_files(mut self, disk: &dyn Disk, folder: &Path) -> io::Result<Repair> {
        let Some(name) = self.set_aside.take() else { return Ok(self) };
        let aside = folder.join(name);
        disk.create_directories(&aside)?;
        disk.open_directory(folder)?.sync()?;
        for file in disk.list(folder)? {
            if !file.is_directory && file.name != NAME {
                disk.rename(&folder.join(&file.name), &aside.join(&file.name))?;
            }
        }
        disk.open_directory(&aside)?.sync()?;
        disk.open_directory(folder)?.sync()?;
        self.save(disk, folder)?;
        tracing::warn!(
            "moved this node's metadata to {}; the node copies the metadata from the other \
             controllers, and does not vote until then",
            aside.display()
        );
        Ok(self)
    }
}

/// The newest membership that can still be read in damaged files. It has no log id if there is none.
pub(crate) fn salvage_membership(disk: &dyn Disk, folder: &Path) -> io::Result<StoredMembership> {
    let checkpoint = checkpoint::newest(disk, folder)?;
    let mut newest = checkpoint.map(|found| found.meta.last_membership).unwrap_or_default();
    let sealing = Sealing::of(disk, folder);
    for file in disk.list(folder)?.iter().filter(|file| segment::first_index(&file.name).is_some())
    {
        let content = disk::read_file(disk, &folder.join(&file.name), segment::MAX_SEGMENT_BYTES)?;
        let entries = segment::salvage(&Bytes::from(content)).into_iter().filter_map(|frame| {
            let encoded = sealing.unseal(Kind::Entry, frame.entry).ok()?;
            wire::decode_entry(raft::Entry::decode(encoded).ok()?).ok()
        });
        for entry in entries {
            if let Payload::Membership(membership) = entry.payload
                && Some(entry.log_id) > *newest.log_id()
            {
                newest = StoredMembership::new(Some(entry.log_id), membership);
            }
        }
    }
    Ok(newest)
}

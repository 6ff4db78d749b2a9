//! Leaders that upload, and replicas that trim their logs or begin at the end of the tier.
//!
//! A disk keeps the entries before its local start, hidden from the core. They stand for the history
//! that its producers come from, so the invariants hold for them too.

use std::sync::Arc;

use millrace_model::{Offset, Tier, TierId};

use super::world::World;

impl World {
    /// The pointer in the image of a node.
    pub(super) fn tier_seen_by(&self, id: usize) -> Option<Arc<Tier>> {
        let uploaded = &self.images[self.nodes[id].seen].uploaded;
        let end_epoch = uploaded.last()?.epoch;
        let end = Offset(uploaded.len() as i64);
        Some(Arc::new(Tier { end, end_epoch, ..Tier::new(TierId::default()) }))
    }

    /// A leader uploads what is committed, and the controller agrees if the leader is current. Any other
    /// replica applies its local retention.
    pub(super) fn upload_or_trim(&mut self, id: usize) {
        let node = &self.nodes[id];
        let Some(core) = node.core.as_ref().filter(|_| node.jobs.is_empty()) else { return };
        let committed = (core.high_watermark().0 as usize).min(node.disk.durable);
        let known = core.tier().map_or(0, |tier| tier.end.0 as usize);
        let newest = self.images.last().expect("there is a first image");
        let is_current = core.serving() == Some(newest.epoch) && known == newest.uploaded.len();
        if is_current && known < committed {
            let more = node.disk.entries[known..committed].to_vec();
            return self.change(|image| image.uploaded.extend(more), "upload of", id);
        }
        let start = node.disk.start.max(known.min(committed));
        self.note(|_| format!("node {id} trims its log to {start}"));
        self.with_core(id, |core, disk, now, fx| {
            disk.start = start;
            core.log_moved(disk, now, fx);
        });
    }

    pub(super) fn restart_at_tier(&mut self, id: usize) {
        let node = &mut self.nodes[id];
        let disk = &mut node.disk;
        disk.entries.clone_from(&self.images[node.seen].uploaded);
        disk.start = disk.entries.len();
        disk.durable = disk.start;
        self.restarts_at_tier += 1;
    }
}

/// Nothing is deleted in this model, so every log begins within the tier, after the same records.
pub(super) fn no_hole(world: &World) -> Result<(), String> {
    let uploaded = &world.images.last().expect("there is a first image").uploaded;
    for (id, node) in world.nodes.iter().enumerate() {
        let start = node.disk.start;
        if node.disk.entries.get(..start).is_none_or(|own| uploaded.get(..start) != Some(own)) {
            return Err(format!(
                "the log of node {id} begins at {start} without the tier's history"
            ));
        }
    }
    Ok(())
}

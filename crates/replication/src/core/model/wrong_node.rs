//! One node whose disk comes back older, shorter or empty, and is not known to (REPL-26 to REPL-28).

use millrace_model::Offset;

use super::disk::Disk;
use super::world::World;

/// The node whose files may be wrong.
#[derive(Clone, Debug)]
pub(super) struct WrongNode {
    pub(super) id: usize,
    /// Its disk at an earlier time.
    pub(super) snapshot: Disk,
}

impl World {
    /// Copies the disk of the wrong node, while that runs or is down.
    pub(super) fn take_snapshot(&mut self) {
        let Some(wrong) = &mut self.wrong else { return };
        let node = &self.nodes[wrong.id];
        wrong.snapshot = node.disk.clone();
        wrong.snapshot.durable = node.disk.entries.len();
        if let Some(core) = &node.core {
            wrong.snapshot.high_watermark = core.high_watermark();
        }
        self.note(|world| format!("snapshot: {:?}", world.wrong));
    }

    /// Changes the disk of a node that is about to start, if it is the wrong one.
    pub(super) fn spoil_disk(&mut self, id: usize) {
        let Some(wrong) = self.wrong.as_ref().filter(|wrong| wrong.id == id) else { return };
        let disk = &mut self.nodes[id].disk;
        match self.chance.below(3) {
            // The snapshot may be laid over the files, which leaves the newer marks.
            0 => {
                let kept = disk.matched.filter(|_| self.chance.below(2) == 0);
                *disk = Disk { matched: kept.or(wrong.snapshot.matched), ..wrong.snapshot.clone() };
            }
            1 => disk.cut(self.chance.below(disk.entries.len() + 1)),
            _ => {}
        }
        disk.high_watermark = disk.high_watermark.min(Offset(disk.entries.len() as i64));
        self.note(|world| format!("node {id} starts with {:?}", world.nodes[id].disk));
    }
}

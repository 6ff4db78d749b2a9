//! Nodes whose replicas sleep, wake and compare their rows (REPL-17 to REPL-20).

use std::sync::Arc;

use millrace_model::{BrokerId, Offset};

use super::disk::Disk;
use super::world::{CONTROLLER, Message, Node, World, partition, rules};
use crate::core::{Assignment, Comparison, Core, DormantLog, FollowerRow, LogView, View};

impl Node {
    pub(super) fn runs(&self) -> bool {
        self.core.is_some() || self.is_dormant
    }
}

fn row_of(disk: &Disk) -> DormantLog {
    let bounds = disk.bounds();
    DormantLog {
        log_start: bounds.log_start,
        log_end: bounds.log_end,
        last_epoch: disk.last_epoch(),
    }
}

impl World {
    /// What a running node's image says, once that shows the node's registration.
    fn placement(&self, id: usize) -> Option<(View, Assignment)> {
        let me = BrokerId(id as i32);
        let node = &self.nodes[id];
        let image = &self.images[node.seen];
        let view = image.view(node.epoch);
        (node.runs() && view.shows(me)).then(|| (view, image.assignment(me)))
    }

    pub(super) fn sleep(&mut self, id: usize) {
        let node = &mut self.nodes[id];
        // A job holds its replica, and so keeps it awake.
        let is_idle =
            |core: &mut Core| node.jobs.is_empty() && core.may_sleep(&node.disk, |_| true);
        let Some(core) = node.core.take_if(is_idle) else { return };
        node.is_dormant = true;
        node.memory.rounds = core.rounds();
        node.disk.high_watermark = Offset(node.disk.entries.len() as i64);
        self.note(|_| format!("node {id} sleeps"));
    }

    fn wake(&mut self, id: usize) {
        let Some((view, assignment)) = self.placement(id) else { return };
        let node = &mut self.nodes[id];
        let me = BrokerId(id as i32);
        let memory = std::mem::take(&mut node.memory);
        node.core = Some(Core::woken(partition(), me, rules(), Arc::new(view), assignment, memory));
        node.is_dormant = false;
        self.note(|_| format!("node {id} wakes"));
        let tier = self.tier_seen_by(id);
        self.with_core(id, |core, _, _, fx| core.set_tier(tier, fx));
        self.with_core(id, |core, disk, now, fx| core.opened(disk, disk.high_watermark, now, fx));
        self.show_image(id);
    }

    pub(super) fn wake_or_send_wakes(&mut self, id: usize) {
        let node = &self.nodes[id];
        if let Some(core) = &node.core {
            let wake = |to| (BrokerId(id as i32), to, Message::Wake(core.epoch()));
            self.bag.extend(core.followers_to_wake(|_| true).map(wake));
        } else {
            self.wake(id);
        }
    }

    pub(super) fn send_row(&mut self, id: usize) {
        let Some((_, Assignment::Follow(following))) = self.placement(id) else { return };
        let node = &self.nodes[id];
        let broker = BrokerId(id as i32);
        let is_in_sync = self.images[node.seen].isr.contains(&broker);
        let Some(leader) = following.leader.filter(|_| !is_in_sync) else { return };
        let log = node.is_dormant.then(|| row_of(&node.disk));
        let partition_epoch = following.partition_epoch;
        let row = FollowerRow { broker, broker_epoch: node.epoch, partition_epoch, log };
        self.bag.push((broker, leader, Message::Row(row)));
    }

    /// What a message does to a replica that is dormant, before its core, if any, gets it.
    pub(super) fn reach_dormant(&mut self, id: usize, message: &Message) {
        if !self.nodes[id].is_dormant {
            return;
        }
        match message {
            Message::Join(_) | Message::Wake(_) | Message::Append(..) | Message::Advance(..) => {
                self.wake(id);
            }
            Message::Row(row) => self.compare(id, row),
            _ => {}
        }
    }

    fn compare(&mut self, id: usize, row: &FollowerRow) {
        let Some((view, Assignment::Lead(lead))) = self.placement(id) else { return };
        let me = BrokerId(id as i32);
        let node = &mut self.nodes[id];
        match lead.compare(partition(), me, &view, row_of(&node.disk), row) {
            Comparison::Wait => {}
            Comparison::Wake => self.wake(id),
            Comparison::Add(request) => {
                node.memory.additions.get_or_insert_default().note(&request, row.broker);
                self.bag.push((me, CONTROLLER, Message::IsrChange(node.epoch, request)));
            }
        }
    }
}

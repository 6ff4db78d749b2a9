//! Both sides of the promise about older copies, with the default wait at a controller's start: a copy that is old
//! enough loses no record, and a power cut does not look like such a copy.

use std::time::Duration;

use rand::RngExt;
use rand::seq::SliceRandom;

use super::invariant::HEALS;
use super::nodes::Stop;
use super::{HEALING, NODES, Run};

/// A copy costs no record if it was taken at least this long before a second node failed.
const PROMISED_AGE: Duration = Duration::from_secs(20);
/// Time enough for two controllers to give up waiting for the third, and to elect leaders.
const TWO_NODES_ALONE: Duration = Duration::from_secs(5);

impl Run {
    /// One healthy node misses some records. It then starts with an older copy of the wrong node, long before the
    /// only node that has those records.
    pub(super) fn start_older_copy_without_the_newest_node(&mut self) -> Result<(), String> {
        let wrong = self.plan.wrong;
        let topics = self.plan.topics.clone();
        let mut healthy = self.plan.healthy();
        healthy.shuffle(&mut self.rng);
        let behind = healthy[0];
        let newest = healthy[1];
        self.write(&topics)?;
        let now = self.cluster.now;
        self.vandal.copy(&*self.cluster.broker(wrong).machine.disk.mount(), now);
        self.pass(PROMISED_AGE)?;
        for id in [behind, wrong, newest] {
            let stop = self.any_stop();
            self.stop(id, stop)?;
            if id == behind {
                self.let_roles_settle()?;
                self.write(&topics)?;
            }
        }
        self.vandal.restore_latest_copy(&*self.cluster.broker(wrong).machine.disk.mount());
        self.ledger.lock().count("older copies that start without the newest node");
        let mut first = [wrong, behind];
        first.shuffle(&mut self.rng);
        for id in first {
            self.start(id);
            let pause = self.rng.random_range(0..3_000);
            self.pass(Duration::from_millis(pause))?;
        }
        self.pass(TWO_NODES_ALONE)?;
        self.write(&topics)?;
        self.start(newest);
        self.until_whole()?;
        self.read(&topics)?;
        self.check_files(false)
    }

    /// All nodes lose power at any moment between two rounds of the counters. Any two must elect a controller.
    pub(super) fn return_from_a_power_cut_with_two_nodes(&mut self) -> Result<(), String> {
        let pause = self.rng.random_range(2_000..7_000);
        self.pass(Duration::from_millis(pause))?;
        let mut nodes = NODES;
        nodes.shuffle(&mut self.rng);
        nodes.into_iter().try_for_each(|id| self.stop(id, Stop::PowerCut))?;
        self.start(nodes[0]);
        self.start(nodes[1]);
        if !self.wait(HEALING, |run| run.controller().is_some())? {
            return Err(self.gave_up(HEALS, "two nodes to elect a controller after a power cut"));
        }
        self.start(nodes[2]);
        self.until_whole()
    }
}

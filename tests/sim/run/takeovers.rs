//! How long a cluster takes to go on without a node. Only simulated time can assert that on any machine.

use std::time::Duration;

use millrace_model::BrokerId;

use super::{HEALING, Run, is_of_workload};
use crate::trace::event;

/// From the kill of a node that is not the controller to its replacement.
const AFTER_KILL: Duration = Duration::from_millis(400);
/// The same for the controller, which needs an election first.
const AFTER_KILL_OF_CONTROLLER: Duration = Duration::from_secs(1);
/// From SIGTERM to the node's replacement. It hands its partitions over, so no session has to end.
const AFTER_STOP: Duration = Duration::from_millis(400);
/// From a pause to the node's replacement. Its session takes one second of that.
const AFTER_PAUSE: Duration = Duration::from_secs(2);
/// From the start of new or killed nodes until they serve.
const AFTER_START: Duration = Duration::from_secs(1);

impl Run {
    /// The cluster has formed within its limit, and each takeover ends within its own.
    pub(super) fn time_takeovers(&mut self) -> Result<(), String> {
        if self.cluster.now > AFTER_START {
            return Err(format!("the cluster took {:?} to form", self.cluster.now));
        }
        for of_controller in [true, false] {
            let victim = self.victim(of_controller)?;
            event!("broker {victim} is killed");
            self.cluster.broker(victim.get()).kill();
            let limit = if of_controller { AFTER_KILL_OF_CONTROLLER } else { AFTER_KILL };
            self.until_replaced(victim, limit)?;
            self.cluster.start(victim.get());

            let victim = self.victim(of_controller)?;
            event!("broker {victim} is paused");
            self.cluster.broker(victim.get()).machine.paused = true;
            self.until_replaced(victim, AFTER_PAUSE)?;
            self.cluster.broker(victim.get()).machine.paused = false;

            let victim = self.victim(of_controller)?;
            event!("broker {victim} is told to stop");
            self.cluster.broker(victim.get()).terminate();
            self.until_replaced(victim, AFTER_STOP)?;
        }
        let controller = self.victim(true)?;
        self.restart_at_once(&[controller.get()])?;
        self.victim(true)?;
        self.restart_at_once(&[1, 2, 3])?;
        self.progress(HEALING)
    }

    /// The controller or another node, once the cluster is whole.
    fn victim(&mut self, is_controller: bool) -> Result<BrokerId, String> {
        self.until("all replicas to be in sync", HEALING, |run| run.cluster.is_whole())?;
        self.progress(HEALING)?;
        let controller = self.controller()?;
        Ok(if is_controller { controller } else { BrokerId(controller.get() % 3 + 1) })
    }

    /// Waits until each other node knows that `victim` is fenced, and that it leads nothing.
    fn until_replaced(&mut self, victim: BrokerId, limit: Duration) -> Result<(), String> {
        self.until(&format!("broker {victim} to be replaced"), limit, |run| {
            let others = run.cluster.nodes().into_iter().filter(|(id, _)| *id != victim.get());
            others.map(|(_, node)| node.image()).all(|image| {
                let mut workload = image.partitions().filter(|(id, _)| is_of_workload(&image, *id));
                image.broker(victim).is_some_and(|broker| broker.fenced)
                    && workload.all(|(_, partition)| partition.leader != Some(victim))
            })
        })
    }

    fn restart_at_once(&mut self, ids: &[i32]) -> Result<(), String> {
        event!("the brokers {ids:?} are killed and started");
        ids.iter().for_each(|id| self.cluster.broker(*id).kill());
        ids.iter().for_each(|id| self.cluster.start(*id));
        self.until(&format!("the brokers {ids:?} to serve"), AFTER_START, |run| {
            let nodes = run.cluster.nodes();
            let active = nodes.iter().filter(|(id, node)| {
                let image = node.image();
                let own = image.broker(BrokerId(*id));
                own.is_some_and(|own| own.is_active() && own.incarnation == node.incarnation)
            });
            active.count() == run.cluster.brokers.len()
        })
    }
}

//! Time passes, and nodes stop and start. Like a service manager, the run starts the wrong node again
//! whenever it ends by itself.

use std::collections::BTreeSet;
use std::time::Duration;

use millrace_metadata::Image;
use rand::RngExt;

use super::damage::Harm;
use super::invariant::{HEALS, HEALTHY_RUN};
use super::{HEALING, Run};
use crate::cluster::broker_name;
use crate::invariants::View;
use crate::trace::{self, event};

/// Between two looks at what the run waits for.
const LOOK: Duration = Duration::from_millis(10);
/// The pause before the wrong node is started again.
const RESTART: Duration = Duration::from_millis(300);
/// How long a clean stop may take before the node is killed.
const STOPPING: Duration = Duration::from_secs(20);
/// Longer than an election of a controller and a session.
const FAILOVER: Duration = Duration::from_millis(2_500);

/// How a node stops.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stop {
    Clean,
    Kill,
    PowerCut,
}

/// What is known of the wrong node's copy of the metadata.
///
/// A voter that has forgotten entries can form a quorum with a voter that never had them. While the
/// third voter is down, no protocol can tell a recent copy from a power cut. So unless controllers wait for all
/// voters, such a node starts only while both healthy nodes run, and they do not stop before it has caught up.
/// A whole copy that is old enough raises no doubt; see `older_copy`.
#[derive(Default)]
struct Doubt {
    /// Its files were damaged since its last start.
    is_damaged: bool,
    /// It has started from damaged files, and may not have caught up.
    is_rejoining: bool,
}

/// The state of the processes.
#[derive(Default)]
pub struct Supervisor {
    /// How the wrong node last stopped, in a word.
    pub last_stop: &'static str,
    /// See [`Figures::dormancy`](crate::run::Figures::dormancy).
    pub dormancy: (u64, u64),
    /// When the wrong node is to start. `None` while it is stopped on purpose.
    wrong_starts_at: Option<Duration>,
    /// Why the wrong node last ended by itself.
    last_failure: Option<String>,
    /// The nodes that were told to stop and still run.
    stopping: BTreeSet<i32>,
    doubt: Doubt,
    is_identity_damaged: bool,
    /// Older copies of the metadata may be those of the former disk, which had another identity.
    has_new_disk: bool,
}

impl Supervisor {
    /// Notes what a strike has hit.
    pub fn note(&mut self, harm: Harm) {
        self.doubt.is_damaged |= harm.to_metadata || harm.to_identity;
        self.is_identity_damaged |= harm.to_identity || (harm.to_metadata && self.has_new_disk);
    }
}

impl Run {
    /// Starts a node. The wrong one may have to wait for the others; see [`Doubt`].
    pub(super) fn start(&mut self, id: i32) {
        if id == self.plan.wrong {
            self.supervisor.wrong_starts_at = Some(self.cluster.now);
        } else {
            self.start_process(id);
        }
    }

    fn start_process(&mut self, id: i32) {
        self.cluster.broker(id).machine.power_on();
        self.cluster.start(id);
        self.clients.reconnect(id);
    }

    /// Stops a node, and returns when its process has ended.
    pub(super) fn stop(&mut self, id: i32, stop: Stop) -> Result<(), String> {
        if id == self.plan.wrong {
            let supervisor = &mut self.supervisor;
            supervisor.wrong_starts_at = None;
            supervisor.doubt.is_damaged |= std::mem::take(&mut supervisor.doubt.is_rejoining);
            supervisor.last_stop = if stop == Stop::Clean { "stopped" } else { "crashed" };
        } else if self.supervisor.doubt.is_rejoining {
            self.until_whole()?;
        }
        event!("broker {id} stops: {stop:?}");
        self.ledger.lock().count("stops");
        if stop == Stop::Clean {
            self.cluster.broker(id).terminate();
            self.supervisor.stopping.insert(id);
            let has_ended = self.wait(STOPPING, |run| !run.cluster.broker(id).is_up())?;
            self.supervisor.stopping.remove(&id);
            if has_ended {
                return Ok(());
            }
            event!("broker {id} does not stop, and is killed");
            self.ledger.lock().count("stops that took too long");
        }
        trace::set_speaker(&broker_name(id));
        let broker = self.cluster.broker(id);
        if stop == Stop::PowerCut {
            broker.lose_power()
        } else {
            broker.kill()
        }
        Ok(())
    }

    /// One step of time.
    pub(super) fn step(&mut self) -> Result<(), String> {
        self.cluster.tick();
        let wrong = self.plan.wrong;
        for (machine, panic) in trace::take_panics_of_machines() {
            if machine != broker_name(wrong) {
                return Err(format!("{HEALTHY_RUN}: {machine} {panic}"));
            }
            event!("broker {wrong} {panic}");
            self.ledger.lock().count("panics of the wrong node");
            trace::set_speaker(&machine);
            self.cluster.broker(wrong).kill();
            self.cluster.broker(wrong).failure = Some(panic);
        }
        for id in super::NODES {
            self.cluster.broker(id).restart_at = None;
            match self.cluster.broker(id).failure.take() {
                Some(why) if id == wrong => self.note_failure(why),
                Some(why) => return Err(format!("{HEALTHY_RUN}: broker {id} ended: {why}")),
                None => {}
            }
        }
        self.start_wrong_node_if_due();
        self.ledger.lock().findings.pop().map_or(Ok(()), Err)
    }

    fn note_failure(&mut self, why: String) {
        self.ledger.lock().count("ends of the wrong node");
        let supervisor = &mut self.supervisor;
        supervisor.last_failure = Some(why);
        supervisor.last_stop = "ended";
        supervisor.wrong_starts_at = supervisor.wrong_starts_at.map(|_| self.cluster.now + RESTART);
        if std::mem::take(&mut supervisor.is_identity_damaged) {
            event!("an operator gives broker {} an empty disk", self.plan.wrong);
            self.ledger.lock().count("empty disks from an operator");
            supervisor.doubt.is_damaged = true;
            supervisor.has_new_disk = true;
            let broker = self.cluster.broker(self.plan.wrong);
            broker.machine.replace_disk(self.rng.random());
            broker.kill();
        }
    }

    fn start_wrong_node_if_due(&mut self) {
        let wrong = self.plan.wrong;
        let is_due = self.supervisor.wrong_starts_at.is_some_and(|at| at <= self.cluster.now);
        if !is_due || self.cluster.broker(wrong).is_up() {
            return;
        }
        let Supervisor { doubt, stopping, .. } = &mut self.supervisor;
        if doubt.is_damaged && !self.plan.waits_for_all_voters {
            let mut others = self.cluster.brokers.iter().filter(|broker| broker.id != wrong);
            if !others.all(|broker| broker.is_up() && !stopping.contains(&broker.id)) {
                return;
            }
            *doubt = Doubt { is_damaged: false, is_rejoining: true };
        }
        self.start_process(wrong);
    }

    /// Lets time pass.
    pub(super) fn pass(&mut self, span: Duration) -> Result<(), String> {
        let end = self.cluster.now + span;
        while self.cluster.now < end {
            self.step()?;
        }
        Ok(())
    }

    /// Waits for a state, and returns whether it came in time.
    pub(super) fn wait(
        &mut self,
        limit: Duration,
        mut is_reached: impl FnMut(&mut Run) -> bool,
    ) -> Result<bool, String> {
        let end = self.cluster.now + limit;
        while !is_reached(self) {
            if self.cluster.now >= end {
                return Ok(false);
            }
            self.pass(LOOK)?;
        }
        Ok(true)
    }

    /// Waits until all nodes serve and vote, and each partition has a leader and a full ISR.
    pub(super) fn until_whole(&mut self) -> Result<(), String> {
        let is_in_sync = |image: &Image| {
            let mut partitions = image.partitions();
            partitions.all(|(_, partition)| {
                partition.leader.is_some() && partition.isr.len() == partition.replicas.len()
            })
        };
        let is_whole = self.wait(HEALING, |run| {
            run.cluster.is_whole()
                && run.cluster.newest_image().is_some_and(|image| is_in_sync(&image))
        })?;
        if !is_whole {
            return Err(self.gave_up(HEALS, "leaders and full ISRs"));
        }
        self.supervisor.doubt.is_rejoining = false;
        Ok(())
    }

    /// If a majority runs, waits a while until the controller knows which brokers are alive.
    pub(super) fn let_roles_settle(&mut self) -> Result<(), String> {
        if self.cluster.brokers.iter().filter(|broker| broker.is_up()).count() < 2 {
            return Ok(());
        }
        self.wait(FAILOVER, |run| {
            let Some(image) = run.cluster.newest_image() else { return false };
            run.controller().is_some()
                && run.cluster.brokers.iter().all(|broker| {
                    let known = image.broker(millrace_model::BrokerId(broker.id));
                    let active = known.filter(|known| known.is_active());
                    active.map(|known| known.incarnation)
                        == broker.node().map(|node| node.incarnation)
                })
        })?;
        Ok(())
    }

    /// The node that is the active controller.
    pub(super) fn controller(&self) -> Option<i32> {
        let mut nodes = self.cluster.nodes().into_iter();
        nodes.find(|(_, node)| node.quorum.is_active()).map(|(id, _)| id)
    }

    /// The report of a wait in vain. If records are lost too, that is the greater failure.
    pub(super) fn gave_up(&mut self, invariant: &str, what: &str) -> String {
        let mut lines = Vec::from_iter(self.check_files(false).err());
        lines.push(format!("{invariant}: waited {HEALING:?} for {what}"));
        let failure = self.supervisor.last_failure.iter();
        lines.extend(failure.map(|why| format!("the wrong node last ended with: {why}")));
        let view = View::of(&self.cluster);
        for (id, partition) in view.newest().iter().flat_map(|image| image.partitions()) {
            let topic = view.newest().and_then(|image| image.topic(id.topic));
            let name = topic.map(|topic| topic.name.to_string()).unwrap_or_default();
            let epoch = partition.leader_epoch;
            let roles = (partition.leader, &partition.isr, &partition.elr);
            lines.push(format!("{name} in epoch {epoch}: leader, ISR and ELR are {roles:?}"));
            for broker in &view.brokers {
                for (_, state) in broker.replicas.iter().filter(|(replica, _)| *replica == id) {
                    lines.push(format!(
                        "    broker {}: {:?} in {}, ends at {}, committed {}",
                        broker.id,
                        state.role,
                        state.leader_epoch,
                        state.log_end,
                        state.high_watermark
                    ));
                }
            }
        }
        lines.join("\n")
    }
}

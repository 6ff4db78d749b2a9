//! Short runs with one wrong node. Any of its files become older, missing, cut or flipped, and all
//! nodes stop and start in any order. No acknowledged record may be lost, hidden, or back after its
//! deletion.
//!
//! This file chooses the steps. It knows nothing of what the files mean.

mod clients;
mod damage;
mod ledger;
mod nodes;
mod older_copy;
mod plan;

use std::sync::Arc;
use std::time::Duration;

use millrace_host::Mutex;
use rand::rngs::StdRng;
use rand::seq::{IndexedRandom, SliceRandom};
use rand::{RngExt, SeedableRng};

use self::clients::Clients;
use self::damage::Vandal;
use self::ledger::Ledger;
use self::nodes::{Stop, Supervisor};
use self::plan::{Kind, Plan, Topic};
use crate::cluster::{BROKERS, Cluster, Size, broker_name};
use crate::plan::Feature;
use crate::run::Figures;
use crate::trace::{self, event};
use crate::workload::tiers::Tiers;

/// The ids of the nodes.
const NODES: [i32; BROKERS] = [1, 2, 3];
/// How long the cluster may take to heal while all nodes run.
const HEALING: Duration = Duration::from_secs(40);
/// The pause before a client of the last checks tries again.
const RETRY: Duration = Duration::from_millis(100);

/// The names of the invariants. Each failure begins with one.
mod invariant {
    pub const NOT_LOST: &str = "no acknowledged record is lost";
    pub const NOT_HIDDEN: &str = "no acknowledged record is hidden";
    pub const STAYS_DELETED: &str = "no deleted record is back";
    pub const STAYS_ABORTED: &str = "no uncommitted record is read as committed";
    pub const HEALTHY_RUN: &str = "no healthy process ends";
    pub const HEALS: &str = "the cluster heals without an operator";
    pub const TAKES_WRITES: &str = "every partition takes writes";
}

/// A run under way.
struct Run {
    plan: Plan,
    cluster: Cluster,
    supervisor: Supervisor,
    clients: Clients,
    vandal: Vandal,
    ledger: Arc<Mutex<Ledger>>,
    /// Chooses the steps.
    rng: StdRng,
}

/// Runs a seed on this thread, which must be sealed. Damage after the first `most_faults` is left out.
///
/// # Errors
/// The invariant that did not hold, with the plan and all damage.
pub fn run(features: crate::plan::Plan, most_faults: usize) -> Result<Figures, String> {
    let mut rng = StdRng::seed_from_u64(features.seed ^ 0x0bad_d15c);
    let plan = Plan::draw(&mut rng);
    event!("{plan:?}");
    let mut cluster = Cluster::new(features, Size { brokers: BROKERS, clients: 1 });
    cluster.tiers = plan.has(Kind::Tiered).then(|| Arc::new(Tiers::new(features)));
    for broker in &mut cluster.brokers {
        broker.properties = plan.properties();
    }
    let clients = Clients::new(&mut cluster);
    let vandal = Vandal::new(&plan, rng.random(), most_faults);
    let supervisor = Supervisor::default();
    let mut run = Run { plan, cluster, supervisor, clients, vandal, ledger: Arc::default(), rng };
    if let Err(why) = run.play() {
        return Err(format!("{why}\n{}\n{:?}", run.vandal.done.join("\n"), run.plan));
    }
    trace::fold(run.cluster.network.digest());
    let ledger = run.ledger.lock();
    Ok(Figures {
        digest: trace::digest(),
        simulated: run.cluster.now,
        acked: ledger.acked(),
        transactions: (0, 0),
        faults: run.vandal.done.len(),
        dormancy: run.supervisor.dormancy,
        segments: run.cluster.network.delivered_segments(),
        files: ledger.to_string(),
    })
}

impl Run {
    fn play(&mut self) -> Result<(), String> {
        NODES.into_iter().for_each(|id| self.start(id));
        self.until_whole()?;
        for topic in self.plan.topics.clone() {
            self.insist(invariant::HEALS, "a new topic", |run| run.create(topic))?;
        }
        if self.plan.has(Kind::Transactional) {
            self.insist(invariant::HEALS, "a coordinator", Run::create_coordinator)?;
        }
        if self.plan.hits_metadata && !self.plan.waits_for_all_voters {
            self.start_older_copy_without_the_newest_node()?;
            self.return_from_a_power_cut_with_two_nodes()?;
        }
        for _ in 0..self.plan.rounds {
            for _ in 0..self.rng.random_range(3..9) {
                self.work()?;
            }
            if self.rng.random_bool(self.plan.running_damage) {
                self.damage();
            } else {
                self.outage()?;
            }
            self.aftermath()?;
        }
        self.conclude()
    }

    /// One thing that clients do. The disk of the wrong node may be copied before it.
    fn work(&mut self) -> Result<(), String> {
        self.perhaps_copy_disk();
        self.perhaps_reset_connections()?;
        let topics = self.some_topics();
        match self.rng.random_range(0..20) {
            0..6 => _ = self.write(&topics)?,
            6..12 => {
                let leader = self.any_node();
                self.elect(&topics, leader)?;
                self.write(&topics)?;
            }
            12..15 => self.trim()?,
            15 => self.remake()?,
            16 => _ = self.read(&topics)?,
            _ => self.pause()?,
        }
        Ok(())
    }

    /// Some nodes stop, the disk of the wrong one is damaged, and they start again.
    fn outage(&mut self) -> Result<(), String> {
        let wrong = self.plan.wrong;
        let mut nodes = NODES.to_vec();
        nodes.shuffle(&mut self.rng);
        match self.rng.random_range(0..10) {
            0..3 => nodes = vec![wrong],
            3..5 => nodes.truncate(self.rng.random_range(1..3)),
            5..8 => nodes.sort_by_key(|id| *id == wrong),
            _ => {}
        }
        let is_sudden = self.rng.random_ratio(1, 5);
        let common = self.any_stop();
        for id in nodes.clone() {
            let stop = if self.rng.random() { common } else { self.any_stop() };
            if self.rng.random_ratio(1, 4) {
                let topics = self.some_topics();
                self.begin_writes(&topics);
                let moment = self.rng.random_range(0..12);
                self.pass(Duration::from_millis(moment))?;
            }
            self.stop(id, stop)?;
            if !is_sudden {
                self.meanwhile()?;
            }
        }
        if self.rng.random_ratio(9, 10) {
            self.damage();
        }
        nodes.shuffle(&mut self.rng);
        let is_sudden = self.rng.random_ratio(1, 2);
        for id in nodes {
            self.start(id);
            if !is_sudden {
                self.meanwhile()?;
            }
        }
        Ok(())
    }

    /// What happens between two stops or two starts.
    fn meanwhile(&mut self) -> Result<(), String> {
        self.perhaps_copy_disk();
        if self.rng.random_ratio(2, 3) {
            self.let_roles_settle()?;
        }
        for _ in 0..self.rng.random_range(0..3) {
            self.work()?;
        }
        Ok(())
    }

    /// Gives the damage its chance to spread: mostly the wrong node gets to lead, and to serve.
    fn aftermath(&mut self) -> Result<(), String> {
        let topics = self.plan.topics.clone();
        if self.rng.random_ratio(1, 3) {
            self.work()?;
        }
        if self.rng.random_ratio(1, 6) {
            return self.pause();
        }
        self.until_whole()?;
        if self.rng.random_ratio(3, 4) {
            self.elect(&topics, self.plan.wrong)?;
        }
        self.perhaps_reset_connections()?;
        if self.rng.random_ratio(2, 3) {
            self.read(&topics)?;
        }
        self.check_files(false)
    }

    /// After the faults, first the wrong node leads and then a healthy one. Each serves all records and
    /// takes new ones. Then the files of the healthy nodes are read.
    fn conclude(&mut self) -> Result<(), String> {
        event!("the faults are over");
        let topics = self.ledger.lock().live_topics();
        let healthy = *self.plan.healthy().choose(&mut self.rng).expect("two nodes are healthy");
        for leader in [self.plan.wrong, healthy] {
            self.until_whole()?;
            self.check_topics()?;
            // The wrong node may find damage only now, and give the leadership away again.
            self.elect(&topics, leader)?;
            if self.plan.has(Kind::Transactional) {
                self.insist(invariant::TAKES_WRITES, "the last transaction to end", Run::fence)?;
            }
            // Each fetch may wake a log. On a slow disk, four wakes in a row outlast the wait for an answer.
            for topic in &topics {
                let read = |run: &mut Run| run.read(&[*topic]);
                self.insist(invariant::NOT_HIDDEN, "all records to be read", read)?;
            }
            self.insist(invariant::TAKES_WRITES, "acknowledgements", |run| run.write(&topics))?;
        }
        self.until_whole()?;
        self.supervisor.dormancy = crate::run::dormancy(&self.cluster);
        // A member of the ISR may lack the last records for a moment.
        self.insist(invariant::NOT_LOST, "both healthy nodes to have all records", |run| {
            run.check_files(false)?;
            Ok(run.check_files(true).is_ok())
        })
        .map_err(|why| self.check_files(true).err().unwrap_or(why))
    }

    /// Repeats an attempt until it succeeds.
    fn insist(
        &mut self,
        invariant: &str,
        what: &str,
        mut attempt: impl FnMut(&mut Run) -> Result<bool, String>,
    ) -> Result<(), String> {
        let end = self.cluster.now + HEALING;
        while !attempt(self)? {
            if self.cluster.now >= end {
                return Err(self.gave_up(invariant, what));
            }
            self.pass(RETRY)?;
        }
        Ok(())
    }

    fn damage(&mut self) {
        let wrong = self.cluster.broker(self.plan.wrong);
        let situation = if wrong.is_up() { "running" } else { self.supervisor.last_stop };
        let disk = wrong.machine.disk.mount();
        for _ in 0..*[1, 1, 1, 2, 3].choose(&mut self.rng).expect("there are counts") {
            let Some(harm) = self.vandal.strike(&*disk, situation) else { continue };
            wrong.machine.disk.sync_everything();
            self.supervisor.note(harm);
            self.ledger.lock().count("damages");
        }
    }

    fn perhaps_copy_disk(&mut self) {
        if self.rng.random_ratio(1, 3) {
            let now = self.cluster.now;
            self.vandal.copy(&*self.cluster.broker(self.plan.wrong).machine.disk.mount(), now);
        }
    }

    /// Makes followers join their leaders again within one leader epoch.
    fn perhaps_reset_connections(&mut self) -> Result<(), String> {
        if !self.cluster.plan.has(Feature::Resets) || !self.rng.random_ratio(1, 3) {
            return Ok(());
        }
        self.pause()?;
        let id = self.any_node();
        event!("the connections between broker {id} and the other nodes are reset");
        for other in NODES.into_iter().filter(|other| *other != id) {
            self.cluster.network.reset_connections(&broker_name(id), &broker_name(other), false);
        }
        self.pause()
    }

    /// A pause in which replicas may become dormant, and checkpoints may be written.
    fn pause(&mut self) -> Result<(), String> {
        let millis = self.rng.random_range(20..300);
        self.pass(Duration::from_millis(millis))
    }

    fn some_topics(&mut self) -> Vec<Topic> {
        let mut topics = self.plan.topics.clone();
        topics.retain(|_| self.rng.random_ratio(3, 4));
        topics
    }

    fn topic(&self, kind: Kind) -> Topic {
        *self.plan.topics.iter().find(|topic| topic.kind == kind).expect("each plan has this kind")
    }

    fn any_node(&mut self) -> i32 {
        *NODES.choose(&mut self.rng).expect("there are nodes")
    }

    fn any_stop(&mut self) -> Stop {
        let stops = [Stop::Clean, Stop::Clean, Stop::Kill, Stop::PowerCut];
        *stops.choose(&mut self.rng).expect("there are stops")
    }
}

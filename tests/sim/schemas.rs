//! Short runs of the schema registry. Clients register, read and produce at all brokers while faults strike.
//!
//! This file runs the cluster and the faults. `script` has the clients' steps, and `ledger` judges their answers.

mod clients;
mod ledger;
mod script;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use millrace_host::Mutex;
use millrace_metadata::{Image, Partition};
use millrace_model::topic_names::SCHEMAS;
use millrace_model::{LeaderEpoch, PartitionId};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use self::clients::{Clients, ORDERS};
use self::ledger::{GOES_ON, Ledger, ONE_WRITER, Stage};
use crate::cluster::{BROKERS, Cluster, Size, broker_name};
use crate::plan::Plan;
use crate::run::Figures;
use crate::soak::COUNTS;
use crate::trace::{self, event};

/// How long a stage may take.
const PATIENCE: Duration = Duration::from_secs(40);
/// Between two looks at the metadata.
const LOOK: Duration = Duration::from_millis(10);
/// The faults of a run, which follow each other.
const FAULTS: usize = 2;
/// With these, compaction follows a write at once.
const PROPERTIES: &str = "log.initial.task.delay.ms=50\nlog.cleaner.backoff.ms=50\nlog.cleaner.dedupe.buffer.size=1048576\n";

struct Run {
    cluster: Cluster,
    ledger: Arc<Mutex<Ledger>>,
    /// Whether `_schemas` had the mark in a leader epoch.
    marks: BTreeMap<LeaderEpoch, bool>,
    rng: StdRng,
}

/// Runs a seed on this thread, which must be sealed. Faults after the first `most_faults` are left out.
///
/// # Errors
/// The invariant that did not hold.
pub fn run(plan: Plan, most_faults: usize) -> Result<Figures, String> {
    let mut run = Run {
        cluster: Cluster::new(plan, Size { brokers: BROKERS, clients: 1 }),
        ledger: Arc::default(),
        marks: BTreeMap::new(),
        rng: StdRng::seed_from_u64(plan.seed ^ 0x5c4e_3a5e),
    };
    let faults = FAULTS.min(most_faults);
    run.play(faults)?;
    let ledger = run.ledger.lock();
    let counts =
        Vec::from_iter(ledger.counts.iter().map(|(what, count)| format!("{count} {what}")));
    trace::fold(run.cluster.network.digest());
    Ok(Figures {
        digest: trace::digest(),
        simulated: run.cluster.now,
        acked: ledger.texts.len() as u64,
        transactions: (0, 0),
        faults,
        dormancy: crate::run::dormancy(&run.cluster),
        segments: run.cluster.network.delivered_segments(),
        files: format!("{COUNTS}{}", counts.join(", ")),
    })
}

fn partition_of<'a>(image: &'a Image, topic: &str) -> Option<&'a Partition> {
    image.partition(PartitionId { topic: image.topic_named(topic)?.id, index: 0 })
}

impl Run {
    fn play(&mut self, faults: usize) -> Result<(), String> {
        for id in 1..=BROKERS as i32 {
            self.cluster.broker(id).properties = PROPERTIES.to_owned();
            self.cluster.start(id);
        }
        self.until("a cluster", |run| run.cluster.is_whole())?;
        let ledger = self.ledger.clone();
        let rng = StdRng::seed_from_u64(self.rng.random());
        self.cluster.clients[0].start(|host| Box::pin(script::play(Clients { host, ledger }, rng)));
        self.until("the topics", |run| run.ledger.lock().stage == Stage::Load)?;
        for _ in 0..faults {
            // Some faults come before the first registration.
            let calm = self.rng.random_range(0..400_u64).saturating_sub(120);
            self.pass(calm)?;
            self.strike()?;
        }
        self.pass(200)?;
        self.ledger.lock().stage = Stage::Calm;
        self.until("the last checks", |run| run.ledger.lock().stage == Stage::Over)
    }

    /// One fault from its beginning to its end, mostly at the registry's leader.
    fn strike(&mut self) -> Result<(), String> {
        let leader =
            self.cluster.newest_image().and_then(|image| partition_of(&image, SCHEMAS)?.leader);
        let leader = leader.filter(|_| self.rng.random_ratio(3, 4));
        let id = leader.map_or_else(|| self.rng.random_range(1..=BROKERS as i32), |id| id.get());
        let mut longest_ms = 400;
        match self.rng.random_range(0..6) {
            0 => {
                event!("broker {id} is killed");
                self.cluster.broker(id).kill();
            }
            1 => {
                event!("broker {id} is told to stop");
                self.cluster.broker(id).terminate();
            }
            2 => {
                event!("broker {id} is paused");
                self.cluster.broker(id).machine.paused = true;
                longest_ms = 2_000;
            }
            3 => {
                self.cut_off(id);
                self.pass(100)?;
                event!("broker {id} loses its power");
                self.cluster.power_off(id);
            }
            _ => {
                self.cut_off(id);
                longest_ms = 2_000;
            }
        }
        let millis = self.rng.random_range(50..longest_ms);
        self.pass(millis)?;
        event!("the fault ends");
        self.cluster.mend();
        self.pass(1)
    }

    fn cut_off(&mut self, id: i32) {
        event!("broker {id} is cut off from the others");
        for other in (1..=BROKERS as i32).filter(|other| *other != id) {
            self.cluster.cut(&broker_name(id), &broker_name(other), true, true);
        }
    }

    /// Lets time pass until the next look, and takes it.
    fn step(&mut self) -> Result<(), String> {
        let end = self.cluster.now + LOOK;
        while self.cluster.now < end {
            self.cluster.tick();
        }
        if let Some(why) = self.cluster.brokers.iter_mut().find_map(|one| one.failure.take()) {
            return Err(format!("{GOES_ON}: a broker ended: {why}"));
        }
        let mut ledger = self.ledger.lock();
        let image = self.cluster.newest_image().unwrap_or_default();
        ledger.leaders = BTreeMap::from_iter([ORDERS, SCHEMAS].into_iter().filter_map(|topic| {
            Some((
                topic,
                (image.topic_named(topic)?.id, partition_of(&image, topic)?.leader?.get()),
            ))
        }));
        if let Some(partition) = partition_of(&image, SCHEMAS) {
            let epoch = partition.leader_epoch;
            let is_marked = image.is_registry(SCHEMAS);
            let is_same = *self.marks.entry(epoch).or_insert(is_marked) == is_marked;
            ledger.require(is_same, ONE_WRITER, format_args!("the mark changed in epoch {epoch}"));
        }
        let finding = trace::take_panics().pop().or_else(|| self.cluster.findings.pop());
        finding.or_else(|| ledger.finding.take()).map_or(Ok(()), Err)
    }

    fn pass(&mut self, millis: u64) -> Result<(), String> {
        let end = self.cluster.now + Duration::from_millis(millis);
        self.until("time", |run| run.cluster.now >= end)
    }

    fn until(&mut self, what: &str, is_reached: impl Fn(&Run) -> bool) -> Result<(), String> {
        let end = self.cluster.now + PATIENCE;
        while !is_reached(self) {
            if self.cluster.now >= end {
                return Err(format!("{GOES_ON}: waited {PATIENCE:?} for {what}"));
            }
            self.step()?;
        }
        Ok(())
    }
}

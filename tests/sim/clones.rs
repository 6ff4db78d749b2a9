//! Short runs in which copies of a cluster share one store. A clone runs beside the original. Then the original
//! restarts, is put back from the same snapshots, or is replaced by an empty cluster.
//!
//! This file chooses the steps. The runs of `misconfigured` use the same clients and checks, and have no clone.

mod clients;
mod misconfigured;
mod operator;
mod watch;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use millrace_host::Host;
use millrace_host::disk::sim::SimDisk;
use millrace_metadata::Image;
use millrace_model::PartitionId;
use millrace_objects::sim::Faults;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};

pub use self::clients::{fetch, produce};
use self::watch::Watch;
use crate::cluster::{BROKERS, Cluster, Size};
use crate::plan::{Kind, Plan};
use crate::run::Figures;
use crate::soak::COUNTS;
use crate::trace::{self, event};
use crate::workload::tiers::{KEPT, Tiers};

/// How long anything may take that the run waits for.
const PATIENCE: Duration = Duration::from_secs(40);
/// Between two looks at the store, and at what the run waits for.
const LOOK: Duration = Duration::from_millis(10);

/// The names of the invariants. Each failure begins with one.
mod invariant {
    pub const ONE_OWNER: &str = "only the owner changes the store";
    pub const WRITTEN_ONCE: &str = "no object is written twice";
    pub const KEEPS_RECORDS: &str = "a broker without the store keeps its records";
    pub const NOT_HIDDEN: &str = "no acknowledged record is hidden";
    pub const NOTHING_EXPIRES: &str = "one node lets no record expire";
    pub const STORE_UNCHANGED: &str = "a former store does not change";
    pub const RETENTION_WORKS: &str = "retention works while one node is down";
    pub const GOES_ON: &str = "the owner goes on";
}

/// One of the two clusters.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Side {
    Owner,
    Clone,
}

/// What becomes of the original after its clone.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Ending {
    /// All its brokers restart.
    Restart,
    /// Its disks are put back, and it adopts the store.
    PutBack,
    /// The same, but a producer writes during the adoption.
    PutBackUnderLoad,
    /// An empty cluster attaches its topic.
    Gone,
}

/// A cluster, and the machine of its clients.
struct Site {
    cluster: Cluster,
    clients: Host,
}

/// A run under way.
struct Run {
    owner: Site,
    clone: Site,
    tiers: Arc<Tiers>,
    /// The settings of the topic.
    settings: BTreeMap<String, String>,
    watch: Watch,
    /// The number of each record that the owner must serve, by offset.
    acked: BTreeMap<i64, u32>,
    serials: u32,
    counts: BTreeMap<&'static str, u64>,
    faults: usize,
    most_faults: usize,
    rng: StdRng,
}

/// Runs a seed on this thread, which must be sealed. Faults after the first `most_faults` are left out.
///
/// # Errors
/// The invariant that did not hold.
pub fn run(plan: Plan, most_faults: usize) -> Result<Figures, String> {
    let mut rng = StdRng::seed_from_u64(plan.seed ^ 0xc10e_5eed);
    let is_misconfigured = plan.kind == Kind::Misconfigured;
    let brokers = if rng.random() || is_misconfigured { BROKERS } else { 1 };
    let tiers = Arc::new(Tiers::new(plan));
    let mut of_clone = plan;
    of_clone.seed = rng.random();
    let mut run = Run {
        owner: Site::new(plan, brokers, &tiers),
        clone: Site::new(of_clone, brokers, &tiers),
        settings: tiers.plan.topics[0].settings(),
        watch: Watch::new(&tiers),
        tiers,
        acked: BTreeMap::new(),
        serials: 0,
        counts: BTreeMap::new(),
        faults: 0,
        most_faults,
        rng,
    };
    if is_misconfigured {
        run.play_misconfigured()?
    } else {
        run.play()?
    }
    run.counts.insert("manifests", run.watch.manifests);
    let counts = Vec::from_iter(run.counts.iter().map(|(what, count)| format!("{count} {what}")));
    let cluster = &run.owner.cluster;
    trace::fold(cluster.network.digest() ^ run.clone.cluster.network.digest());
    Ok(Figures {
        digest: trace::digest(),
        simulated: cluster.now,
        acked: run.acked.len() as u64,
        transactions: (0, 0),
        faults: run.faults,
        dormancy: crate::run::dormancy(cluster),
        segments: cluster.network.delivered_segments(),
        files: format!("{COUNTS}{}", counts.join(", ")),
    })
}

/// The only partition of the tiered topic.
fn partition_in(image: &Image) -> Option<PartitionId> {
    Some(PartitionId { topic: image.topic_named(KEPT)?.id, index: 0 })
}

impl Site {
    fn new(plan: Plan, brokers: usize, tiers: &Arc<Tiers>) -> Site {
        let mut cluster = Cluster::new(plan, Size { brokers, clients: 1 });
        cluster.tiers = Some(tiers.clone());
        let mut kept = None;
        cluster.clients[0].start(|host| {
            kept = Some(host);
            async {}
        });
        Site { cluster, clients: kept.expect("the process has started") }
    }

    fn ids(&self) -> Vec<i32> {
        self.cluster.brokers.iter().map(|broker| broker.id).collect()
    }

    fn start(&mut self) {
        self.ids().into_iter().for_each(|id| self.cluster.start(id));
    }

    fn kill(&mut self) {
        for broker in &mut self.cluster.brokers {
            broker.kill();
            broker.restart_at = None;
        }
    }

    /// Gives the stopped brokers copies of these disks.
    fn put_in(&mut self, snapshots: &[SimDisk]) {
        for (broker, snapshot) in self.cluster.brokers.iter_mut().zip(snapshots) {
            broker.machine.disk = snapshot.synced_copy();
            broker.kill();
        }
    }

    fn is_whole(&self) -> bool {
        let is_in_sync = |image: Arc<Image>| {
            let mut partitions = image.partitions();
            partitions.all(|(_, one)| one.leader.is_some() && one.isr.len() == one.replicas.len())
        };
        self.cluster.is_whole() && self.cluster.newest_image().is_some_and(is_in_sync)
    }
}

impl Run {
    fn play(&mut self) -> Result<(), String> {
        self.owner.start();
        self.until_whole()?;
        self.insist(invariant::GOES_ON, "the topic", Run::create)?;
        self.until("a home", |run| run.watch.generation() > 0)?;
        if self.owner.cluster.brokers.len() > 1 && self.rng.random_ratio(1, 3) {
            self.mislead_a_follower()?;
        }
        self.write_and_upload()?;
        for _ in 0..self.rng.random_range(0..3) {
            self.insist(invariant::GOES_ON, "a write", |run| run.write(Side::Owner))?;
        }
        let moment = self.rng.random_range(20..500);
        self.pass(Duration::from_millis(moment))?;
        event!("the disks are copied");
        let brokers = self.owner.cluster.brokers.iter();
        let snapshots = Vec::from_iter(brokers.map(|broker| broker.machine.disk.synced_copy()));
        let in_snapshots = self.acked.clone();
        self.run_clone(&snapshots)?;

        let endings = [Ending::Restart, Ending::PutBack, Ending::PutBackUnderLoad, Ending::Gone];
        let ending = *endings.choose(&mut self.rng).expect("there are endings");
        event!("the ending is {ending:?}");
        self.owner.kill();
        if self.rng.random_ratio(1, 3) {
            self.watch.lose_manifest();
            self.count("lost manifests");
        }
        if ending == Ending::Restart {
            self.owner.start();
        } else {
            let uploaded = self.watch.tier_end();
            self.acked.retain(|offset, _| *offset < uploaded && ending != Ending::PutBackUnderLoad);
            self.acked.extend(in_snapshots.into_iter().filter(|_| ending != Ending::Gone));
            self.recover(ending, &snapshots)?;
        }
        self.until_whole()?;
        self.read_back()?;
        self.write_and_upload()?;
        self.read_back()
    }

    /// Restarts the last broker with another bucket, and later with the right one.
    fn mislead_a_follower(&mut self) -> Result<(), String> {
        let id = BROKERS as i32;
        for misled in [Some(id), None] {
            event!("the misled broker is {misled:?}");
            self.tiers.ledger().misled = misled;
            self.owner.cluster.broker(id).kill();
            self.owner.cluster.start(id);
            self.until_whole()?;
            self.write_and_upload()?;
            self.pass(Duration::from_millis(if misled.is_some() { 700 } else { 0 }))?;
        }
        self.count("misled brokers");
        Ok(())
    }

    /// A clone starts, at once or later, and is used like the original.
    fn run_clone(&mut self, snapshots: &[SimDisk]) -> Result<(), String> {
        let copied = self.watch.recorded_generation();
        self.clone.put_in(snapshots);
        let starts_at_once = self.rng.random();
        if starts_at_once {
            self.clone.start();
        }
        // Before a further claim, nothing tells the clone of a silent original from a restart.
        self.until("a renewal", |run| run.watch.generation() > copied)?;
        self.write_and_upload()?;
        if !starts_at_once {
            self.clone.start();
        }
        self.insist(invariant::GOES_ON, "a write to the clone", |run| run.write(Side::Clone))?;
        for _ in 0..self.rng.random_range(4..12) {
            match self.rng.random_range(0..12) {
                0..4 => _ = self.write(Side::Owner)?,
                4..8 => _ = self.write(Side::Clone)?,
                8 => self.delete_in_clone()?,
                _ => self.strike(),
            }
            let pause = self.rng.random_range(20..400);
            self.pass(Duration::from_millis(pause))?;
        }
        self.tiers.bucket.set_faults(self.tiers.plan.usual_store());
        self.until_whole()?;
        self.write_and_upload()?;
        self.clone.kill();
        Ok(())
    }

    fn recover(&mut self, ending: Ending, snapshots: &[SimDisk]) -> Result<(), String> {
        self.watch.follows_owner = false;
        if ending == Ending::Gone {
            std::mem::swap(&mut self.owner, &mut self.clone);
            let empty = Vec::from_iter(snapshots.iter().map(|_| SimDisk::new(self.rng.random())));
            self.owner.put_in(&empty);
        } else {
            self.owner.put_in(snapshots);
        }
        self.owner.start();
        self.until_whole()?;
        // Time enough to take the store, if nothing stood in the way.
        let idle = self.rng.random_range(0..2_500);
        self.pass(Duration::from_millis(idle))?;
        self.watch.forget_owner();
        if ending == Ending::Gone {
            self.insist(invariant::GOES_ON, "the topic to be attached", Run::attach)?;
            self.count("attached topics");
        } else {
            let is_loaded = ending == Ending::PutBackUnderLoad;
            self.insist(invariant::GOES_ON, "an adoption", |run| run.adopt(is_loaded))?;
            self.count("adoptions");
        }
        self.tiers.bucket.set_faults(self.tiers.plan.usual_store());
        self.watch.follows_owner = true;
        Ok(())
    }

    /// Kills a broker of either cluster for a moment, or makes the store unreliable.
    fn strike(&mut self) {
        if self.faults >= self.most_faults {
            return;
        }
        self.faults += 1;
        let side = if self.rng.random() { Side::Owner } else { Side::Clone };
        let ids = self.site(side).ids();
        let id = *ids.choose(&mut self.rng).expect("a cluster has brokers");
        let downtime = Duration::from_millis(self.rng.random_range(10..900));
        if self.rng.random_ratio(1, 3) {
            event!("the store fails now and then");
            let usual = self.tiers.plan.usual_store();
            return self.tiers.bucket.set_faults(Faults {
                fail_percent: 2,
                lose_answer_percent: 2,
                ..usual
            });
        }
        let cluster = &mut self.site(side).cluster;
        let restart_at = cluster.now + downtime;
        let broker = cluster.broker(id);
        if broker.is_up() {
            event!("broker {id} of the {side:?} is killed");
            broker.kill();
            broker.restart_at = Some(restart_at);
        }
    }

    /// Writes until the tier has grown beyond all earlier records.
    fn write_and_upload(&mut self) -> Result<(), String> {
        let end = self.acked.last_key_value().map_or(0, |(offset, _)| offset + 1);
        let before = self.watch.tier_end().max(end);
        let mut writes = 0;
        self.insist(invariant::GOES_ON, "an upload", |run| {
            if writes < 6 && run.write(Side::Owner)? {
                writes += 1;
            }
            Ok(run.watch.tier_end() > before)
        })
    }

    fn read_back(&mut self) -> Result<(), String> {
        self.insist(invariant::NOT_HIDDEN, "all records to be read", Run::read)
    }

    fn site(&mut self, side: Side) -> &mut Site {
        if side == Side::Owner { &mut self.owner } else { &mut self.clone }
    }

    fn count(&mut self, what: &'static str) {
        *self.counts.entry(what).or_default() += 1;
    }

    /// One step of time in both clusters.
    fn step(&mut self) -> Result<(), String> {
        for Site { cluster, .. } in [&mut self.owner, &mut self.clone] {
            cluster.tick();
            if let Some(why) = cluster.brokers.iter_mut().find_map(|one| one.failure.take()) {
                return Err(format!("{}: a broker ended: {why}", invariant::GOES_ON));
            }
        }
        trace::take_panics().pop().map_or(Ok(()), Err)?;
        self.watch.look(&self.owner.cluster)
    }

    fn pass(&mut self, span: Duration) -> Result<(), String> {
        let end = self.owner.cluster.now + span;
        while self.owner.cluster.now < end {
            self.step()?;
        }
        Ok(())
    }

    /// Repeats an attempt until it succeeds.
    fn insist(
        &mut self,
        invariant: &str,
        what: &str,
        mut attempt: impl FnMut(&mut Run) -> Result<bool, String>,
    ) -> Result<(), String> {
        let end = self.owner.cluster.now + PATIENCE;
        while !attempt(self)? {
            if self.owner.cluster.now >= end {
                return Err(format!("{invariant}: waited {PATIENCE:?} for {what}"));
            }
            self.pass(LOOK * 4)?;
        }
        Ok(())
    }

    fn until(&mut self, what: &str, is_reached: impl Fn(&Run) -> bool) -> Result<(), String> {
        self.insist(invariant::GOES_ON, what, |run| Ok(is_reached(run)))
    }

    fn until_whole(&mut self) -> Result<(), String> {
        self.until("leaders and full ISRs", |run| run.owner.is_whole())
    }
}

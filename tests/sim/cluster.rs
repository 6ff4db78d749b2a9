//! The simulated cluster: brokers and clients on machines of their own, one network, one clock.

mod logs;
mod paths;
mod process;
mod settings;

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use millrace_data_path::node::Node;
use millrace_host::network::sim::SimNetwork;
use millrace_host::{Disk, Mutex};
use millrace_metadata::{Image, Share};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio::sync::oneshot;

use crate::churn::{self, Ledger};
use crate::encryption::{self, Encryption};
use crate::invariants::durable_survives;
use crate::machine::{Machine, SharedClock, TICK};
use crate::plan::{Feature, Kind, Plan};
use crate::rot::{Batch, Rot};
use crate::stalls::Stalls;
use crate::trace::event;
use crate::workload::tiers::Tiers;
use crate::{faults, seal, trace, workload};

pub use logs::folder_of;

/// The internal topic in which groups keep their offsets.
pub const GROUP_OFFSETS: &str = "__consumer_offsets";
/// The number of partitions of the offsets topic.
pub const OFFSETS_PARTITIONS: i32 = 3;

/// How often the simulation checks whether a changed batch is repaired.
const LOOK_FOR_ROT: Duration = Duration::from_millis(100);

/// The number of brokers.
pub const BROKERS: usize = 3;

/// `log.dirs` in runs with churn. Other runs have only the first one.
pub const CHURN_DIRECTORIES: [&str; 2] = ["/data", "/more"];

/// The port for clients on every broker.
pub const CLIENT_PORT: u16 = 9092;

/// The state of a broker's process.
pub enum Status {
    /// The broker has no process.
    Down,
    /// The broker opens its directories.
    Starting,
    /// The broker runs; this is what its request handlers share.
    Running(Arc<Node>),
    /// The broker ended by itself, for this reason.
    Ended(String),
}

type SharedStatus = Arc<Mutex<Status>>;

fn set(shared: &SharedStatus, status: Status) {
    *shared.lock() = status;
}

/// A broker and its machine.
pub struct BrokerMachine {
    /// The id of the broker.
    pub id: i32,
    /// The machine on which the broker runs.
    pub machine: Machine,
    /// When it is to be started again, if it is not running.
    pub restart_at: Option<Duration>,
    /// Lines of properties that replace the usual ones.
    pub properties: String,
    /// The id of its cluster, in a run with two.
    pub cluster_id: Option<&'static str>,
    /// Why its last process ended without being told to.
    pub failure: Option<String>,
    status: SharedStatus,
    stop: Option<oneshot::Sender<()>>,
    /// Crashes of the disk that the simulation knows of.
    known_crashes: u64,
}

/// How many machines there are.
#[derive(Clone, Copy, Debug)]
pub struct Size {
    /// Brokers; all are controllers too, up to three.
    pub brokers: usize,
    /// Machines for clients.
    pub clients: usize,
}

/// Everything that is simulated.
pub struct Cluster {
    /// The brokers, by number from 1.
    pub brokers: Vec<BrokerMachine>,
    /// Where clients run.
    pub clients: Vec<Machine>,
    /// The network between all machines.
    pub network: SimNetwork,
    /// Traffic between brokers that is held up, in runs with transactions.
    pub stalls: Stalls,
    /// The topics of the workload.
    pub topics: Vec<&'static workload::Topic>,
    /// Whether the workload has transactions.
    pub has_transactions: bool,
    /// The plan of churn, if the workload has it.
    pub churn: Option<Arc<churn::Plan>>,
    /// What the clients of churn know, and which disks got a fault.
    pub ledger: Arc<Mutex<Ledger>>,
    /// The bucket and all else of a tier seed.
    pub tiers: Option<Arc<Tiers>>,
    /// Whether brokers that end stay down.
    is_over: bool,
    /// The keys and the watched writes of a seed with encryption.
    pub encryption: Option<Encryption>,
    /// Whether all faults and their effects are over.
    pub is_calm: bool,
    /// Until then, a machine that only receives on a connection may not know that the connection was reset.
    pub resets_noticed_at: Duration,
    /// Random numbers for faults.
    pub rng: StdRng,
    /// Since the beginning.
    pub now: Duration,
    clock: SharedClock,
    turn: usize,
    /// Faults that cut a way at this moment.
    cuts: BTreeMap<(String, String), usize>,
    /// A broker that may have lost data of its disk and has not fetched all of it again.
    damaged: Option<i32>,
    /// Whether disks change what they hold, so that brokers look for that all the time.
    bits_flip: bool,
    /// The batch that a disk changed last, until it is repaired.
    pub rot: Option<Rot>,
    /// When the simulation last checked whether it is repaired.
    looked_for_rot: Duration,
    /// A broker that must not start with the metadata it has.
    must_refuse: Option<i32>,
    /// Whether disks change the files beside the logs.
    small_files_rot: bool,
    /// A broker whose disk changes such a file before the next start, and the seed of what it changes.
    rots_before_start: Option<(i32, u64)>,
    /// A broker whose disk changed such a file: it must start all the same.
    must_start: Option<i32>,
    /// Whether a machine of clients has a long network delay, so that many requests are in flight.
    far: bool,
    /// What the way from one broker to another takes on top.
    broker_delay: Duration,
    /// Whether brokers have the default times, and not the shortest ones.
    pub has_default_times: bool,
    /// Over how many racks the brokers are spread, by their ids.
    pub racks: Option<i32>,
    /// What the run has.
    pub plan: Plan,
    /// Broken promises that were found so far.
    pub findings: Vec<String>,
}

/// The name of a broker's machine.
pub fn broker_name(id: i32) -> String {
    format!("broker-{id}")
}

impl Cluster {
    /// Machines on which nothing runs yet.
    pub fn new(plan: Plan, size: Size) -> Cluster {
        let mut rng = StdRng::seed_from_u64(plan.seed);
        let network = SimNetwork::new(rng.random());
        let clock = SharedClock::default();
        let brokers = (1..=i32::try_from(size.brokers).unwrap_or(i32::MAX))
            .map(|id| BrokerMachine {
                id,
                machine: Machine::new(&broker_name(id), rng.random(), &network, &clock),
                restart_at: None,
                properties: String::new(),
                cluster_id: None,
                failure: None,
                status: Arc::new(Mutex::new(Status::Down)),
                stop: None,
                known_crashes: 0,
            })
            .collect();
        let clients = (1..=size.clients)
            .map(|n| Machine::new(&format!("client-{n}"), rng.random(), &network, &clock))
            .collect();
        let mut cluster = Cluster {
            brokers,
            clients,
            network,
            stalls: Stalls::default(),
            topics: workload::topics(plan),
            has_transactions: plan.has(Feature::Transactions),
            churn: None,
            ledger: Arc::default(),
            tiers: (plan.kind == Kind::Tiers).then(|| Arc::new(Tiers::new(plan))),
            is_over: false,
            encryption: Encryption::of(plan, &clock),
            is_calm: false,
            resets_noticed_at: Duration::ZERO,
            rng,
            now: Duration::ZERO,
            clock,
            turn: 0,
            cuts: BTreeMap::new(),
            damaged: None,
            bits_flip: plan.has(Feature::BitsFlip),
            rot: None,
            must_refuse: None,
            small_files_rot: plan.has(Feature::SmallFilesRot),
            rots_before_start: None,
            must_start: None,
            looked_for_rot: Duration::ZERO,
            far: plan.has(Feature::Pipelines),
            broker_delay: Duration::ZERO,
            plan,
            has_default_times: plan.has(Feature::DefaultTimes),
            racks: None,
            findings: Vec::new(),
        };
        let cost = settings::record_cost(plan);
        cluster.brokers.iter().for_each(|broker| broker.machine.set_record_cost(cost));
        cluster.mend_paths();
        cluster
    }

    /// The names of all machines, brokers first.
    pub fn names(&self) -> Vec<&str> {
        let brokers = self.brokers.iter().map(|broker| &broker.machine);
        let machines = brokers.chain(&self.clients);
        machines.map(|machine| machine.name.as_str()).collect()
    }

    /// Cuts the link between two machines, or ends one such cut. The link is open when no cut is
    /// left.
    pub fn cut(&mut self, from: &str, to: &str, both: bool, cut: bool) {
        let ways = [(from, to), (to, from)];
        for (from, to) in &ways[..if both { 2 } else { 1 }] {
            let key = ((*from).to_owned(), (*to).to_owned());
            let count = self.cuts.entry(key).or_default();
            *count = if cut { *count + 1 } else { count.saturating_sub(1) };
            let mut path = self.network.link(from, to);
            path.cut = *count > 0;
            self.network.set_link(from, to, path);
        }
    }

    /// A machine loses its power. What it had called durable must still be there.
    pub fn power_off(&mut self, id: i32) {
        let expected = self.broker(id).node().map(|node| durable_survives::expect(&node));
        let broker = self.broker(id);
        broker.lose_power();
        if self.damaged != Some(id) {
            let disk = self.after_replay(id);
            let lost = durable_survives::lost(&*disk, &expected.unwrap_or_default());
            let lost = lost.into_iter().map(|what| format!("broker {id}: {what}"));
            self.findings.extend(lost.collect::<Vec<_>>());
        }
    }

    /// A copy of a disk that has lost its power, with the journals replayed. The broker's own start does that again.
    fn after_replay(&mut self, id: i32) -> Arc<dyn Disk> {
        let disk = encryption::decrypted(&self.broker(id).machine.disk.synced_copy());
        for directory in self.directories() {
            let replayed = millrace_storage::replay_journal(&disk, Path::new(directory), &[]);
            replayed.expect("a copy of a disk has no fault");
        }
        disk
    }

    /// A broker whose disk may be lost: there is one only while all others have everything.
    pub fn may_lose_a_disk(&mut self, rng: &mut StdRng) -> Option<i32> {
        if !self.is_whole() || !self.is_mended() || self.rots_before_start.is_some() {
            return None;
        }
        if let Some(before) = self.damaged.take() {
            // Failures that have not come yet would hit a second disk.
            self.broker(before).machine.disk.heal();
        }
        let id = self.brokers[rng.random_range(0..self.brokers.len())].id;
        self.ledger.lock().faulty_disks.insert(id);
        Some(id)
    }

    /// The disk of this broker may not have everything any more.
    pub fn damaged(&mut self, id: i32) {
        self.damaged = Some(id);
    }

    /// A disk changes the byte at this position of a batch.
    pub fn flip(&mut self, id: i32, batch: Batch, at: u64) -> Option<()> {
        let disk = &self.broker(id).machine.disk;
        let at = encryption::header_bytes(disk, &batch.path)? + at;
        disk.flip_bit(&batch.path, batch.at + at).ok()?;
        self.rot = Some(Rot::of(id, batch));
        self.damaged = Some(id);
        Some(())
    }

    /// A disk changes a byte of the metadata log by itself, while nothing runs there.
    pub fn rot_metadata(&mut self, id: i32, file: &std::path::Path, at: u64) -> Option<()> {
        self.broker(id).machine.disk.flip_bit(file, at).ok()?;
        self.must_refuse = Some(id);
        self.damaged = Some(id);
        Some(())
    }

    /// The disk of this broker changes a file beside its logs before the next start.
    pub fn rot_before_start(&mut self, id: i32, seed: u64) {
        self.rots_before_start = Some((id, seed));
        self.damaged = Some(id);
    }

    /// Changes that file now, if this broker's disk is to.
    fn rot_small_file(&mut self, id: i32) {
        let Some((_, seed)) = self.rots_before_start.take_if(|(rotting, _)| *rotting == id) else {
            return;
        };
        // Runs with tiers have unclean elections. One could now make this replica the only eligible
        // leader, and then the partition would wait for an operator.
        if self.tiers.is_some() && self.brokers.iter().any(|other| other.id != id && !other.is_up())
        {
            return;
        }
        let changed = faults::small_files_rot::before_start(&self.broker(id).machine.disk, seed);
        if let Some(place) = changed {
            event!("the disk of broker {id} changed {place}");
            self.must_start = Some(id);
        }
    }

    /// Whether the last changed batch is repaired.
    pub fn is_mended(&mut self) -> bool {
        let Some(rot) = &self.rot else {
            return true;
        };
        if self.now < self.looked_for_rot + LOOK_FOR_ROT {
            return false;
        }
        self.looked_for_rot = self.now;
        let broker = self.brokers.iter().find(|broker| broker.id == rot.broker);
        let is_mended = broker.is_some_and(|broker| {
            let disk = &broker.machine.disk;
            rot.is_mended(disk) || (self.plan.kind == Kind::Erasure && rot.is_replaced(disk))
        });
        if is_mended {
            event!("what rotted on broker {} is mended", rot.broker);
            self.rot = None;
        }
        is_mended
    }

    /// Whether this broker's disk may have lost data.
    pub fn is_damaged(&self, id: i32) -> bool {
        self.damaged == Some(id)
    }

    /// A broker's machine gets an empty disk.
    pub fn wipe(&mut self, id: i32) {
        let seed = self.rng.random();
        let broker = self.broker(id);
        broker.forget();
        broker.machine.power_off();
        broker.machine.replace_disk(seed);
        broker.known_crashes = 0;
        self.damaged = Some(id);
        self.must_refuse = self.must_refuse.filter(|refusing| *refusing != id);
        self.must_start = self.must_start.filter(|starting| *starting != id);
        self.rots_before_start = self.rots_before_start.filter(|(rotting, _)| *rotting != id);
    }

    /// Ends all faults, and starts the brokers that are down.
    pub fn mend(&mut self) {
        self.mend_paths();
        let now = self.now;
        for broker in &mut self.brokers {
            let machine = &mut broker.machine;
            machine.paused = false;
            machine.drift_ppm = 0;
            machine.reset_disk_latency();
            machine.disk.crash_after(u64::MAX);
            machine.disk.heal();
            machine.disk.set_capacity(u64::MAX);
            if !machine.runs() {
                broker.restart_at = Some(now);
            }
        }
    }

    /// Whether another broker has everything that is committed, according to the metadata.
    fn others_have_everything(&self, id: i32) -> bool {
        self.newest_image().is_some_and(|image| {
            self.every_partition(&image, |partition| {
                let mut holders = partition.isr.iter().chain(&partition.elr);
                holders.any(|holder| holder.get() != id)
            })
        })
    }

    /// Whether every broker is there, votes, and has every replica of what the workload uses in sync.
    pub fn is_whole(&self) -> bool {
        let nodes = self.nodes();
        let Some(image) = self.newest_image() else {
            return false;
        };
        let registered = |(id, node): &(i32, Arc<Node>)| {
            let broker = image.broker(millrace_model::BrokerId(*id));
            broker
                .is_some_and(|broker| broker.is_active() && broker.incarnation == node.incarnation)
        };
        nodes.len() == self.brokers.len()
            && nodes.iter().all(registered)
            // A manual reassignment can pause the balancer, whose job then waits for an operator.
            && image.job().is_none_or(|job| job.is_automatic && image.balancer().is_paused)
            && nodes.iter().take(BROKERS).all(|(_, node)| node.quorum.is_complete())
            && self.every_partition(&image, |partition| {
                partition.leader.is_some()
                    && partition.isr.len() == partition.replicas.len()
                    && !partition.is_reassigning()
            })
    }

    /// Whether the cluster is whole, and the balancer is not about to fill a broker. That job would move replicas
    /// while the last checks read them.
    pub fn is_at_rest(&self) -> bool {
        let awaits_filling = |image: Arc<Image>| {
            !image.balancer().is_paused && image.brokers().any(|one| one.share == Share::Awaited)
        };
        self.is_whole()
            && !(self.plan.has(Feature::Balancer)
                && self.newest_image().is_some_and(awaits_filling))
    }

    /// `host:port` of every broker.
    pub fn bootstrap(&self) -> String {
        let addresses =
            self.brokers.iter().map(|broker| format!("{}:{CLIENT_PORT}", broker.machine.name));
        addresses.collect::<Vec<_>>().join(",")
    }

    /// The broker of this number.
    pub fn broker(&mut self, id: i32) -> &mut BrokerMachine {
        let place = usize::try_from(id - 1).expect("brokers are numbered from 1");
        &mut self.brokers[place]
    }

    /// Starts a broker's process.
    pub fn start(&mut self, id: i32) {
        let config = self.config(id);
        self.rot_small_file(id);
        event!("broker {id} starts");
        let bucket = self.tiers.as_ref().map(|tiers| tiers.bucket_of(id));
        let stalls = self.has_transactions.then(|| self.stalls.clone());
        let encryption = self.encryption.clone();
        let broker = self.broker(id);
        encryption.iter().for_each(|keys| keys.rot(&broker.machine.disk, id));
        let (stop, stopped) = oneshot::channel();
        let status = broker.status.clone();
        set(&status, Status::Starting);
        broker.stop = Some(stop);
        broker.restart_at = None;
        broker.machine.start(|mut host| {
            if let Some(encryption) = encryption {
                host.disk = encryption.around(host.disk, id);
            }
            if let Some(stalls) = stalls {
                host.network = stalls.around(host.network, id);
            }
            process::run(config, host, bucket, status, stopped)
        });
    }

    /// One step of time: what is due arrives, then every process runs.
    pub fn tick(&mut self) {
        self.now += TICK;
        self.clock.set(self.now);
        seal::set_now(self.now);
        trace::set_now(self.now);
        self.network.advance(self.now);
        let count = self.brokers.len() + self.clients.len();
        self.turn = (self.turn + 1) % count;
        for place in 0..count {
            let place = (place + self.turn) % count;
            match place.checked_sub(self.brokers.len()) {
                Some(client) => self.clients[client].step(),
                None => self.step_broker(place),
            }
        }
        self.restart_due();
    }

    fn step_broker(&mut self, place: usize) {
        let now = self.now;
        let broker = &mut self.brokers[place];
        broker.machine.step();
        if broker.machine.disk.crashes() != broker.known_crashes && broker.machine.runs() {
            event!("broker {} lost its power in the middle of a write", broker.id);
            broker.forget();
            broker.machine.crashed();
            broker.known_crashes = broker.machine.disk.crashes();
            broker.restart_at.get_or_insert(now + Duration::from_secs(2));
        }
        let ended = match &*broker.status() {
            Status::Ended(why) => Some(why.clone()),
            Status::Running(_) if self.must_refuse == Some(broker.id) => {
                self.must_refuse = None;
                let what = format!("broker {} started with damaged metadata", broker.id);
                self.findings.push(what);
                None
            }
            Status::Running(_) if self.must_start == Some(broker.id) => {
                self.must_start = None;
                None
            }
            _ => None,
        };
        if let Some(why) = ended {
            let id = broker.id;
            event!("broker {id} ended: {why}");
            if self.must_start.take_if(|starting| *starting == id).is_some() && why != TOLD {
                let what = format!("broker {id} did not start with one small file damaged: {why}");
                self.findings.push(what);
            }
            broker.kill();
            broker.failure = (why != TOLD).then(|| why.clone());
            broker.restart_at.get_or_insert(now + Duration::from_millis(500));
            // An operator replaces a failed disk.
            let lost_disk = self.damaged == Some(id) && self.rot.is_none();
            if lost_disk && why != TOLD && self.others_have_everything(id) {
                event!("broker {id} gets a new disk");
                self.wipe(id);
            }
        }
    }

    fn restart_due(&mut self) {
        if self.is_over {
            return;
        }
        let now = self.now;
        let due =
            self.brokers.iter().filter(|broker| broker.restart_at.is_some_and(|at| at <= now));
        for id in due.map(|broker| broker.id).collect::<Vec<_>>() {
            self.broker(id).machine.power_on();
            self.start(id);
        }
    }

    /// The nodes that run, by broker number.
    pub fn nodes(&self) -> Vec<(i32, Arc<Node>)> {
        let nodes = self.brokers.iter().filter_map(|broker| Some((broker.id, broker.node()?)));
        nodes.collect()
    }

    /// The newest image that any running node has.
    pub fn newest_image(&self) -> Option<Arc<Image>> {
        let images = self.nodes().into_iter().map(|(_, node)| node.image());
        images.max_by_key(|image| image.version())
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        // Drop what the processes share before their runtimes.
        for broker in &mut self.brokers {
            broker.kill();
        }
        for client in &mut self.clients {
            client.kill();
        }
    }
}

impl BrokerMachine {
    fn status(&self) -> std::sync::MutexGuard<'_, Status> {
        self.status.lock()
    }

    /// What its request handlers share, while it runs.
    pub fn node(&self) -> Option<Arc<Node>> {
        match &*self.status() {
            Status::Running(node) => Some(node.clone()),
            _ => None,
        }
    }

    /// Whether a process runs, stopped or not.
    pub fn is_up(&self) -> bool {
        self.machine.runs()
    }

    fn forget(&mut self) {
        set(&self.status, Status::Down);
        self.stop = None;
    }

    /// Kills the process: its kernel closes its connections.
    pub fn kill(&mut self) {
        self.forget();
        self.machine.kill();
        self.known_crashes = self.machine.disk.crashes();
    }

    /// Cuts the power of the machine.
    pub fn lose_power(&mut self) {
        self.forget();
        self.machine.power_off();
        self.known_crashes = self.machine.disk.crashes();
    }

    /// Asks the process to stop, as SIGTERM does.
    pub fn terminate(&mut self) {
        if let Some(stop) = self.stop.take() {
            // The process may be ending already.
            let _ = stop.send(());
        }
    }
}

/// The reason of a broker that ended because of [`BrokerMachine::terminate`].
const TOLD: &str = "it was told to stop";

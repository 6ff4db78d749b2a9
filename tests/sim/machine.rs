//! One simulated machine: a runtime of its own whose clock stands unless it is stepped, disks,
//! and a wall clock that may be wrong.
//!
//! A process ends at once, in the middle of whatever it does, by dropping the runtime; before that
//! its disk is made dead, and where the machine itself fails also its network, so that no
//! destructor and no suspended job can do what a dead process cannot. A machine that is not stepped is a stopped process
//! whose kernel goes on.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use std::time::Duration;

use millrace_host::disk::paced::PacedDisk;
use millrace_host::disk::sim::SimDisk;
use millrace_host::network::sim::SimNetwork;
use millrace_host::{Clock, Host, Network, Random, Tasks};
use millrace_model::{Planted, Timestamp};
use tokio::runtime::{Builder, EnterGuard, Runtime};

use crate::jobs::Jobs;
use crate::{seal, speed, trace};

/// Time moves by this much at once: it is the precision of tokio's timers too.
pub const TICK: Duration = Duration::from_millis(1);

/// How long a disk takes for a round of work while nothing is wrong, and how much more at most.
const DISK_LEAST: Duration = Duration::from_millis(1);
const DISK_MORE: Duration = Duration::from_millis(2);

/// The clock that all machines of one simulation share, in microseconds since its beginning.
#[derive(Clone, Default)]
pub struct SharedClock(Arc<AtomicU64>);

impl SharedClock {
    /// Sets the clock.
    pub fn set(&self, now: Duration) {
        self.0.store(micros(now), Ordering::Relaxed);
    }

    /// Since the beginning.
    pub fn now(&self) -> Duration {
        Duration::from_micros(self.0.load(Ordering::Relaxed))
    }
}

fn micros(span: Duration) -> u64 {
    u64::try_from(span.as_micros()).unwrap_or(u64::MAX)
}

/// A machine of the simulation.
pub struct Machine {
    /// The name by which others reach the machine.
    pub name: String,
    /// What survives the machine's processes.
    pub disk: SimDisk,
    network: Arc<dyn Network>,
    all: SimNetwork,
    random: Random,
    clock: SharedClock,
    /// Milliseconds that its wall clock is ahead.
    wall_offset: Arc<AtomicI64>,
    /// Microseconds that its disk takes for a round of work, and how much more it may take.
    disk_micros: Arc<(AtomicU64, AtomicU64)>,
    /// Microseconds for which a metadata record blocks each thread that works on it.
    record_micros: Arc<AtomicU64>,
    /// The same for the reconciler.
    reconciler_micros: Arc<AtomicU64>,
    /// The blocking jobs of its process.
    pub jobs: Jobs,
    process: Option<Process>,
    /// Whether the process is stopped.
    pub paused: bool,
    /// Parts per million that its clocks run fast.
    pub drift_ppm: i64,
    /// When the machine was last stepped.
    stepped: Duration,
}

struct Process {
    runtime: Runtime,
    /// Time that the runtime owes, below one tick.
    owed: f64,
}

impl Machine {
    /// A machine without a process.
    pub fn new(name: &str, seed: u64, network: &SimNetwork, clock: &SharedClock) -> Machine {
        let machine = Machine {
            name: name.to_owned(),
            disk: SimDisk::new(seed),
            network: network.add_machine(name),
            all: network.clone(),
            random: Random::from_seed(seed.rotate_left(17)),
            clock: clock.clone(),
            wall_offset: Arc::default(),
            disk_micros: Arc::default(),
            record_micros: Arc::default(),
            reconciler_micros: Arc::default(),
            jobs: Jobs::new(name),
            process: None,
            paused: false,
            drift_ppm: 0,
            stepped: Duration::ZERO,
        };
        machine.reset_disk_latency();
        machine
    }

    /// Whether the machine runs a process.
    pub fn runs(&self) -> bool {
        self.process.is_some()
    }

    /// How far its wall clock is ahead.
    pub fn set_wall_offset(&self, milliseconds: i64) {
        self.wall_offset.store(milliseconds, Ordering::Relaxed);
    }

    /// How long a round of work takes its disk: at least `least`, and up to `more` on top.
    pub fn set_disk_latency(&self, least: Duration, more: Duration) {
        self.disk_micros.0.store(micros(least), Ordering::Relaxed);
        self.disk_micros.1.store(micros(more), Ordering::Relaxed);
    }

    /// Makes the disk take as long as it did in the beginning.
    pub fn reset_disk_latency(&self) {
        self.set_disk_latency(DISK_LEAST, DISK_MORE);
    }

    /// How long it takes to decide a metadata record, to apply it, and to reconcile it.
    pub fn set_record_cost(&self, cost: Duration) {
        self.record_micros.store(micros(cost), Ordering::Relaxed);
        self.set_reconciler_cost(cost);
    }

    /// How long it takes to reconcile a metadata record.
    pub fn set_reconciler_cost(&self, cost: Duration) {
        self.reconciler_micros.store(micros(cost), Ordering::Relaxed);
    }

    /// An empty disk in the place of this one; no process may run.
    pub fn replace_disk(&mut self, seed: u64) {
        self.disk = SimDisk::new(seed);
    }

    /// Starts a process, which begins with `main`.
    pub fn start<F>(&mut self, main: impl FnOnce(Host) -> F)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        assert!(self.process.is_none(), "{} runs already", self.name);
        self.stepped = self.clock.now();
        let runtime = Builder::new_current_thread()
            .enable_time()
            .start_paused(true)
            .build()
            .expect("a runtime without threads and sockets needs nothing");
        let main = main(self.host());
        runtime.spawn(main);
        self.process = Some(Process { runtime, owed: 0.0 });
        self.paused = false;
    }

    fn host(&self) -> Host {
        let clock = self.clock.clone();
        let offset = self.wall_offset.clone();
        let wall = move || {
            let now = (seal::BEGIN + clock.now()).as_millis();
            let now = i64::try_from(now).unwrap_or(i64::MAX);
            Timestamp(now + offset.load(Ordering::Relaxed))
        };
        let disk = self.disk_micros.clone();
        let random = self.random.clone();
        let latency = move || {
            let least = disk.0.load(Ordering::Relaxed);
            let more = disk.1.load(Ordering::Relaxed);
            Duration::from_micros(least + random.range(0..more + 1))
        };
        let tasks = Tasks::simulated_with(latency, self.jobs.runner());
        let pace = self.jobs.pace(self.random.u64(), self.disk.clone());
        let name = self.name.clone();
        let new_thread = |micros: &Arc<AtomicU64>| {
            let micros = micros.clone();
            tasks.on_simulated_thread(move || Duration::from_micros(micros.load(Ordering::Relaxed)))
        };
        let control = new_thread(&self.record_micros);
        let beside_control = |micros| {
            if Planted::WorkOnControlThread.is_here() {
                control.clone()
            } else {
                new_thread(micros)
            }
        };
        Host {
            disk: Arc::new(PacedDisk::new(self.disk.mount(), pace)),
            network: self.network.clone(),
            clock: Clock::with_wall_clock(wall),
            random: self.random.clone(),
            keys: None,
            tasks: new_thread(&self.record_micros).with_turn_watch(speed::DATA_TURNS.clone()),
            metadata: beside_control(&self.record_micros),
            reconciler: beside_control(&self.reconciler_micros),
            service: beside_control(&self.record_micros),
            control,
            fatal: Arc::new(move |why| panic!("{name} broke an invariant: {why}")),
        }
    }

    /// Lets the process run until its clock shows what the shared one does.
    pub fn step(&mut self) {
        let now = self.clock.now();
        let Some(process) = self.process.as_mut().filter(|_| !self.paused) else {
            return;
        };
        let passed = now.saturating_sub(self.stepped);
        self.stepped = now;
        let rate = 1.0 + self.drift_ppm as f64 / 1e6;
        process.owed += passed.as_secs_f64() * rate;
        let ticks = (process.owed / TICK.as_secs_f64() + 1e-6).floor();
        process.owed -= ticks * TICK.as_secs_f64();
        let ticks = ticks as u32;
        if ticks == 0 {
            return;
        }
        trace::set_speaker(&self.name);
        let _stepping = self.jobs.stepping();
        process.runtime.block_on(async {
            if ticks > 2 {
                // It was stopped: its timers are late, all at once.
                tokio::time::advance(TICK * (ticks - 1)).await;
                tokio::time::sleep(TICK).await;
            } else {
                tokio::time::sleep(TICK * ticks).await;
            }
        });
    }

    /// While the result lives, the caller reads the clock of this machine's process.
    pub fn enter(&self) -> Option<EnterGuard<'_>> {
        self.process.as_ref().map(|process| process.runtime.enter())
    }

    /// The process is killed: its kernel closes its connections, and what it wrote stays.
    pub fn kill(&mut self) {
        self.disk.kill();
        self.end();
    }

    /// The machine loses its power: what was not synced may be lost, and connections stay silent.
    pub fn power_off(&mut self) {
        self.all.power_off(&self.name);
        self.disk.crash();
        self.end();
    }

    /// The power is back; no process runs.
    pub fn power_on(&mut self) {
        self.all.power_on(&self.name);
    }

    /// The disk went down by itself, and the process goes with it.
    pub fn crashed(&mut self) {
        self.all.power_off(&self.name);
        self.end();
    }

    fn end(&mut self) {
        self.paused = false;
        trace::muted(|| {
            self.jobs.finish();
            drop(self.process.take());
        });
    }
}

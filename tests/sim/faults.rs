//! The faults of a run: its seed draws which kinds strike, how often, and how long each lasts. One
//! file a kind.

mod all_lose_power;
mod bits_flip;
mod bucket_wrong;
mod clock_wrong;
mod connections_reset;
mod crash_in_write;
mod disk_fails;
mod disk_full;
mod disk_slow;
mod disk_wiped;
mod killed;
mod link_bad;
mod link_cut;
mod partitioned;
mod paused;
mod power_lost;
pub mod small_files_rot;
mod stale_replica_leads;
mod store_bad;
mod stream_stalls;
mod terminated;

use std::time::Duration;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use crate::cluster::Cluster;
use crate::plan::{self, Feature, Plan};
use crate::trace::event;

/// Undoes a fault.
pub type Heal = Box<dyn FnOnce(&mut Cluster)>;

/// A fault that has struck.
pub struct Struck {
    /// For the trace.
    pub what: String,
    /// How long the fault lasts.
    pub lasts: Duration,
    /// Ends the fault.
    pub heal: Heal,
}

impl Struck {
    fn new(
        what: String,
        lasts: Duration,
        heal: impl FnOnce(&mut Cluster) + 'static,
    ) -> Option<Struck> {
        let heal = Box::new(heal);
        Some(Struck { what, lasts, heal })
    }

    fn once(what: String) -> Option<Struck> {
        Struck::new(what, Duration::ZERO, |_| {})
    }
}

/// A kind of fault.
pub struct Kind {
    /// The name of this kind of fault.
    pub name: &'static str,
    /// How often it is drawn, relative to the other kinds.
    weight: u32,
    /// Whether a broker may lose its disk by it.
    loses_disks: bool,
    /// Breaks something; returns `None` if that is not possible at the moment.
    strike: fn(&mut Cluster, &mut StdRng) -> Option<Struck>,
}

/// All kinds.
pub const KINDS: &[Kind] = &[
    Kind { name: "killed", weight: 6, loses_disks: false, strike: killed::strike },
    Kind { name: "power lost", weight: 8, loses_disks: false, strike: power_lost::strike },
    Kind {
        name: "crash in a write",
        weight: 6,
        loses_disks: false,
        strike: crash_in_write::strike,
    },
    Kind { name: "all lose power", weight: 1, loses_disks: false, strike: all_lose_power::strike },
    Kind { name: "terminated", weight: 4, loses_disks: false, strike: terminated::strike },
    Kind { name: "paused", weight: 5, loses_disks: false, strike: paused::strike },
    Kind { name: "link cut", weight: 6, loses_disks: false, strike: link_cut::strike },
    Kind { name: "partitioned", weight: 4, loses_disks: false, strike: partitioned::strike },
    Kind { name: "link bad", weight: 5, loses_disks: false, strike: link_bad::strike },
    Kind {
        name: "connections reset",
        weight: 4,
        loses_disks: false,
        strike: connections_reset::strike,
    },
    Kind { name: "disk slow", weight: 4, loses_disks: false, strike: disk_slow::strike },
    Kind { name: "disk full", weight: 2, loses_disks: false, strike: disk_full::strike },
    Kind { name: "disk fails", weight: 2, loses_disks: true, strike: disk_fails::strike },
    Kind { name: "disk wiped", weight: 2, loses_disks: true, strike: disk_wiped::strike },
    Kind { name: "clock wrong", weight: 2, loses_disks: false, strike: clock_wrong::strike },
];

/// Every run with transactions has this kind too.
const STALLS: Kind =
    Kind { name: "stream stalls", weight: 5, loses_disks: false, strike: stream_stalls::strike };

/// Every tier seed has these kinds too.
const OF_TIERS: &[Kind] = &[
    Kind { name: "store bad", weight: 10, loses_disks: false, strike: store_bad::strike },
    Kind { name: "bucket wrong", weight: 2, loses_disks: false, strike: bucket_wrong::strike },
    Kind { name: "disk wiped", weight: 3, loses_disks: true, strike: disk_wiped::strike },
    Kind {
        name: "stale replica leads",
        weight: 5,
        loses_disks: false,
        strike: stale_replica_leads::strike,
    },
];

/// Draws faults and ends them.
pub struct Weather {
    rng: StdRng,
    /// The kinds of this run.
    kinds: Vec<&'static Kind>,
    /// Faults, and the pauses between them, are this many times shorter than drawn.
    haste: u32,
    next: Duration,
    pause: std::ops::Range<u64>,
    active: Vec<(Duration, Heal)>,
    /// The kinds of damage by disks in this run.
    rot: Vec<Rot>,
    struck: usize,
    most: usize,
}

/// Damage by disks. Each kind has a random generator of its own, so that runs without it do not change.
struct Rot {
    strike: fn(&mut Cluster, &mut StdRng) -> Option<Struck>,
    rng: StdRng,
    /// When the next byte changes.
    next: Duration,
}

/// The number of kinds in one run: a few together find more than all at once.
const KINDS_OF_A_RUN: std::ops::Range<usize> = 1..6;
/// Milliseconds between two flips.
const FLIP_PAUSE: std::ops::Range<u64> = 500..3000;
/// See [`Weather::haste`].
const LEAN_HASTE: u32 = 4;
const SHORT_HASTE: u32 = 2;
/// When the first fault of a lean seed with churn strikes, in milliseconds.
const CHURN_FIRST_FAULT: std::ops::Range<u64> = 500..2_500;
/// Milliseconds between its faults, before the haste.
const CHURN_PAUSE: std::ops::Range<u64> = 200..8_000;
/// The same in a tier seed.
const TIER_PAUSE: std::ops::Range<u64> = 200..4_000;
/// How many faults may last at the same time.
const MOST_ACTIVE: usize = 4;

impl Weather {
    /// The weather of a run, with no more than `most` faults.
    pub fn new(plan: Plan, most: usize) -> Weather {
        let mut rng = StdRng::seed_from_u64(plan.seed ^ 0x77ea_7e12);
        let mut places: Vec<usize> = (0..KINDS.len()).collect();
        let count = rng.random_range(KINDS_OF_A_RUN);
        let mut kinds = Vec::new();
        for _ in 0..count {
            let place = places.swap_remove(rng.random_range(0..places.len()));
            kinds.push(place);
        }
        kinds.sort_unstable();
        let mut kinds: Vec<&Kind> = kinds.into_iter().map(|place| &KINDS[place]).collect();
        kinds.extend(plan.has(Feature::Transactions).then_some(&STALLS));
        // Starts read the checkpoints, and leave followers behind.
        kinds.extend(
            (plan.has(Feature::Churn) || plan.kind == plan::Kind::Erasure).then_some(&KINDS[0]),
        );
        kinds.extend(
            (plan.kind == plan::Kind::Erasure && plan.has(Feature::Tiers)).then_some(&OF_TIERS[0]),
        );
        kinds.extend(OF_TIERS.iter().filter(|_| plan.kind == plan::Kind::Tiers));
        let haste = if plan.kind.is_lean() {
            LEAN_HASTE
        } else if plan.kind == plan::Kind::Short {
            SHORT_HASTE
        } else {
            1
        };
        let slowest = rng.random_range(800..5000);
        let names: Vec<&str> = kinds.iter().map(|kind| kind.name).collect();
        event!("faults of this run, in 1/{haste} of the times named: {}", names.join(", "));
        // Files change only while the cluster works, so churn needs time between faults.
        let (next, pause) = if plan.kind == plan::Kind::Churn || plan.kind == plan::Kind::Erasure {
            (Duration::from_millis(rng.random_range(CHURN_FIRST_FAULT)), CHURN_PAUSE)
        } else if plan.kind == plan::Kind::Tiers {
            (Duration::ZERO, TIER_PAUSE)
        } else {
            (Duration::ZERO, 200..slowest)
        };
        Weather {
            rng,
            kinds,
            haste,
            next,
            pause,
            active: Vec::new(),
            rot: rot(plan, next),
            struck: 0,
            most,
        }
    }

    /// Whether a broker may lose its disk in this run.
    pub fn loses_disks(&self) -> bool {
        self.kinds.iter().any(|kind| kind.loses_disks) || !self.rot.is_empty()
    }

    /// Whether blocking jobs stall in this run. They do not if all faults are left out.
    pub fn has_stalls(&self) -> bool {
        self.most > 0
    }

    /// Faults that have struck so far.
    pub fn struck(&self) -> usize {
        self.struck
    }

    /// Ends the faults whose time is over, and begins the next one if it is due.
    pub fn blow(&mut self, cluster: &mut Cluster) {
        let now = cluster.now;
        while let Some(place) = self.active.iter().position(|(end, _)| *end <= now) {
            (self.active.remove(place).1)(cluster);
        }
        self.rot(cluster);
        if now < self.next || self.active.len() >= MOST_ACTIVE || self.struck >= self.most {
            return;
        }
        self.next =
            now + Duration::from_millis(self.rng.random_range(self.pause.clone())) / self.haste;
        let total: u32 = self.kinds.iter().map(|kind| kind.weight).sum();
        let mut drawn = self.rng.random_range(0..total);
        let kind = self.kinds.iter().find(|kind| {
            let here = drawn < kind.weight;
            drawn = drawn.saturating_sub(kind.weight);
            here
        });
        let kind = kind.expect("the draw is below the sum");
        let planned: Vec<_> = cluster.brokers.iter().map(|broker| broker.restart_at).collect();
        if let Some(struck) = (kind.strike)(cluster, &mut self.rng) {
            event!("fault {}: {}", self.struck, struck.what);
            self.struck += 1;
            self.active.push((now + struck.lasts / self.haste, struck.heal));
        }
        for (broker, before) in cluster.brokers.iter_mut().zip(planned) {
            if broker.restart_at != before {
                broker.restart_at = broker.restart_at.map(|at| now + (at - now) / self.haste);
            }
        }
    }

    /// Changes the bytes on disks that are due.
    fn rot(&mut self, cluster: &mut Cluster) {
        for rot in &mut self.rot {
            if cluster.now < rot.next || self.struck >= self.most {
                continue;
            }
            let pause = Duration::from_millis(rot.rng.random_range(FLIP_PAUSE));
            rot.next =
                cluster.now + if cluster.churn.is_some() { pause / self.haste } else { pause };
            if let Some(struck) = (rot.strike)(cluster, &mut rot.rng) {
                event!("fault {}: {}", self.struck, struck.what);
                self.struck += 1;
            }
        }
    }

    /// Ends all faults, and starts the brokers that are down.
    pub fn clear(&mut self, cluster: &mut Cluster) {
        event!("the faults end");
        for (_, heal) in self.active.drain(..) {
            heal(cluster);
        }
        cluster.mend();
    }
}

fn rot(plan: Plan, next: Duration) -> Vec<Rot> {
    let kind = |strike, salt| {
        let rng = StdRng::seed_from_u64(plan.seed ^ salt);
        Rot { strike, rng, next }
    };
    let mut kinds = Vec::new();
    if plan.has(Feature::BitsFlip) {
        kinds.push(kind(bits_flip::strike, 0xb175_f11b));
    }
    if plan.has(Feature::SmallFilesRot) {
        kinds.push(kind(small_files_rot::strike, 0x0005_3a11));
    }
    kinds
}

/// A random number of seconds.
fn seconds(rng: &mut StdRng, range: std::ops::Range<f64>) -> Duration {
    Duration::from_millis((rng.random_range(range) * 1000.0) as u64)
}

/// A random broker that runs and is not paused.
fn running(cluster: &Cluster, rng: &mut StdRng) -> Option<i32> {
    let up: Vec<i32> = cluster
        .brokers
        .iter()
        .filter(|broker| broker.is_up() && !broker.machine.paused)
        .map(|broker| broker.id)
        .collect();
    (!up.is_empty()).then(|| up[rng.random_range(0..up.len())])
}

/// The names of two different machines, at least one of them a broker.
fn two_machines(cluster: &Cluster, rng: &mut StdRng) -> (String, String) {
    let names: Vec<&str> = cluster.names();
    let one = rng.random_range(0..cluster.brokers.len());
    let other = (one + rng.random_range(1..names.len())) % names.len();
    if rng.random_bool(0.5) {
        (names[one].to_owned(), names[other].to_owned())
    } else {
        (names[other].to_owned(), names[one].to_owned())
    }
}

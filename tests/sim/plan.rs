//! What a run has: its kind and its features. A seed draws them, and flags can name each one.

use std::fmt;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

/// The workload and the length of a run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Kind {
    /// Producers, consumers and groups, with faults for twenty seconds.
    #[default]
    Ordinary,
    /// The same with share groups and a streams group, and with faults for eight seconds.
    Short,
    /// Only transactions.
    Transactions,
    /// Only churn.
    Churn,
    /// Only tiers.
    Tiers,
    /// Only erasure.
    Erasure,
    /// The files of one node are damaged.
    WrongNode,
    /// Copies of a cluster share its store.
    Clones,
    /// One node has a wrong clock or wrong properties.
    Misconfigured,
    /// A mirror follows a second cluster.
    Mirrors,
    /// The schema registry, and a topic with validation.
    Schemas,
}

/// Something that a run may have.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Feature {
    /// The producers of one distant machine pipeline.
    Pipelines,
    /// Replicas move to other brokers.
    Moves,
    /// Disks flip bits in logs.
    BitsFlip,
    /// Disks flip bits in indexes, manifests, replica tables and snapshots.
    SmallFilesRot,
    Transactions,
    /// The files of logs keep changing.
    Churn,
    /// A streams group.
    Streams,
    /// Share groups.
    Queues,
    Tiers,
    /// Brokers have the default times, and not the shortest ones.
    DefaultTimes,
    /// A metadata record takes time.
    RecordCost,
    /// Replicas become dormant within milliseconds.
    Dormancy,
    /// The settings of a machine with many cores.
    ManyCores,
    Encryption,
    /// With encryption, the first processes have no keys.
    PlainStart,
    /// In a run with a wrong node, the connections between nodes are reset now and then.
    Resets,
    /// The balancer replaces a broker after a second, and an administrator starts and cancels jobs.
    Balancer,
}

/// Every kind, with its name on the command line.
pub const KINDS: [(Kind, &str); 11] = [
    (Kind::Ordinary, "ordinary"),
    (Kind::Short, "short"),
    (Kind::Transactions, "transactions"),
    (Kind::Churn, "churn"),
    (Kind::Tiers, "tiers"),
    (Kind::Erasure, "erasure"),
    (Kind::WrongNode, "wrong-node"),
    (Kind::Clones, "clones"),
    (Kind::Misconfigured, "misconfigured"),
    (Kind::Mirrors, "mirrors"),
    (Kind::Schemas, "schemas"),
];

/// A seed draws in this order. So a feature that is added at the end leaves the other draws as they are.
const FEATURES: [(Feature, &str); 17] = [
    (Feature::Pipelines, "pipelines"),
    (Feature::BitsFlip, "bits-flip"),
    (Feature::Moves, "moves"),
    (Feature::SmallFilesRot, "small-files-rot"),
    (Feature::Transactions, "transactions"),
    (Feature::Churn, "churn"),
    (Feature::Streams, "streams"),
    (Feature::Queues, "queues"),
    (Feature::Tiers, "tiers"),
    (Feature::DefaultTimes, "default-times"),
    (Feature::RecordCost, "record-cost"),
    (Feature::Dormancy, "dormancy"),
    (Feature::ManyCores, "many-cores"),
    (Feature::Encryption, "encryption"),
    (Feature::PlainStart, "plain-start"),
    (Feature::Resets, "resets"),
    (Feature::Balancer, "balancer"),
];

const NEVER: u32 = 0;
const ALWAYS: u32 = 100;

/// The value with this name in a table.
fn named<T: Copy>(table: &[(T, &str)], name: &str) -> Result<T, String> {
    let found = table.iter().find(|(_, known)| *known == name);
    found.map(|(value, _)| *value).ok_or_else(|| {
        let names = Vec::from_iter(table.iter().map(|(_, known)| *known));
        format!("'{name}' is none of {}", names.join(", "))
    })
}

impl Kind {
    /// # Errors
    /// If no kind has this name.
    pub fn named(name: &str) -> Result<Kind, String> {
        named(&KINDS, name)
    }

    /// Whether the run has one workload alone, one client machine, and faults in quick succession.
    pub fn is_lean(self) -> bool {
        !matches!(self, Kind::Ordinary | Kind::Short)
    }

    /// How many of a hundred runs of this kind draw a feature.
    fn percent_with(self, feature: Feature) -> u32 {
        match (feature, self) {
            (Feature::Transactions, Kind::Transactions)
            | (Feature::Churn, Kind::Churn)
            | (Feature::Tiers, Kind::Tiers)
            | (Feature::Streams | Feature::Queues, Kind::Short) => ALWAYS,
            (Feature::Dormancy | Feature::ManyCores | Feature::SmallFilesRot, Kind::Clones) => 33,
            (Feature::Dormancy | Feature::ManyCores, Kind::Mirrors | Kind::Misconfigured) => 25,
            (Feature::Dormancy | Feature::ManyCores | Feature::RecordCost, Kind::Schemas) => 25,
            (_, Kind::Clones | Kind::Misconfigured | Kind::Mirrors | Kind::Schemas) => NEVER,
            (Feature::Pipelines, _) => 40,
            (Feature::Moves, Kind::Ordinary | Kind::Short) => 30,
            (Feature::BitsFlip, Kind::Tiers) => NEVER,
            (Feature::BitsFlip, _) => 29,
            (Feature::SmallFilesRot, _) => 26,
            (Feature::Transactions, Kind::Ordinary) => 50,
            (Feature::Transactions, Kind::Short) => 12,
            (Feature::Churn, Kind::Ordinary) | (Feature::Tiers, Kind::Erasure) => 33,
            (Feature::Streams, Kind::Ordinary) => 77,
            (Feature::Queues, Kind::Ordinary) => 69,
            (Feature::DefaultTimes | Feature::RecordCost, Kind::WrongNode) => NEVER,
            (Feature::DefaultTimes, _) => 18,
            (Feature::RecordCost, _) => 22,
            (Feature::Dormancy, _) => 38,
            (Feature::ManyCores, _) => 34,
            (Feature::Encryption, Kind::Tiers) => 50,
            (Feature::Encryption, Kind::Erasure | Kind::WrongNode)
            | (Feature::PlainStart, Kind::Tiers | Kind::Erasure | Kind::WrongNode) => NEVER,
            (Feature::Encryption, _) => 24,
            (Feature::PlainStart, _) => 33,
            (Feature::Resets, Kind::WrongNode) => 50,
            (
                Feature::Balancer,
                Kind::Ordinary | Kind::Short | Kind::Transactions | Kind::Tiers | Kind::Erasure,
            ) => 30,
            _ => NEVER,
        }
    }
}

/// A set of features.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Features(u32);

impl Features {
    pub const ALL: Features = Features(u32::MAX);
    /// Features that make a run neither longer nor slower.
    pub const BASIC: Features = Features::of(&[
        Feature::Pipelines,
        Feature::Moves,
        Feature::BitsFlip,
        Feature::SmallFilesRot,
        Feature::PlainStart,
    ]);

    pub const fn of(features: &[Feature]) -> Features {
        match features {
            [] => Features(0),
            [first, rest @ ..] => Features(1 << *first as u32 | Features::of(rest).0),
        }
    }

    /// Reads names with commas between them.
    ///
    /// # Errors
    /// If no feature has one of these names.
    pub fn named(list: &str) -> Result<Features, String> {
        let names = list.split(',').filter(|name| *name != "none");
        let features: Result<Vec<_>, _> = names.map(|name| named(&FEATURES, name)).collect();
        Ok(Features::of(&features?))
    }

    pub const fn and(self, other: Features) -> Features {
        Features(self.0 | other.0)
    }

    pub const fn without(self, other: Features) -> Features {
        Features(self.0 & !other.0)
    }

    fn has(self, feature: Feature) -> bool {
        self.0 & 1 << feature as u32 != 0
    }
}

/// Makes a plan from each seed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Recipe {
    pub kind: Kind,
    /// The seed decides on these.
    pub drawn: Features,
    /// Every run has these.
    pub fixed: Features,
}

impl Recipe {
    /// The seed decides on all features.
    pub const fn any(kind: Kind) -> Recipe {
        Recipe { kind, drawn: Features::ALL, fixed: Features(0) }
    }

    /// The seed decides on the basic features.
    pub const fn basic(kind: Kind) -> Recipe {
        Recipe { drawn: Features::BASIC, ..Recipe::any(kind) }
    }

    /// The seed decides on no feature.
    pub const fn only(kind: Kind, fixed: &[Feature]) -> Recipe {
        Recipe { kind, drawn: Features(0), fixed: Features::of(fixed) }
    }

    pub const fn with(self, features: &[Feature]) -> Recipe {
        Recipe { fixed: self.fixed.and(Features::of(features)), ..self }
    }

    pub const fn without(self, features: &[Feature]) -> Recipe {
        Recipe { drawn: self.drawn.without(Features::of(features)), ..self }
    }

    /// # Errors
    /// If a fixed feature does not go with the kind, or with another one.
    pub fn check(self) -> Result<Recipe, String> {
        let is_refused = |(feature, _): &&(Feature, &str)| {
            self.fixed.has(*feature) && self.kind.percent_with(*feature) == NEVER
        };
        if let Some((_, name)) = FEATURES.iter().find(is_refused) {
            return Err(format!("this kind of run cannot have {name}"));
        }
        if (self.fixed.has(Feature::Moves) || self.fixed.has(Feature::Balancer))
            && self.fixed.has(Feature::BitsFlip)
        {
            return Err("a run cannot have both moves and bits-flip".to_owned());
        }
        Ok(self)
    }

    pub fn plan(self, seed: u64) -> Plan {
        let mut rng = StdRng::seed_from_u64(seed ^ 0x0fea_7023);
        let mut features = self.fixed;
        for (feature, _) in FEATURES {
            let percent = self.kind.percent_with(feature);
            let is_drawn = rng.random_range(0..ALWAYS) < percent && self.drawn.has(feature);
            let fits = match feature {
                // A flipped bit is looked for on the broker that had it.
                Feature::Moves | Feature::Balancer => !features.has(Feature::BitsFlip),
                Feature::BitsFlip => {
                    !features.has(Feature::Moves) && !features.has(Feature::Balancer)
                }
                Feature::PlainStart => features.has(Feature::Encryption),
                _ => true,
            };
            if percent == ALWAYS || (is_drawn && fits) {
                features = features.and(Features::of(&[feature]));
            }
        }
        Plan { seed, kind: self.kind, features }
    }

    /// The plans of so many seeds from `first` on.
    pub fn plans(self, first: u64, count: u64) -> impl Iterator<Item = Plan> {
        (first..first + count).map(move |seed| self.plan(seed))
    }
}

/// What one run has. It prints as the flags that repeat it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Plan {
    /// All other choices of the run follow from this.
    pub seed: u64,
    pub kind: Kind,
    features: Features,
}

impl Plan {
    pub fn has(self, feature: Feature) -> bool {
        self.features.has(feature)
    }
}

impl fmt::Display for Plan {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let kind = KINDS.iter().find(|(kind, _)| *kind == self.kind).map_or("", |(_, name)| name);
        let own = FEATURES.iter().filter(|(feature, _)| self.has(*feature));
        let names = Vec::from_iter(own.map(|(_, name)| *name));
        let names = if names.is_empty() { "none".to_owned() } else { names.join(",") };
        write!(out, "--kind {kind} --seed {} --only {names}", self.seed)
    }
}

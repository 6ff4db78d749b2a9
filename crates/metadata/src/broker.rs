//! Nodes of the cluster as the image knows them.

use std::collections::BTreeMap;

use millrace_model::{BrokerEpoch, BrokerId, DirectoryId, ImageVersion, Incarnation};
use millrace_placement::Standing;

use crate::feature::{self, FeatureRange, OLDEST_LEVEL, names};
use crate::partition::UNASSIGNED_DIRECTORY;
use crate::unknown::UnknownFields;

/// An advertised listener of a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Listener {
    /// The listener's name, for instance `PLAINTEXT`.
    pub name: String,
    /// The advertised host.
    pub host: String,
    /// The advertised port.
    pub port: u16,
    /// Kafka's number of the security protocol: 0 PLAINTEXT, 1 SSL, 2 SASL_PLAINTEXT, 3 SASL_SSL.
    pub security_protocol: i16,
}

/// A broker's registration (KIP-631).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Broker {
    /// `node.id`.
    pub id: BrokerId,
    /// Given at registration; a new incarnation has a greater one.
    pub epoch: BrokerEpoch,
    /// The run of the process that registered.
    pub incarnation: Incarnation,
    /// Where clients and peers reach it.
    pub listeners: Vec<Listener>,
    /// The name of the listener on which it serves other nodes. `None` in a stored registration of a
    /// release without this field.
    pub node_listener: Option<String>,
    /// The values of its properties file that need the agreement of a second broker, by name: the defaults by which
    /// it deletes records, and its safety settings. A safety setting that the file does not name has an empty value.
    pub file_defaults: BTreeMap<String, String>,
    /// `broker.rack`.
    pub rack: Option<String>,
    /// What the broker can run, sorted by name.
    pub features: Vec<FeatureRange>,
    /// The log directories that are online.
    pub directories: Vec<DirectoryId>,
    /// The online log directories that are degraded.
    pub degraded: DegradedDirectories,
    /// The online log directories that should get no new replicas.
    pub marks: DirectoryMarks,
    /// Whether the balancer may give replicas to the broker while it has none.
    pub share: Share,
    /// A fenced broker leads nothing, joins no ISR and is shown to no client.
    pub fenced: bool,
    /// In controlled shutdown: hands over what it leads and joins no ISR.
    pub shutting_down: bool,
    /// The version of the image that first held this registration; the broker may be unfenced
    /// once its own image has come so far. Zero in a record that is not applied yet.
    pub registered_at: ImageVersion,
    /// What a newer release wrote and this build does not understand.
    pub unknown: UnknownFields,
}

impl Broker {
    /// Whether the broker may be given leaderships and places in an ISR.
    pub fn is_active(&self) -> bool {
        !self.fenced && !self.shutting_down
    }

    /// Whether one of the broker's directories is recorded as slow. A slow network makes all of them slow.
    pub fn is_slow(&self) -> bool {
        !self.degraded.slow_sync.is_empty()
    }

    /// Whether a replica recorded in `directory` can be served; a replica whose directory the
    /// broker has yet to choose can.
    pub fn has_online(&self, directory: DirectoryId) -> bool {
        directory == UNASSIGNED_DIRECTORY || self.directories.contains(&directory)
    }

    /// How degraded a replica recorded in `directory` is. If the broker has yet to choose the
    /// directory, a problem counts only if all its directories have it.
    pub(crate) fn degradation(&self, directory: DirectoryId) -> Degradation {
        let is_among = |affected: &[DirectoryId]| match directory {
            UNASSIGNED_DIRECTORY => self.directories.iter().all(|d| affected.contains(d)),
            directory => affected.contains(&directory),
        };
        let DegradedDirectories { low_space, slow_sync } = &self.degraded;
        Degradation { low_space: is_among(low_space), slow_sync: is_among(slow_sync) }
    }

    /// Whether a directory is cordoned by its path or is slow, so that no move may go there.
    pub(crate) fn is_closed(&self, directory: DirectoryId) -> bool {
        self.marks.cordoned.contains(&directory) || self.degraded.slow_sync.contains(&directory)
    }

    /// How well the best directory that is not cordoned can take new replicas.
    pub(crate) fn standing(&self) -> Standing {
        let standing = |directory: &DirectoryId| match directory {
            _ if self.fenced => Standing::Fenced,
            _ if self.degraded.low_space.contains(directory) => Standing::Full,
            _ if self.degraded.slow_sync.contains(directory) => Standing::Slow,
            _ if self.marks.above_limit.contains(directory) => Standing::AboveLimit,
            _ => Standing::Healthy,
        };
        let open = self.directories.iter().filter(|one| !self.marks.cordoned.contains(one));
        open.map(standing).min().unwrap_or(Standing::Fenced)
    }

    /// Where a new replica goes: the only directory, or left to the broker to choose.
    pub fn default_directory(&self) -> DirectoryId {
        match self.directories.as_slice() {
            [only] => *only,
            _ => UNASSIGNED_DIRECTORY,
        }
    }

    /// Whether the registration is from a release before 0.5.0. Such a broker stays fenced until it registers again.
    pub(crate) fn is_outdated(&self) -> bool {
        !feature::supports(&self.features, names::RECORDS, OLDEST_LEVEL)
    }

    /// Whether the broker may serve once it has applied the image of this version.
    pub(crate) fn can_be_unfenced_at(&self, applied: ImageVersion) -> bool {
        applied >= self.registered_at && !self.is_outdated()
    }

    /// The listener of this name.
    pub fn listener(&self, name: &str) -> Option<&Listener> {
        self.listeners.iter().find(|l| l.name == name)
    }
}

/// The log directories of a broker that are online but degraded, by cause. A directory can have
/// both causes. A degraded replica does not lead while a healthy member of the ISR can.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DegradedDirectories {
    /// The directories that are low on space. They take no records from producers.
    pub low_space: Vec<DirectoryId>,
    /// The directories that are slow to sync, or all directories if the broker's network is slow. Their
    /// replicas also leave the ISR if enough other members remain.
    pub slow_sync: Vec<DirectoryId>,
}

impl DegradedDirectories {
    /// Only the entries for `directories`, in that order.
    pub(crate) fn among(&self, directories: &[DirectoryId]) -> DegradedDirectories {
        let keep = |list: &[_]| directories.iter().copied().filter(|d| list.contains(d)).collect();
        DegradedDirectories { low_space: keep(&self.low_space), slow_sync: keep(&self.slow_sync) }
    }

    /// Whether `other` has every entry of these.
    pub(crate) fn is_subset(&self, other: &DegradedDirectories) -> bool {
        self.low_space.iter().all(|d| other.low_space.contains(d))
            && self.slow_sync.iter().all(|d| other.slow_sync.contains(d))
    }
}

/// The log directories of a broker that should get no new replicas. Unlike [`DegradedDirectories`], the marks cause no
/// elections.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DirectoryMarks {
    /// The directories that are fuller than `millrace.balancer.disk.percent`.
    pub above_limit: Vec<DirectoryId>,
    /// The directories that `cordoned.log.dirs` names.
    pub cordoned: Vec<DirectoryId>,
}

impl DirectoryMarks {
    /// Only the entries for `directories`, in that order.
    pub(crate) fn among(&self, directories: &[DirectoryId]) -> DirectoryMarks {
        let keep = |list: &[_]| directories.iter().copied().filter(|d| list.contains(d)).collect();
        DirectoryMarks { above_limit: keep(&self.above_limit), cordoned: keep(&self.cordoned) }
    }
}

/// What the balancer knows of a broker's share of the replicas.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Share {
    /// An operator has moved replicas off the broker, or may have done so. Once it is empty, the balancer leaves it empty.
    #[default]
    Unknown,
    /// The broker has joined a cluster with partitions, and the balancer has yet to fill it.
    Awaited,
    /// The broker has had its share, and no operator has moved a replica off it since.
    Given,
}

/// What is wrong with the online directory of a replica. Values sort from healthy to worst, and the
/// least degraded candidate leads. Low space is worse than slow syncs, because it stops producers.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Degradation {
    pub low_space: bool,
    pub slow_sync: bool,
}

impl Degradation {
    pub const NONE: Degradation = Degradation { low_space: false, slow_sync: false };
    pub const WORST: Degradation = Degradation { low_space: true, slow_sync: true };
}

/// A controller's registration (KIP-919).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ControllerRegistration {
    /// `node.id`.
    pub id: BrokerId,
    /// The run of the process that registered.
    pub incarnation: Incarnation,
    /// Where tools reach it.
    pub listeners: Vec<Listener>,
    /// What the controller can run, sorted by name.
    pub features: Vec<FeatureRange>,
    /// What a newer release wrote and this build does not understand.
    pub unknown: UnknownFields,
}

//! What a broker reports to the controller, several times a second (KIP-631).

use std::time::Duration;

use millrace_model::sickness::Measurements;
use millrace_model::{BrokerEpoch, BrokerId, DirectoryId, ImageVersion};

use crate::broker::{DegradedDirectories, DirectoryMarks};

/// A broker's periodic report to the controller.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Heartbeat {
    /// Which broker.
    pub id: BrokerId,
    /// The epoch of the broker's registration.
    pub epoch: BrokerEpoch,
    /// The version of the image it has applied.
    pub image_version: ImageVersion,
    /// The time between its heartbeats.
    pub interval: Duration,
    /// The broker wants to be fenced, or is not ready to be unfenced.
    pub wants_fence: bool,
    /// The broker wants to stop.
    pub wants_shutdown: bool,
    /// The broker's directories that have failed.
    pub offline_directories: Vec<DirectoryId>,
    /// The broker's directories that are low on space, and those that are slow by the fixed threshold.
    pub degraded: DegradedDirectories,
    /// The broker's directories that should get no new replicas.
    pub marks: DirectoryMarks,
    /// The speed of the broker's disks and links. `None` if the broker does not isolate sick brokers.
    pub measurements: Option<Measurements>,
    /// The broker must be asked before its leaderships move for being slow (REPL-37).
    pub is_unprepared: bool,
}

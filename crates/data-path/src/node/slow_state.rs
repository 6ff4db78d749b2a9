//! What a broker tells operators about being slow.

use millrace_model::DirectoryId;
use millrace_model::sickness::{HealthVerdict, SlowPart};
use millrace_storage::{DirectoryHealth, DirectoryState};

use super::Node;

/// Whether this broker counts as slow, and why.
#[derive(Default)]
pub struct SlowState {
    /// The directories that the metadata records as slow.
    recorded: Vec<DirectoryId>,
    /// The default while no directory is recorded.
    pub verdict: HealthVerdict,
}

impl SlowState {
    /// The state by the newest image and the controller's last reply.
    pub fn of(node: &Node) -> SlowState {
        let image = node.image();
        let own = image
            .broker(node.id)
            .filter(|own| own.incarnation == node.incarnation && own.is_slow());
        let Some((own, session)) = own.zip(node.session()) else { return SlowState::default() };
        let verdict = session.health().borrow().verdict;
        SlowState { recorded: own.degraded.slow_sync.clone(), verdict }
    }

    /// Whether the disk of this directory is slow, by the fixed threshold or by the controller's comparison.
    pub fn has_slow_disk(&self, directory: &DirectoryState) -> bool {
        directory.health == DirectoryHealth::SlowSync
            || (self.recorded.contains(&directory.id) && !self.has_slow_network())
    }

    /// Whether the controller has found the network slow.
    pub fn has_slow_network(&self) -> bool {
        self.verdict.slowness.is_some_and(|slowness| slowness.part == SlowPart::Network)
    }
}

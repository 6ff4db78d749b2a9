//! The parts of a broker that its partitions need.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use millrace_config::Config;
use millrace_host::Host;
use millrace_metadata::Image;
use millrace_model::BrokerId;
use millrace_quorum::{ControllerSession, Quorum};
use millrace_replication::Replicas;
use millrace_storage::Store;
use millrace_tier::limits::FRESHNESS_WAIT;
use tokio::sync::watch;

/// Between two looks at the age of the metadata.
const FRESHNESS_POLL: Duration = Duration::from_millis(20);

/// This broker, once its logs are open.
pub struct LocalBroker {
    /// `node.id`.
    pub id: BrokerId,
    /// The cluster that the broker belongs to.
    pub cluster_id: Arc<str>,
    /// Network, disk, time, randomness and tasks.
    pub host: Host,
    /// The metadata quorum.
    pub quorum: Quorum,
    /// The current settings. This crate only reads them.
    pub config: watch::Sender<Arc<Config>>,
    /// The logs.
    pub store: Store,
    /// The replicas.
    pub replicas: Replicas,
    /// The session with the controller; set when the broker begins to register.
    pub session: Arc<OnceLock<Arc<ControllerSession>>>,
}

impl LocalBroker {
    /// The newest metadata that this broker has applied.
    pub(crate) fn image(&self) -> Arc<Image> {
        self.quorum.image()
    }

    /// An image with all that the controller had decided when this was called; `None` if the controller is silent.
    pub(crate) async fn fresh_image(&self) -> Option<Arc<Image>> {
        let clock = &self.host.clock;
        let began = clock.now();
        while self.session.get()?.metadata_fresh_at() <= began {
            if clock.now() >= began + FRESHNESS_WAIT {
                return None;
            }
            tokio::time::sleep(FRESHNESS_POLL).await;
        }
        Some(self.image())
    }

    pub(crate) fn config(&self) -> Arc<Config> {
        self.config.borrow().clone()
    }
}

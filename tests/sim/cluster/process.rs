//! The process of a simulated broker.

use millrace_config::Config;
use millrace_host::Host;
use millrace_objects::sim::SimBucket;
use millrace_server::Broker;
use tokio::sync::oneshot;

use super::{SharedStatus, Status, TOLD, set};

/// What a broker's process does from its start to its end.
pub(super) async fn run(
    config: Config,
    host: Host,
    bucket: Option<SimBucket>,
    status: SharedStatus,
    stopped: oneshot::Receiver<()>,
) {
    let started = match bucket.map(|bucket| bucket.store(&host)) {
        Some(store) => Broker::start_with_store(config, host, store).await,
        None => Broker::start(config, host).await,
    };
    let broker = match started {
        Ok(broker) => broker,
        Err(error) => return set(&status, Status::Ended(error.to_string())),
    };
    set(&status, Status::Running(broker.node().clone()));
    let why = tokio::select! {
        biased;
        error = broker.wait() => error.to_string(),
        told = stopped => match told {
            Ok(()) => {
                broker.stop().await;
                TOLD.to_owned()
            }
            // Killed: this is never reached.
            Err(_) => return,
        },
    };
    set(&status, Status::Ended(why));
}

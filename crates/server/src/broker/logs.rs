//! Opens the logs and starts the replicas and the coordinators.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use millrace_config::{Config, broker, millis_or_zero, unless_negative};
use millrace_coordinator_runtime::Coordinators;
use millrace_coordinator_runtime::producer_ids::ProducerIds;
use millrace_host::{Budget, Host};
use millrace_model::limits::CHECKS_FOR_A_DATA_THREAD;
use millrace_partition::{LocalBroker, Partitions};
use millrace_quorum::ControllerSession;
use millrace_replication::{Events, ReplicaOptions, ReplicaSettings, Replicas};
use millrace_storage::{OpenFailure, OwnRuns, RecoveryReport, StorageError, Store, StoreOptions};

use super::StartError;
use super::assignments::DirectoryAssignments;
use super::controller_client::ControllerClient;
use super::directory_failures::{fatal_failure, no_usable_directory};
use super::start::NodeResources;
use crate::broker::log_settings::store_options;
use millrace_data_path::node::fetch_sessions::FetchSessionCache;
use millrace_data_path::node::{BrokerServices, Node};
use millrace_partition::tiers::Tiers;

/// Opens the logs, which may take a while after a crash. The report tells how the broker had stopped.
///
/// # Errors
/// If no log directory can be used.
pub(super) async fn open(
    resources: &NodeResources,
    node: &Node,
    tiers: Option<Arc<Tiers>>,
) -> Result<RecoveryReport, StartError> {
    let NodeResources { config, host, directories, .. } = resources;
    let events = Arc::new(Events::default());
    let mut options =
        StoreOptions::new(directories.log_directories.clone(), host.clone(), events.clone());
    options.unusable = directories.unusable.clone();
    let (current, known) = node.quorum.begin_store_run().await;
    options.runs = OwnRuns { current, known: Some(known) };
    options.second_clock = node.quorum.second_clock();
    let opened = Store::open(store_options(config, &node.budgets, options)).await;
    let (store, report) = opened.map_err(|error| match error {
        StorageError::NoDirectory(why) => StartError(no_usable_directory(config, &why)),
        error => StartError(format!("cannot open the logs: {error}")),
    })?;
    log_recovery_report(&report);
    let session = Arc::new(OnceLock::new());
    let controller = ControllerClient {
        id: config.node_id,
        quorum: node.quorum.clone(),
        clock: host.clock.clone(),
        session: session.clone(),
        store: store.clone(),
        assignments: DirectoryAssignments::start(node),
        metadata_directory: config.metadata_log_dir.clone(),
        failed: node.lifecycle.failed.clone(),
    };
    let options = ReplicaOptions {
        node: config.node_id,
        host: host.clone(),
        store: store.clone(),
        channels: resources.channels.clone(),
        link: Arc::new(controller),
        settings: replica_settings(config, host),
    };
    let replicas = Replicas::start(options, &events);
    // `ControllerClient` handles the directories that fail from now on.
    if let Some(why) = fatal_failure(&store.directories(), &config.metadata_log_dir) {
        return Err(StartError(why));
    }
    let local = local_broker(node, &store, &replicas, &session);
    let partitions = Arc::new(Partitions::new(local, tiers));
    let broker = BrokerServices {
        fetch_sessions: FetchSessionCache::new(
            config.limits.fetch_sessions,
            host.random.clone(),
            replicas.watchers().clone(),
        ),
        producer_ids: ProducerIds::default(),
        coordinators: Coordinators::start(
            node.config(),
            host.clone(),
            node.quorum.clone(),
            partitions.clone(),
            resources.channels.clone(),
            node.budgets.of_coordinators(),
        ),
        channels: resources.channels.clone(),
        internal_topic_creation: tokio::sync::Mutex::default(),
        cold_memory: Budget::new(node.budgets.records.limit() / 4),
        batch_checks: Arc::new(tokio::sync::Semaphore::new(
            CHECKS_FOR_A_DATA_THREAD * node.host.tasks.threads(),
        )),
        partitions,
        store,
        replicas,
        session,
    };
    // Only this line sets `node.broker`, so setting it cannot fail.
    let _ = node.broker.set(broker);
    Ok(report)
}

fn replica_settings(config: &Config, host: &Host) -> ReplicaSettings {
    ReplicaSettings {
        lag_max: millis_or_zero(config.settings.get(broker::REPLICA_LAG_TIME_MAX_MS)),
        session_timeout: config.session_timeout,
        lanes: config.replication_lanes(host.tasks.threads()),
        idle: unless_negative(config.settings.get(broker::MILLRACE_REPLICA_IDLE_MS))
            .map(Duration::from_millis),
        max_awake: config.settings.get(broker::MILLRACE_REPLICAS_AWAKE_MAX),
        ..ReplicaSettings::default()
    }
    .with_follower_reads(config.rack_aware_reads)
}

fn log_recovery_report(report: &RecoveryReport) {
    tracing::info!(
        logs = report.logs,
        dormant = report.dormant,
        scanned_segments = report.scanned_segments,
        cut_bytes = report.cut_bytes,
        clean = report.clean_shutdown.is_some(),
        "opened the logs"
    );
    // The store has explained a log that was never synced, which is no fault.
    for failed in report.failed.iter().filter(|log| log.flaw != Some(OpenFailure::NeverSynced)) {
        let path = failed.path.display();
        millrace_host::log_grouped!(error, path, "cannot open a partition's log", why = failed.why);
    }
    for (path, why) in &report.offline {
        tracing::error!(path = %path.display(), why,
            "cannot use a log directory; repair or replace its disk, then restart the broker");
    }
}

fn local_broker(
    node: &Node,
    store: &Store,
    replicas: &Replicas,
    session: &Arc<OnceLock<Arc<ControllerSession>>>,
) -> LocalBroker {
    LocalBroker {
        id: node.id,
        cluster_id: node.cluster_id.clone(),
        host: node.host.clone(),
        quorum: node.quorum.clone(),
        config: node.config.clone(),
        store: store.clone(),
        replicas: replicas.clone(),
        session: session.clone(),
    }
}

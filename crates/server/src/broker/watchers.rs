//! Tasks that register a node, serve clients once it is ready, and end it when it fails.

use std::sync::Arc;

use millrace_config::broker;
use millrace_metadata::decide::{LogList, LogsByDirectory, Registration};
use millrace_metadata::{Delta, FeatureRange, Image};
use millrace_model::Offset;
use millrace_quorum::BrokerStatus;
use millrace_storage::{RecoveryReport, Store};
use tokio::sync::watch;

use super::change_log::log_changes;
use super::controller_client::report_directory_health;
use super::quorum::advertised;
use super::start::NodeResources;
use crate::broker::only_voter::OnlyVoterMark;
use crate::broker::reconcile::{Reconciler, apply_dynamic_settings};
use crate::moves::marks;
use millrace_data_path::node::Node;

/// The most logs in a [`LogList`], which must fit into one message. Further ones count as lost if they were moved.
const MAX_LISTED_LOGS: usize = 1_000_000;

/// Ends the node when its metadata quorum fails.
pub(super) async fn watch_quorum(node: Arc<Node>) {
    let error = node.quorum.failed().await;
    if !node.lifecycle.stopping.is_cancelled() {
        tracing::error!(%error, "the metadata quorum failed on this node, so the node stops");
        node.lifecycle.failed.send_replace(Some(error.to_string()));
    }
}

/// Registers the broker, and starts the tasks that follow its registration and the metadata.
pub(super) async fn register(resources: &NodeResources, node: &Arc<Node>, report: &RecoveryReport) {
    let mark = OnlyVoterMark::find(node).await;
    let store = &node.broker().store;
    let (online, offline): (Vec<_>, Vec<_>) =
        store.directories().into_iter().partition(|directory| directory.offline().is_none());
    let has_store: bool = resources.config.settings.get(broker::REMOTE_LOG_STORAGE_SYSTEM_ENABLE);
    let mut features = FeatureRange::supported();
    features.push(FeatureRange::witness());
    features.extend(has_store.then(FeatureRange::tier_store));
    // A node on a new disk need not be asked.
    let is_empty = store.dormant_count() == 0 && store.logs().is_empty();
    let registration = Registration {
        id: node.id,
        cluster_id: node.cluster_id.to_string(),
        incarnation: node.incarnation,
        listeners: advertised(resources, |name| !resources.config.is_controller_listener(name)),
        node_listener: Some(resources.config.inter_broker_listener.clone()),
        file_defaults: resources.config.settings.file_defaults(),
        rack: resources.config.rack.clone(),
        features,
        directories: online.iter().map(|directory| directory.id).collect(),
        has_offline_directories: !offline.is_empty(),
        clean_shutdown_epoch: report.clean_shutdown.filter(|_| !mark.has_foreign_logs),
        is_sealed: report.is_sealed && !mark.has_foreign_logs,
        logs: if is_empty { LogList::Listed(LogsByDirectory::new()) } else { LogList::OnRequest },
    };
    let listed = store.clone();
    let list_logs = Box::new(move || logs_with_records(&listed));
    // The node owns the session, so a strong reference would keep both alive.
    let measured = Arc::downgrade(node);
    let measure = Box::new(move || measured.upgrade()?.broker().replicas.measure());
    let reconciled = node.lifecycle.reconciled.subscribe();
    let session = node.quorum.start_session(registration, reconciled, list_logs, measure);
    let session = node.broker().session.get_or_init(|| Arc::new(session));
    // Directories may have failed before the session was set.
    let failed = store.directories().into_iter().filter(|directory| directory.offline().is_some());
    session.report_failed_directories(&Vec::from_iter(failed.map(|directory| directory.id)));
    report_directory_health(session, store);
    let cordoned = resources.config.cordoned_log_dirs();
    marks::update(node, session, &cordoned, &Default::default());
    node.spawn("directory marks", marks::follow(node.clone(), session.clone(), cordoned));
    let reconciler = Reconciler { node: node.clone(), channels: resources.channels.clone() };
    let reconciling = reconciler.run(session.state(), mark);
    node.host.spawn_essential(&node.host.reconciler, "reconciler", reconciling);
    node.spawn("replaced copies", super::replaced_copies::run(node.clone()));
    node.spawn("slowness", super::slowness::follow_verdicts(node.clone(), session.clone()));
    node.spawn("log of changes", log_changes(node.clone()));
    node.spawn("readiness", serve_when_unfenced(node.clone()));
    node.spawn("registration", log_registration_refusals(session.state()));
}

fn logs_with_records(store: &Store) -> LogsByDirectory {
    let awake =
        store.logs().into_iter().map(|log| (log.directory_id(), log.id(), log.bounds().log_end));
    let dormant = store
        .dormant_logs(None, MAX_LISTED_LOGS)
        .into_iter()
        .map(|log| (log.directory, log.id, log.log_end));
    let with_records = awake.chain(dormant).filter(|(.., end)| *end > Offset::ZERO);
    let mut logs = LogsByDirectory::new();
    for (directory, id, _) in with_records.take(MAX_LISTED_LOGS) {
        logs.entry(directory).or_default().push(id);
    }
    logs
}

/// Serves clients once the controller has unfenced this process, and the replicas know it. The process
/// may register more than once until then, so no broker epoch identifies it.
async fn serve_when_unfenced(node: Arc<Node>) {
    let is_unfenced = |image: &Arc<Image>| {
        image.broker(node.id).is_some_and(|own| own.incarnation == node.incarnation && !own.fenced)
    };
    let mut images = node.quorum.images();
    let Ok(unfenced) = images.wait_for(is_unfenced).await.map(|image| image.version()) else {
        return;
    };
    let mut reconciled = node.lifecycle.reconciled.subscribe();
    if reconciled.wait_for(|version| *version >= Some(unfenced)).await.is_ok() {
        node.lifecycle.serving.send_replace(true);
    }
}

/// Logs why the controller refuses to register this broker, whenever the reason changes.
async fn log_registration_refusals(mut status: watch::Receiver<BrokerStatus>) {
    let mut logged = None;
    while let Ok(changed) = status.wait_for(|status| status.refused != logged).await {
        logged = changed.refused.clone();
        drop(changed);
        if let Some(refusal) = &logged {
            tracing::warn!(%refusal, "the controller refuses to register this broker; retrying");
        }
    }
}

/// Applies dynamic settings on a node that is only a controller.
pub(super) async fn follow_dynamic_settings(node: Arc<Node>) {
    let mut images = node.quorum.images();
    let mut applied = Arc::new(Image::default());
    images.mark_changed();
    while images.changed().await.is_ok() {
        let image = images.borrow_and_update().clone();
        apply_dynamic_settings(&node, &Delta::between(&applied, &image), &image);
        applied = image;
    }
}

/// A node that is only a controller is ready when its quorum has a leader.
pub(super) async fn serve_when_quorum_formed(node: Arc<Node>) {
    if node.quorum.images().wait_for(|image| image.cluster_id().is_some()).await.is_ok() {
        node.lifecycle.serving.send_replace(true);
    }
}

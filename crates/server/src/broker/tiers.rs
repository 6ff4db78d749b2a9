//! Opens the store of tiered topics, and starts the tasks that use it, all on the thread
//! `millrace-tier`. A node without a store has none of this. "Rule 5" and the like refer to
//! `crates/tier/TIERS.md`.

mod deletion;
mod expiry;
mod home;
mod leaderships;
mod sources;
mod visit;

use std::sync::Arc;

use millrace_config::{Config, ConfigError, Settings, broker, remote};
use millrace_host::Host;
use millrace_objects::{Credentials, Objects, StoreSettings};
use millrace_tier::{Options, Remote};

use super::StartError;
use crate::node::Node;
use crate::node::tiers::{Tiers, Times};
use sources::Sources;

fn has_store(config: &Config) -> bool {
    config.is_broker && remote::is_enabled(&config.settings)
}

/// Checks the URL, the options and the keys of the store. It sends no request.
pub(super) async fn check(config: &Config, host: &Host) -> Result<(), ConfigError> {
    // The settings themselves refuse an empty URL.
    if !has_store(config) || config.settings.text(broker::MILLRACE_REMOTE_URL).is_empty() {
        return Ok(());
    }
    open_store(&config.settings, host).await.map(drop)
}

async fn open_store(settings: &Settings, host: &Host) -> Result<Arc<dyn Objects>, ConfigError> {
    let of_machine = settings.text(broker::MILLRACE_REMOTE_CREDENTIALS) == "machine";
    let store = StoreSettings {
        options: remote::options(settings),
        credentials: if of_machine { Credentials::Machine } else { Credentials::Keys },
        ..StoreSettings::new(settings.text(broker::MILLRACE_REMOTE_URL))
    };
    let machine = host.clone();
    let opened = host.control.blocking(move || millrace_objects::open(&machine, &store)).await;
    opened.map_err(|why| {
        ConfigError(format!(
            "The store of tiered topics cannot be used: {why}. Correct millrace.remote.url, \
             millrace.remote.option.* or millrace.remote.credentials."
        ))
    })
}

/// Starts the thread and opens the store, unless `given` takes its place.
pub(super) async fn open(
    node: &Node,
    given: Option<Arc<dyn Objects>>,
) -> Result<Option<Arc<Tiers>>, StartError> {
    let config = node.config();
    if !has_store(&config) {
        return Ok(None);
    }
    // The thread also ends with the runtime of the data path.
    let stopping = node.host.tasks.spawn(node.lifecycle.stopping.clone().cancelled_owned());
    let tasks = node.host.tasks.on_own_thread("millrace-tier", async move { _ = stopping.await });
    let tasks = tasks.map_err(|error| StartError(format!("cannot start a thread: {error}")))?;
    let host = Host { tasks: tasks.clone(), ..node.host.clone() };
    let settings = &config.settings;
    let objects = match given {
        Some(objects) => objects,
        None => open_store(settings, &host).await.map_err(|why| StartError(why.0))?,
    };
    let times = Times::of(settings);
    let options = Options {
        cache_bytes: settings.get(broker::MILLRACE_REMOTE_CACHE_BYTES),
        part_bytes: settings.get(broker::MILLRACE_REMOTE_PART_BYTES),
        block_bytes: settings.get(broker::MILLRACE_REMOTE_BLOCK_BYTES),
        retry_pause: times.pause(0),
        patience: settings.get(broker::MILLRACE_REMOTE_READ_PATIENCE_MS),
    };
    let remote = Remote::new(host, objects, options);
    set_limits(&remote, settings);
    Ok(Some(Arc::new(Tiers::new(remote, tasks, node.host.clock.clone(), times))))
}

fn set_limits(remote: &Remote, settings: &Settings) {
    remote.set_limits(
        settings.get(broker::REMOTE_LOG_READER_THREADS),
        settings.get(broker::REMOTE_LOG_MANAGER_COPY_MAX_BYTES_PER_SECOND),
        settings.get(broker::REMOTE_LOG_MANAGER_FETCH_MAX_BYTES_PER_SECOND),
    );
}

/// Lets replicas and share groups read the store, and starts the tasks.
pub(super) fn start(node: &Arc<Node>) {
    let broker = node.broker();
    let Some(tiers) = &broker.tiers else { return };
    let sources = Arc::new(Sources { remote: tiers.remote.clone(), quorum: node.quorum.clone() });
    broker.replicas.set_tier_source(sources.clone());
    broker.coordinators.queues.set_cold_records(sources);
    spawn(node, tiers, "limits of the store", follow_limits);
    spawn(node, tiers, "home in the store", home::establish);
    spawn(node, tiers, "probe of the store", home::probe);
    spawn(node, tiers, "uploads", leaderships::run);
    spawn(node, tiers, "deletion of objects", deletion::collect_garbage);
    spawn(node, tiers, "removal of tiers", deletion::empty_removed_tiers);
}

/// The task begins once clients are served. Before that, the node may still replay old images.
fn spawn<F: Future<Output = ()> + Send + 'static>(
    node: &Arc<Node>,
    tiers: &Arc<Tiers>,
    name: &'static str,
    task: fn(Arc<Node>, Arc<Tiers>) -> F,
) {
    let mut serving = node.lifecycle.serving.subscribe();
    let task = Box::pin(task(node.clone(), tiers.clone()));
    node.spawn_on(&tiers.tasks, name, async move {
        let is_serving = serving.wait_for(|serving| *serving).await.is_ok();
        if is_serving {
            task.await;
        }
    });
}

/// Applies changed settings at once, and again each interval: a running download keeps its turn.
async fn follow_limits(node: Arc<Node>, tiers: Arc<Tiers>) {
    let mut configs = node.config.subscribe();
    loop {
        set_limits(&tiers.remote, &node.config().settings);
        let _ = tokio::time::timeout(tiers.times.interval, configs.changed()).await;
    }
}

/// Whether this is the broker that does the work of the whole cluster: the first that is unfenced.
fn is_first_broker(node: &Node) -> bool {
    node.image().brokers().find(|broker| !broker.fenced).is_some_and(|first| first.id == node.id)
}

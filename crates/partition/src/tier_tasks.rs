//! Opens the store of tiered topics, and makes the tasks that use it, which all run on the thread
//! `millrace-tier`. A node without a store has none of this. "TIER-5" and the like refer to
//! `crates/tier/TIERS.md`.

mod claim;
mod deletion;
mod expiry;
mod home;
mod leaderships;
mod old_claims;
mod source;
mod visit;

use std::sync::Arc;

use futures::future::BoxFuture;
use millrace_config::{Config, ConfigError, Settings, broker, remote};
use millrace_host::{Host, Tasks};
use millrace_objects::{Credentials, Objects, StoreSettings};
use millrace_tier::{Options, Remote};

use crate::broker::LocalBroker;
use crate::tiers::{Tiers, Times};

/// Whether a node with these settings is a broker with a store.
pub fn has_store(config: &Config) -> bool {
    config.is_broker && remote::is_enabled(&config.settings)
}

/// Checks the URL, the options and the keys of the store. It sends no request.
///
/// # Errors
/// If the settings name no usable store.
pub async fn check(config: &Config, host: &Host) -> Result<(), ConfigError> {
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
            "The object store of tiered topics cannot be used: {why}. Correct \
             millrace.remote.url, millrace.remote.option.* or millrace.remote.credentials."
        ))
    })
}

/// Opens the store, unless `given` takes its place. Its work runs on `tasks`, and its cache
/// takes at most `cache_bytes`.
///
/// # Errors
/// If the settings name no usable store.
pub async fn open(
    settings: &Settings,
    host: &Host,
    tasks: Tasks,
    given: Option<Arc<dyn Objects>>,
    cache_bytes: usize,
) -> Result<Arc<Tiers>, ConfigError> {
    let clock = host.clock.clone();
    let host = Host { tasks: tasks.clone(), ..host.clone() };
    let objects = match given {
        Some(objects) => objects,
        None => open_store(settings, &host).await?,
    };
    let times = Times::of(settings);
    let options = Options {
        cache_bytes,
        part_bytes: settings.get(broker::MILLRACE_REMOTE_PART_BYTES),
        block_bytes: settings.get(broker::MILLRACE_REMOTE_BLOCK_BYTES),
        retry_pause: times.pause(0),
        patience: settings.get(broker::MILLRACE_REMOTE_READ_PATIENCE_MS),
    };
    let remote = Remote::new(host, objects, options);
    set_limits(&remote, settings);
    Ok(Arc::new(Tiers::new(remote, tasks, clock, times)))
}

fn set_limits(remote: &Remote, settings: &Settings) {
    remote.set_limits(
        settings.get(broker::REMOTE_LOG_READER_THREADS),
        settings.get(broker::REMOTE_LOG_MANAGER_COPY_MAX_BYTES_PER_SECOND),
        settings.get(broker::REMOTE_LOG_MANAGER_FETCH_MAX_BYTES_PER_SECOND),
    );
}

/// Lets the broker's replicas read the store. They keep their records until the broker has found it.
pub fn connect_replicas(node: &LocalBroker, tiers: &Tiers) {
    node.store.keep_tiered_records(true);
    let source =
        source::StoreSnapshots { remote: tiers.remote.clone(), quorum: node.quorum.clone() };
    node.replicas.set_tier_source(Arc::new(source));
}

/// The tasks with their names. They must not run while the broker replays old images.
pub fn all(
    node: &Arc<LocalBroker>,
    tiers: &Arc<Tiers>,
) -> [(&'static str, BoxFuture<'static, ()>); 8] {
    let node = || node.clone();
    let tiers = || tiers.clone();
    [
        ("limits of the store", Box::pin(follow_limits(node(), tiers()))),
        ("home in the store", Box::pin(home::establish(node(), tiers()))),
        ("claim to the store", Box::pin(claim::hold(node(), tiers()))),
        ("deletion of old claims", Box::pin(old_claims::delete(tiers()))),
        ("review of all claims", Box::pin(old_claims::review(node(), tiers()))),
        ("uploads", Box::pin(leaderships::run(node(), tiers()))),
        ("deletion of objects", Box::pin(deletion::collect_garbage(node(), tiers()))),
        ("removal of tiers", Box::pin(deletion::empty_removed_tiers(node(), tiers()))),
    ]
}

/// Applies changed settings at once, and again each interval: a running download keeps its turn.
async fn follow_limits(node: Arc<LocalBroker>, tiers: Arc<Tiers>) {
    let mut configs = node.config.subscribe();
    loop {
        set_limits(&tiers.remote, &node.config().settings);
        let _ = tokio::time::timeout(tiers.times.interval, configs.changed()).await;
    }
}

/// Whether this is the broker that does the work of the whole cluster: the first that is unfenced.
fn is_first_broker(node: &LocalBroker) -> bool {
    node.image().brokers().find(|broker| !broker.fenced).is_some_and(|first| first.id == node.id)
}

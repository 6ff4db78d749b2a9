//! This broker's part in tiers, as readers and tasks share it. "TIER-11" and the like refer to
//! `crates/tier/TIERS.md`. The tasks are in `tier_tasks`.

mod adoption;
pub(crate) mod agenda;
mod attaching;
pub(crate) mod attachment;
mod change;
pub(crate) mod confirmation;
pub(crate) mod ownership;
mod report;
mod rewrite;
mod sweep;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use millrace_config::{Settings, broker};
use millrace_host::{Backoff, Clock, Mutex, Tasks};
use millrace_metadata::{Image, tier_prefix};
use millrace_model::{PartitionId, Tier, set_of};
use millrace_tier::limits::{MAX_RENEWAL, MIN_RENEWAL};
use millrace_tier::{Object, Remote, TierRef, key_tag};
use tokio::sync::Notify;

use agenda::Agenda;
pub(crate) use change::Change;
pub use change::led_epoch;
use ownership::Ownership;
use report::Lag;
pub use report::TierMetrics;

/// A broker's store, and the work that waits for it.
pub struct Tiers {
    /// The store and the cache.
    pub remote: Remote,
    /// The thread `millrace-tier`.
    pub tasks: Tasks,
    /// The times of its tasks.
    pub times: Times,
    /// The bytes in the tiers that this broker leads.
    pub(crate) led_bytes: AtomicU64,
    /// The objects to delete, each with its prefix.
    pub(crate) garbage: Mutex<Agenda<(Arc<str>, Object)>>,
    /// The partitions whose prefix is to be listed.
    pub(crate) sweeps: Mutex<Agenda<(PartitionId, Arc<str>)>>,
    pub(crate) ownership: Ownership,
    confirmation: Mutex<confirmation::Search>,
    clock: Clock,
    /// The partitions that have a change under way (TIER-3).
    changing: Mutex<BTreeSet<PartitionId>>,
    change_ended: Notify,
    /// The led partitions that have segments which are due for an upload.
    lags: Mutex<BTreeMap<PartitionId, Lag>>,
}

/// The times that do not change while a broker runs.
#[derive(Clone, Copy)]
pub struct Times {
    /// Between two rounds of each task.
    pub interval: Duration,
    /// Between two renewals of the claim to the store.
    pub renewal: Duration,
    /// How long garbage stays for its readers.
    pub delete_delay: Duration,
    /// Between two listings of a prefix.
    pub listing_interval: Duration,
    /// After this long, the prefix of a removed tier is emptied a second time.
    pub removal_repeat: Duration,
    backoff: Backoff,
}

impl Times {
    pub(crate) fn of(settings: &Settings) -> Times {
        let interval = settings.get(broker::REMOTE_LOG_MANAGER_TASK_INTERVAL_MS);
        let first = settings.get(broker::REMOTE_LOG_MANAGER_TASK_RETRY_BACKOFF_MS);
        let longest: Duration = settings.get(broker::REMOTE_LOG_MANAGER_TASK_RETRY_BACKOFF_MAX_MS);
        Times {
            interval,
            renewal: interval.clamp(MIN_RENEWAL, MAX_RENEWAL),
            delete_delay: settings.get(broker::MILLRACE_REMOTE_DELETE_DELAY_MS),
            listing_interval: settings.get(broker::MILLRACE_REMOTE_LISTING_INTERVAL_MS),
            removal_repeat: settings.get(broker::MILLRACE_REMOTE_REMOVAL_REPEAT_MS),
            backoff: Backoff::doubling(first, longest.min(interval)),
        }
    }

    /// The pause after a failure that so many others have preceded.
    pub fn pause(&self, earlier_failures: u32) -> Duration {
        self.backoff.after(earlier_failures)
    }
}

impl Tiers {
    pub(crate) fn new(remote: Remote, tasks: Tasks, clock: Clock, times: Times) -> Tiers {
        Tiers {
            remote,
            tasks,
            times,
            led_bytes: AtomicU64::new(0),
            garbage: Mutex::default(),
            sweeps: Mutex::default(),
            ownership: Ownership::default(),
            confirmation: Mutex::default(),
            clock,
            changing: Mutex::default(),
            change_ended: Notify::new(),
            lags: Mutex::default(),
        }
    }
}

/// A partition's tier in `image`. `None` if its topic has none, or the cluster has no `HOME` yet.
pub fn tier_of(image: &Image, id: PartitionId) -> Option<TierRef> {
    with_pointer(image, id, image.tier(id)?)
}

/// The tier that `pointer` describes, which may be older than `image`.
pub(crate) fn with_pointer(image: &Image, id: PartitionId, pointer: Tier) -> Option<TierRef> {
    let topic = tier_prefix(&image.topic(id.topic)?.name, pointer.id);
    let prefix = format!("{}/{topic}/{}/", image.tier_home()?, id.index);
    Some(TierRef { id, prefix: prefix.into(), pointer })
}

/// Those of the master keys `ids` that seal a manifest of the cluster. It visits all tiered partitions.
pub fn master_keys_in_use(image: &Image, ids: &[String]) -> Vec<String> {
    let partitions = image.tiered_topics().flat_map(|(topic, _)| image.partitions_of(topic));
    let tags = set_of(partitions.filter_map(|(id, _)| Some(image.tier(id)?.key)));
    ids.iter().filter(|id| tags.contains(&key_tag(id))).cloned().collect()
}

/// How log lines name a partition.
pub fn name_of(image: &Image, id: PartitionId) -> String {
    image
        .topic(id.topic)
        .map_or_else(|| id.to_string(), |topic| format!("{}-{}", topic.name, id.index))
}

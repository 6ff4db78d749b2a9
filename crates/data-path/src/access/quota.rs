//! Enforces client quotas on this node (KIP-13, KIP-124, KIP-219, KIP-599, KIP-612).
//!
//! The image says which quota applies to a client. Clients that share a quota share an account of
//! their usage (`accounts`). Each connection has a [`Meter`] with its accounts. A client above its
//! quota gets its response at once, with a throttle time, and its connection is muted for that time.
//!
//! **While the cluster has no quota, a request costs one atomic load here.** Traffic between nodes
//! does not use Kafka's APIs and is not counted.

mod accounts;
mod connections;
mod meter;
mod mutations;
mod rate;
mod response;
#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use millrace_config::{Config, broker};
use millrace_host::{Clock, Mutex, RwLock};
use millrace_metadata::{ClientQuotas, Image, QuotaKind};
use tokio::sync::watch;

use crate::access::session::Caller;
use crate::telemetry::metrics::{Metrics, Page, catalog};
use accounts::{Accounts, Holder};
use connections::AddressQuotas;
pub use connections::is_for_nodes;
pub use meter::Meter;
use meter::{ClientMeter, RateQuota};
pub use mutations::MutationQuota;
use mutations::Mutations;
use rate::{Rate, Window};
pub use response::throttle_time_position;

/// The quotas of the cluster, and what the clients of this node have used of them.
pub struct Quotas {
    /// The version of the image that brought the current quotas; 0 while there is no quota.
    version: AtomicU64,
    clients: RwLock<Arc<ClientQuotas>>,
    addresses: RwLock<AddressQuotas>,
    rates: Accounts<Rate>,
    buckets: Accounts<Mutations>,
    config: watch::Receiver<Arc<Config>>,
    clock: Clock,
    metrics: Arc<Metrics>,
}

impl Quotas {
    /// Starts without quotas; [`Quotas::follow`] loads them.
    pub fn new(
        config: watch::Receiver<Arc<Config>>,
        clock: Clock,
        metrics: Arc<Metrics>,
    ) -> Quotas {
        let window = |samples, seconds| Window::of(&config.borrow().settings, samples, seconds);
        Quotas {
            version: AtomicU64::new(0),
            clients: RwLock::new(Arc::default()),
            addresses: RwLock::new(AddressQuotas::default()),
            rates: Accounts::new(
                window(broker::QUOTA_WINDOW_NUM, broker::QUOTA_WINDOW_SIZE_SECONDS),
                clock.now(),
            ),
            buckets: Accounts::new(
                window(
                    broker::CONTROLLER_QUOTA_WINDOW_NUM,
                    broker::CONTROLLER_QUOTA_WINDOW_SIZE_SECONDS,
                ),
                clock.now(),
            ),
            config,
            clock,
            metrics,
        }
    }

    /// Takes the quotas from each new image. Runs until it is dropped.
    pub async fn follow(self: Arc<Self>, mut images: watch::Receiver<Arc<Image>>) {
        loop {
            let image = images.borrow_and_update().clone();
            self.load(&image);
            if images.changed().await.is_err() {
                return std::future::pending().await;
            }
        }
    }

    fn load(&self, image: &Image) {
        let quotas = image.quotas();
        if Arc::ptr_eq(&self.clients.read(), quotas) {
            return;
        }
        *self.clients.write() = quotas.clone();
        *self.addresses.write() = AddressQuotas::of(quotas);
        let version = if quotas.entity_count() == 0 { 0 } else { image.version().get() };
        self.version.store(version, Ordering::Release);
    }

    /// Replaces a connection's meter if the quotas or the client id have changed since its last
    /// request.
    pub fn refresh(&self, meter: &mut Meter, caller: &Caller) {
        match self.version.load(Ordering::Acquire) {
            0 => *meter = Meter::default(),
            version if meter.is_for(version, caller) => {}
            version => *meter = self.meter(version, caller),
        }
    }

    fn meter(&self, version: u64, caller: &Caller) -> Meter {
        let quotas = self.clients.read().clone();
        let (user, client_id) = names_of(caller);
        let applying = quotas.applying_to(user, client_id);
        let quota = |kind| {
            let (entity, value) = applying.get(&kind)?;
            Some(self.rate_quota(kind, Holder::client(entity, user, client_id), value.get()))
        };
        Meter::new(ClientMeter {
            version,
            caller: caller.clone(),
            produce: quota(QuotaKind::Produce),
            fetch: quota(QuotaKind::Fetch),
            request: quota(QuotaKind::Request),
            fetch_refused_since: Mutex::new(None),
            clock: self.clock.clone(),
            metrics: self.metrics.clone(),
        })
    }

    fn rate_quota(&self, kind: QuotaKind, holder: Holder, limit: f64) -> RateQuota {
        RateQuota { limit, rate: self.rates.open(kind, holder, self.clock.now()) }
    }

    /// Writes what each user and client id has used of its quotas.
    pub fn write_metrics(&self, page: &mut Page) {
        let now = self.clock.now();
        let left_out = self.rates.write_metrics(now, page) + self.buckets.write_metrics(now, page);
        page.add(catalog::LEFT_OUT, &[&"quotas"], left_out);
    }

    /// The caller's `controller_mutation_rate`, if it has one. Nodes have none.
    pub fn mutations(&self, caller: &Caller) -> Option<MutationQuota> {
        if !caller.principal.is_user() {
            return None;
        }
        let quotas = self.clients.read().clone();
        let (user, client_id) = names_of(caller);
        let (entity, value) = quotas.applying_to(user, client_id).remove(&QuotaKind::Mutation)?;
        let holder = Holder::client(entity, user, client_id);
        let bucket = self.buckets.open(QuotaKind::Mutation, holder, self.clock.now());
        Some(MutationQuota::new(bucket, value.get()))
    }
}

fn names_of(caller: &Caller) -> (&str, &str) {
    (caller.principal.name(), caller.client_id.as_deref().unwrap_or_default())
}

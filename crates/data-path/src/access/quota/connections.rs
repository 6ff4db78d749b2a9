//! Limits the rate of new connections of the node, a listener, or an address (KIP-612).
//!
//! A controller listener has only the limit that is set with its own prefix, so that clients cannot
//! delay an election.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use millrace_config::{Config, Key, broker, key};
use millrace_metadata::{ClientQuotas, EntityKind, QuotaKind};

use super::Quotas;
use super::accounts::Holder;

const MAX_RATE: Key<key::Count> = broker::MAX_CONNECTION_CREATION_RATE;

/// `connection_creation_rate` by address; the key `None` has the default.
#[derive(Default)]
pub(super) struct AddressQuotas(BTreeMap<Option<IpAddr>, f64>);

impl AddressQuotas {
    pub fn of(quotas: &ClientQuotas) -> AddressQuotas {
        let limits = quotas.iter().filter_map(|(entity, values)| {
            let address = match entity.0.get(&EntityKind::Ip)? {
                Some(text) => Some(text.parse::<IpAddr>().ok()?.to_canonical()),
                None => None,
            };
            Some((address, values.get(&QuotaKind::Connection)?.get()))
        });
        AddressQuotas(limits.collect())
    }

    fn limit(&self, address: IpAddr) -> Option<f64> {
        self.0.get(&Some(address)).or_else(|| self.0.get(&None)).copied()
    }
}

impl Quotas {
    /// Counts a connection that `listener` has accepted. Above `max.connection.creation.rate`, waits
    /// for at most one sample; further connections stay in the socket's backlog meanwhile.
    pub async fn pace_accept(&self, listener: &str) {
        let config = self.config.borrow().clone();
        let charge = |holder, limit: &str| {
            let limit = limit.trim().parse::<i32>().ok().filter(|limit| *limit < i32::MAX)?;
            let quota = self.rate_quota(QuotaKind::Connection, holder, f64::from(limit));
            Some(quota.capped(quota.charge(1.0, self.clock.now())))
        };
        let of_listener = config.settings.of_listener(listener);
        let of_listener = of_listener.prefixed(MAX_RATE);
        let of_listener =
            of_listener.and_then(|limit| charge(Holder::Listener(listener.into()), limit));
        let of_node = config.settings.given(MAX_RATE).filter(|_| !is_for_nodes(&config, listener));
        let of_node = of_node.and_then(|limit| charge(Holder::Node, limit));
        if let Some(pause) = of_listener.max(of_node).filter(|pause| !pause.is_zero()) {
            self.hold(MAX_RATE.name, pause).await;
        }
    }

    /// Whether a new connection fits the `connection_creation_rate` of its address. If not, waits
    /// for at most one sample, which slows a client that reconnects at once.
    pub async fn admit(&self, listener: &str, address: IpAddr) -> bool {
        let address = address.to_canonical();
        let Some(limit) = self.addresses.read().limit(address) else { return true };
        if self.config.borrow().is_controller_listener(listener) {
            return true;
        }
        let quota = self.rate_quota(QuotaKind::Connection, Holder::Address(address), limit);
        let Err(throttle) = quota.try_charge(1.0, self.clock.now()) else { return true };
        self.hold(QuotaKind::Connection.name(), quota.capped(throttle)).await;
        false
    }

    async fn hold(&self, quota: &str, pause: Duration) {
        self.metrics.client_throttled(quota, pause);
        tokio::time::sleep(pause).await;
    }
}

/// Whether `listener` is a controller listener, or the inter-broker listener beside one for clients.
pub fn is_for_nodes(config: &Config, listener: &str) -> bool {
    let of_broker = config.listeners.iter().filter(|own| !config.is_controller_listener(&own.name));
    config.is_controller_listener(listener)
        || listener == config.inter_broker_listener && of_broker.count() > 1
}

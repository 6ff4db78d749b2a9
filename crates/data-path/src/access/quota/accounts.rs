//! The usage of each holder of a quota. An account outlives connections and changes of its quota.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use millrace_host::{Mutex, log_limited};
use millrace_metadata::{EntityKind, QuotaEntity, QuotaKind};
use millrace_model::limits::{
    MAX_QUOTA_ACCOUNTS, MAX_QUOTA_ACCOUNTS_SHOWN, MAX_QUOTA_CLIENT_ID_BYTES,
};
use tokio::time::Instant;

use super::rate::{Usage, Window};
use crate::telemetry::metrics::{Labels, Page, catalog};

/// The clients that share one quota.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Holder {
    /// The clients of an entity that has no default part. The metadata limits their number.
    Named(QuotaEntity),
    /// Clients under a default quota. `None` stands for all users, or all client ids.
    Unnamed {
        user: Option<String>,
        client_id: Option<String>,
    },
    Address(IpAddr),
    Listener(String),
    Node,
    /// Unnamed clients and addresses that came while there were too many accounts.
    Overflow,
}

impl Holder {
    /// The holder that a client belongs to under the quota of `entity`.
    pub fn client(entity: &QuotaEntity, user: &str, client_id: &str) -> Holder {
        if entity.0.values().all(Option::is_some) {
            return Holder::Named(entity.clone());
        }
        let client_id = &client_id[..client_id.floor_char_boundary(MAX_QUOTA_CLIENT_ID_BYTES)];
        Holder::Unnamed {
            user: entity.has(EntityKind::User).then(|| user.to_owned()),
            client_id: entity.has(EntityKind::ClientId).then(|| client_id.to_owned()),
        }
    }

    /// The holder's user and client id, each empty if it stands for all. `None` for holders of
    /// connections.
    fn names(&self) -> Option<[String; 2]> {
        let names = match self {
            Holder::Named(entity) => {
                [EntityKind::User, EntityKind::ClientId].map(|part| entity.0.get(&part)?.clone())
            }
            Holder::Unnamed { user, client_id } => [user.clone(), client_id.clone()],
            Holder::Overflow => [None, None],
            Holder::Address(_) | Holder::Listener(_) | Holder::Node => return None,
        };
        Some(names.map(Option::unwrap_or_default))
    }
}

pub(super) struct Accounts<T> {
    window: Window,
    table: Mutex<Table<T>>,
}

struct Table<T> {
    accounts: BTreeMap<(QuotaKind, Holder), Arc<Mutex<T>>>,
    swept_at: Instant,
}

impl<T: Usage> Accounts<T> {
    pub fn new(window: Window, now: Instant) -> Accounts<T> {
        Accounts { window, table: Mutex::new(Table { accounts: BTreeMap::new(), swept_at: now }) }
    }

    /// Writes the accounts of clients. Returns how many were left out.
    pub fn write_metrics(&self, now: Instant, page: &mut Page) -> usize {
        let table = self.table.lock();
        let mut accounts = table.accounts.iter().filter(|(key, _)| key.0 != QuotaKind::Connection);
        // A named quota and a default one may have accounts of the same names.
        let mut shown = BTreeMap::<_, (f64, Duration)>::new();
        for ((kind, holder), usage) in accounts.by_ref().take(MAX_QUOTA_ACCOUNTS_SHOWN) {
            let Some(names) = holder.names() else { continue };
            let (used, throttled) = usage.lock().measure(now);
            let sums = shown.entry((*kind, names)).or_default();
            *sums = (sums.0 + used, sums.1 + throttled);
        }
        let left_out = accounts.count();
        drop(table);
        for ((kind, [user, client_id]), (used, throttled)) in shown {
            let labels: Labels<'_, _> = &[&kind.name(), &user, &client_id];
            page.add(catalog::QUOTA_USAGE, labels, used);
            if kind != QuotaKind::Mutation {
                page.add(catalog::QUOTA_THROTTLED_SECONDS, labels, throttled.as_secs_f64());
            }
        }
        left_out
    }

    /// Finds or creates an account. Once in a window, drops idle accounts that no connection has.
    pub fn open(&self, kind: QuotaKind, holder: Holder, now: Instant) -> Arc<Mutex<T>> {
        let Table { accounts, swept_at } = &mut *self.table.lock();
        if now - *swept_at >= self.window.span() {
            accounts.retain(|_, usage| Arc::strong_count(usage) > 1 || !usage.lock().is_idle(now));
            *swept_at = now;
        }
        let is_unbounded = matches!(holder, Holder::Unnamed { .. } | Holder::Address(_));
        let mut key = (kind, holder);
        if is_unbounded && accounts.len() >= MAX_QUOTA_ACCOUNTS && !accounts.contains_key(&key) {
            log_limited!(
                warn,
                kind.name(),
                quota = kind.name(),
                limit = MAX_QUOTA_ACCOUNTS,
                "too many clients have a quota, so new ones share one; use fewer client ids"
            );
            key = (kind, Holder::Overflow);
        }
        accounts
            .entry(key)
            .or_insert_with(|| Arc::new(Mutex::new(T::new(self.window, now))))
            .clone()
    }
}

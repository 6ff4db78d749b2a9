//! The usage of each holder of a quota. An account outlives connections and changes of its quota.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use millrace_host::{Mutex, log_limited};
use millrace_metadata::{EntityKind, QuotaEntity, QuotaKind};
use millrace_model::limits::{MAX_QUOTA_ACCOUNTS, MAX_QUOTA_CLIENT_ID_BYTES};
use tokio::time::Instant;

use super::rate::{Usage, Window};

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

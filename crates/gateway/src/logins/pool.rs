//! The sessions of accepted credentials, bounded in number.

use std::collections::BTreeMap;
use std::sync::Arc;

use millrace_client::Sasl;
use millrace_host::Mutex;
use millrace_model::Principal;
use tokio::time::Instant;

use super::{Credential, LoginError};
use crate::limits::{MAX_SESSIONS_PER_PRINCIPAL, SESSION_IDLE};

/// An accepted credential with its session `S`.
pub struct PooledLogin<S> {
    pub session: Arc<S>,
    /// The credential in the form that the brokers have accepted.
    pub login: Option<Arc<Sasl>>,
    /// When the last successful login ended.
    pub accepted_at: Mutex<Instant>,
    /// The last failure of a later login, and its time. It is locked during such a login.
    pub failure: tokio::sync::Mutex<Option<(LoginError, Instant)>>,
    principal: Principal,
    credential: Credential,
    used_at: Mutex<Instant>,
}

/// The entries by principal.
pub struct Pool<S> {
    entries: BTreeMap<String, Vec<Arc<PooledLogin<S>>>>,
    limit: usize,
}

impl<S> PooledLogin<S> {
    /// The entry of a login that has succeeded at `now`.
    pub fn new(
        principal: Principal,
        credential: Credential,
        login: Option<Arc<Sasl>>,
        session: S,
        now: Instant,
    ) -> PooledLogin<S> {
        PooledLogin {
            session: Arc::new(session),
            login,
            accepted_at: Mutex::new(now),
            failure: tokio::sync::Mutex::new(None),
            principal,
            credential,
            used_at: Mutex::new(now),
        }
    }

    fn is_held(&self) -> bool {
        Arc::strong_count(&self.session) > 1
    }
}

impl<S> Pool<S> {
    /// An empty pool for at most `limit` entries.
    pub fn new(limit: usize) -> Pool<S> {
        Pool { entries: BTreeMap::new(), limit }
    }

    /// The entry of exactly this credential, which counts as used. Secrets are compared in constant
    /// time.
    pub fn find(
        &self,
        principal: &Principal,
        credential: &Credential,
        now: Instant,
    ) -> Option<Arc<PooledLogin<S>>> {
        let own = self.entries.get(principal.as_str())?;
        let entry = own.iter().find(|entry| entry.credential == *credential)?;
        *entry.used_at.lock() = now;
        Some(entry.clone())
    }

    /// The session of the entry, or that of an earlier one with the same credential. `None` if there
    /// is no room, because all sessions are held.
    pub fn insert(&mut self, entry: PooledLogin<S>) -> Option<Arc<S>> {
        let now = *entry.used_at.lock();
        if let Some(earlier) = self.find(&entry.principal, &entry.credential, now) {
            return Some(earlier.session.clone());
        }
        let own = self.entries.get(entry.principal.as_str()).map_or(&[][..], Vec::as_slice);
        if own.len() >= MAX_SESSIONS_PER_PRINCIPAL.min(self.limit / 2) {
            self.remove(&longest_unused(own.iter())?);
        } else if self.entries.values().flatten().count() >= self.limit {
            self.remove(&longest_unused(self.entries.values().flatten())?);
        }
        let session = entry.session.clone();
        self.entries.entry(entry.principal.as_str().to_owned()).or_default().push(Arc::new(entry));
        Some(session)
    }

    /// Drops an entry.
    pub fn remove(&mut self, entry: &Arc<PooledLogin<S>>) {
        self.retain(&|other| !Arc::ptr_eq(other, entry));
    }

    /// Drops idle entries. Returns whether any remain.
    pub fn expire(&mut self, now: Instant) -> bool {
        self.retain(&|entry| entry.is_held() || now - *entry.used_at.lock() < SESSION_IDLE);
        !self.entries.is_empty()
    }

    fn retain(&mut self, keeps: &dyn Fn(&Arc<PooledLogin<S>>) -> bool) {
        self.entries.retain(|_, own| {
            own.retain(keeps);
            !own.is_empty()
        });
    }
}

fn longest_unused<'a, S: 'a>(
    entries: impl Iterator<Item = &'a Arc<PooledLogin<S>>>,
) -> Option<Arc<PooledLogin<S>>> {
    entries.filter(|entry| !entry.is_held()).min_by_key(|entry| *entry.used_at.lock()).cloned()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::limits::MAX_SESSIONS;

    fn password(user: &str, password: &str) -> Credential {
        Credential::Password { user: user.to_owned(), password: password.into() }
    }

    fn add(pool: &mut Pool<()>, user: &str, secret: &str, now: Instant) -> Option<Arc<()>> {
        pool.insert(PooledLogin::new(Principal::user(user), password(user, secret), None, (), now))
    }

    fn has(pool: &Pool<()>, user: &str, secret: &str, now: Instant) -> bool {
        pool.find(&Principal::user(user), &password(user, secret), now).is_some()
    }

    #[test]
    fn only_the_accepted_password_finds_a_session() {
        let mut pool = Pool::new(MAX_SESSIONS);
        let now = Instant::now();
        add(&mut pool, "ann", "right", now);
        assert!(has(&pool, "ann", "right", now));
        assert!(!has(&pool, "ann", "wrong", now) && !has(&pool, "bob", "right", now));
    }

    #[test]
    fn a_held_session_neither_expires_nor_gives_way() {
        let mut pool = Pool::new(MAX_SESSIONS);
        let now = Instant::now();
        let mut held =
            Vec::from_iter((0..MAX_SESSIONS).map(|n| add(&mut pool, &n.to_string(), "p", now)));
        assert!(add(&mut pool, "late", "p", now).is_none());
        held.truncate(1);
        assert!(add(&mut pool, "late", "p", now).is_some());
        assert!(pool.expire(now + SESSION_IDLE));
        assert_eq!(Vec::from_iter(pool.entries.keys()), ["User:0"]);
    }

    #[test]
    fn the_tokens_of_one_principal_displace_only_each_other() {
        let mut pool = Pool::new(MAX_SESSIONS);
        let now = Instant::now();
        add(&mut pool, "ann", "p", now);
        assert!(
            (0..2 * MAX_SESSIONS).all(|n| add(&mut pool, "bob", &n.to_string(), now).is_some())
        );
        assert!(has(&pool, "ann", "p", now));
        assert_eq!(pool.entries["User:bob"].len(), MAX_SESSIONS_PER_PRINCIPAL);
    }
}

//! The people who have logged in. A session keeps the credential in memory, since each new
//! connection to a broker needs it.

use std::sync::Arc;

use millrace_client::{ClusterClient, Sasl};
use millrace_host::Mutex;
use millrace_model::{Principal, Secret};
use tokio::time::Instant;

use crate::error::{Kind, Result};
use crate::limits::{
    MAX_CLIENT_AGE, MAX_SESSION_AGE, MAX_SESSIONS, MAX_SESSIONS_PER_USER, SESSION_IDLE,
};

/// One login, or all visitors of an open listener.
pub struct Session {
    /// The name that the brokers know the person by.
    pub principal: Principal,
    /// The person's credential; `None` at an open listener.
    pub login: Option<Arc<Sasl>>,
    /// The session's client, with the time at which it was made.
    client: Mutex<Option<(ClusterClient, Instant)>>,
}

/// The sessions that have a cookie, the oldest first.
#[derive(Default)]
pub struct Sessions(Vec<Entry>);

struct Entry {
    cookie: Secret,
    session: Arc<Session>,
    began_at: Instant,
    used_at: Instant,
}

impl Session {
    /// A session without connections.
    pub fn new(principal: Principal, login: Option<Sasl>) -> Arc<Session> {
        Arc::new(Session { principal, login: login.map(Arc::new), client: Mutex::default() })
    }

    /// The session's client. A client that is too old is dropped.
    pub fn client(&self, now: Instant) -> Option<ClusterClient> {
        let mut client = self.client.lock();
        client.take_if(|(_, made_at)| now - *made_at >= MAX_CLIENT_AGE);
        client.as_ref().map(|(client, _)| client.clone())
    }

    /// Keeps a new client for later requests.
    pub fn keep_client(&self, client: ClusterClient, now: Instant) {
        *self.client.lock() = Some((client, now));
    }

    /// Makes the next request connect and log in again.
    pub fn drop_client(&self) {
        *self.client.lock() = None;
    }
}

impl Sessions {
    /// Adds a session. It never ends a session of another user.
    pub fn insert(&mut self, cookie: Secret, session: Arc<Session>, now: Instant) -> Result<()> {
        self.expire(now);
        let is_own = |entry: &Entry| entry.session.principal == session.principal;
        if self.0.iter().filter(|entry| is_own(entry)).count() >= MAX_SESSIONS_PER_USER
            && let Some(oldest) = self.0.iter().position(is_own)
        {
            self.0.remove(oldest);
        }
        if self.0.len() >= MAX_SESSIONS {
            return Err(Kind::Busy.because("The console has too many sessions; try again later."));
        }
        self.0.push(Entry { cookie, session, began_at: now, used_at: now });
        Ok(())
    }

    /// The session of a cookie, which counts as used.
    pub fn find(&mut self, cookie: &Secret, now: Instant) -> Option<Arc<Session>> {
        self.expire(now);
        let entry = self.0.iter_mut().find(|entry| entry.cookie == *cookie)?;
        entry.used_at = now;
        Some(entry.session.clone())
    }

    /// Ends a session.
    pub fn remove(&mut self, session: &Arc<Session>) {
        self.0.retain(|entry| !Arc::ptr_eq(&entry.session, session));
    }

    /// Makes the sessions of a user log in at the brokers again.
    pub fn drop_clients(&self, user: &Principal) {
        let own = self.0.iter().filter(|entry| entry.session.principal == *user);
        own.for_each(|entry| entry.session.drop_client());
    }

    /// Drops old sessions and old clients. Returns whether sessions remain.
    pub fn expire(&mut self, now: Instant) -> bool {
        self.0.retain(|entry| {
            entry.session.client(now);
            now - entry.used_at < SESSION_IDLE && now - entry.began_at < MAX_SESSION_AGE
        });
        !self.0.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn add(sessions: &mut Sessions, cookie: &str, user: &str, now: Instant) -> bool {
        sessions.insert(cookie.into(), Session::new(Principal::user(user), None), now).is_ok()
    }

    #[test]
    fn a_session_ends_when_idle_or_old() {
        let mut sessions = Sessions::default();
        let began = Instant::now();
        assert!(
            add(&mut sessions, "idle", "ann", began) && add(&mut sessions, "busy", "ann", began)
        );
        let mut now = began;
        while sessions.find(&"busy".into(), now).is_some() {
            assert_eq!(sessions.0.len(), if now - began < SESSION_IDLE { 2 } else { 1 });
            now += SESSION_IDLE / 2;
        }
        assert_eq!(now - began, MAX_SESSION_AGE);
    }

    #[test]
    fn logins_end_no_session_of_another_user() {
        let mut sessions = Sessions::default();
        let now = Instant::now();
        assert!(add(&mut sessions, "first", "ann", now));
        assert!((0..1000).all(|n| add(&mut sessions, &n.to_string(), "bob", now)));
        assert_eq!(sessions.0.len(), 1 + MAX_SESSIONS_PER_USER);
        assert!(!(0..1000).all(|n| add(&mut sessions, "other", &n.to_string(), now)));
        assert_eq!(sessions.0.len(), MAX_SESSIONS);
        assert!(sessions.find(&"first".into(), now).is_some());
    }
}

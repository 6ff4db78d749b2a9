//! Writes callers' addresses to the audit log (GATE-19).
//!
//! Callers with one credential share their connections to the brokers, so only the gateway knows
//! their addresses. It takes an address from the socket, and tells it to no other process.

use std::collections::BTreeSet;
use std::fmt::Display;
use std::net::IpAddr;

use millrace_model::Principal;
use tokio::time::Instant;

use super::{Caller, Credential, LoginError, Logins};
use crate::brokers::AuditVerdict;
use crate::limits::{AUDITED_LOGIN_INTERVAL, MAX_AUDITED_LOGINS};

/// The logins that have a line in the present interval. Each HTTP request is a login.
#[derive(Default)]
pub struct AuditedLogins {
    ends_at: Option<Instant>,
    seen: BTreeSet<(Principal, IpAddr)>,
}

impl Logins {
    /// Writes that the cluster has refused `request` of a caller for lack of a right.
    pub fn audit_denial(&self, caller: &Caller, request: &dyn Display) {
        let fields: [(_, &dyn Display); 2] =
            [("principal", &caller.principal), ("request", request)];
        self.audit(AuditVerdict::Denied, caller.peer, &fields);
    }

    pub(super) fn audit_login(&self, caller: &Caller, now: Instant) {
        if self.audited.lock().is_new(caller, now) {
            self.audit(AuditVerdict::LoggedIn, caller.peer, &[("principal", &caller.principal)]);
        }
    }

    /// A request without a credential is no failure: it is how a browser learns that it needs one.
    pub(super) fn audit_failure(&self, credential: &Credential, peer: IpAddr, error: &LoginError) {
        if matches!(error, LoginError::Missing | LoginError::Busy | LoginError::Unavailable(_)) {
            return;
        }
        let user =
            if let Credential::Password { user, .. } = credential { user.as_str() } else { "" };
        self.audit(AuditVerdict::LoginFailed, peer, &[("user", &user), ("reason", error)]);
    }

    fn audit(&self, verdict: AuditVerdict, peer: IpAddr, more: &[(&'static str, &dyn Display)]) {
        let common: [(_, &dyn Display); 2] = [("gateway", &self.client_id), ("address", &peer)];
        self.brokers.audit(verdict, &[&common[..], more].concat());
    }
}

impl AuditedLogins {
    fn is_new(&mut self, caller: &Caller, now: Instant) -> bool {
        if self.ends_at.is_none_or(|end| now >= end) {
            self.ends_at = Some(now + AUDITED_LOGIN_INTERVAL);
            self.seen.clear();
        }
        let login = (caller.principal.clone(), caller.peer);
        if self.seen.len() < MAX_AUDITED_LOGINS {
            self.seen.insert(login)
        } else {
            !self.seen.contains(&login)
        }
    }
}

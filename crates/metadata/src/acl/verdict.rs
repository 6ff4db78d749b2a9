//! Whether the rules allow an operation, as Kafka's `StandardAuthorizer` decides it.
//!
//! Super users are not in the metadata, so the caller checks them first.

use core::net::IpAddr;
use std::sync::Arc;

use millrace_model::{Operation, PatternKind, Permission, Principal, ResourceKind};

use super::{Acl, Acls, AddressRange, PrincipalRules, WILDCARD, WILDCARD_PRINCIPAL};

/// Kafka first asks for a resource of this name if the question is about any resource of a kind.
const PROBE_NAME: &str = "hardcode";

/// The answer of the rules, with its reason.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// This rule allows the operation, and no rule denies it.
    Allowed(Arc<Acl>),
    /// This rule denies the operation.
    Denied(Arc<Acl>),
    /// The resource has rules, but none for this principal, address and operation.
    NoMatch,
    /// The resource has no rules, so `allow.everyone.if.no.acl.found` decides.
    NoAcl,
}

impl Verdict {
    /// Whether the operation may run, given the value of `allow.everyone.if.no.acl.found`.
    pub fn allows(&self, allow_if_no_acl: bool) -> bool {
        match self {
            Verdict::Allowed(_) => true,
            Verdict::Denied(_) | Verdict::NoMatch => false,
            Verdict::NoAcl => allow_if_no_acl,
        }
    }

    /// The rule that decided, if one did.
    pub fn rule(&self) -> Option<&Arc<Acl>> {
        match self {
            Verdict::Allowed(acl) | Verdict::Denied(acl) => Some(acl),
            Verdict::NoMatch | Verdict::NoAcl => None,
        }
    }
}

/// The rules that concern one principal at one address.
#[derive(Clone, Debug)]
pub struct Rights {
    acls: Arc<Acls>,
    /// The rules of the principal, and those of `User:*`.
    selected: [Option<Arc<PrincipalRules>>; 2],
    address: IpAddr,
}

impl Rights {
    /// Selects the rules of `principal`.
    pub fn new(acls: &Arc<Acls>, principal: &Principal, address: IpAddr) -> Rights {
        let principals = [principal.as_str(), WILDCARD_PRINCIPAL];
        let selected = principals.map(|principal| acls.by_principal.get(principal).cloned());
        Rights { acls: acls.clone(), selected, address }
    }

    /// Whether these rights were selected from `acls`, so that their verdicts still hold.
    pub fn is_current(&self, acls: &Arc<Acls>) -> bool {
        Arc::ptr_eq(&self.acls, acls)
    }

    /// Decides an operation on one resource. If several rules allow it, the verdict names the
    /// principal's own rule before one for `User:*`, and the narrower pattern first.
    pub fn verdict(&self, operation: Operation, kind: ResourceKind, name: &str) -> Verdict {
        let mut allowing = None;
        for acl in self.covering(kind, name) {
            if denies(acl, operation) {
                return Verdict::Denied(acl.clone());
            }
            if acl.permission == Permission::Allow && acl.operation.implies(operation) {
                allowing.get_or_insert(acl);
            }
        }
        match allowing {
            Some(acl) => Verdict::Allowed(acl.clone()),
            None if self.acls.counts.covering(kind, name).next().is_some() => Verdict::NoMatch,
            None => Verdict::NoAcl,
        }
    }

    /// Decides whether the operation is allowed on at least one resource of a kind (KIP-679, Kafka
    /// method `Authorizer.authorizeByResourceType`).
    pub fn verdict_by_kind(
        &self,
        operation: Operation,
        kind: ResourceKind,
        allow_if_no_acl: bool,
    ) -> Verdict {
        let probe = self.verdict(operation, kind, PROBE_NAME);
        if probe.allows(allow_if_no_acl) {
            return probe;
        }
        let rules = self.selected.iter().flatten().flat_map(|rules| rules.of_kind(kind)).flatten();
        let allowing = rules.filter(|acl| {
            acl.permission == Permission::Allow && names(acl, operation) && acl.is_at(self.address)
        });
        let mut verdict = Verdict::NoMatch;
        for allow in allowing {
            let mut others = self.covering(kind, &allow.name);
            match others.find(|deny| denies(deny, operation) && is_as_wide(deny, allow)) {
                Some(deny) => verdict = Verdict::Denied(deny.clone()),
                None => return Verdict::Allowed(allow.clone()),
            }
        }
        verdict
    }

    /// The rules of this principal and address that cover a resource.
    fn covering(&self, kind: ResourceKind, name: &str) -> impl Iterator<Item = &Arc<Acl>> {
        let lists =
            self.selected.iter().flatten().flat_map(move |rules| rules.covering(kind, name));
        lists.flatten().filter(|acl| acl.is_at(self.address))
    }
}

impl Acl {
    /// Whether the rule holds for a client at this address. Compares addresses and not texts, so
    /// that `::1` means the same as Java's `0:0:0:0:0:0:0:1`.
    pub fn is_at(&self, address: IpAddr) -> bool {
        let host: &str = &self.host;
        let address = address.to_canonical();
        host == WILDCARD
            || host.parse().is_ok_and(|ip: IpAddr| ip.to_canonical() == address)
            || AddressRange::parse(host).is_ok_and(|range| range.contains(address))
    }
}

/// Whether the rule is about `operation` itself; implied operations do not count.
fn names(acl: &Acl, operation: Operation) -> bool {
    acl.operation == operation || acl.operation == Operation::All
}

fn denies(acl: &Acl, operation: Operation) -> bool {
    acl.permission == Permission::Deny && names(acl, operation)
}

/// Whether `deny`, which covers the name in `allow`, covers all resources of `allow`.
fn is_as_wide(deny: &Acl, allow: &Acl) -> bool {
    let is_wildcard = |acl: &Acl| acl.pattern == PatternKind::Literal && acl.name == WILDCARD;
    match deny.pattern {
        PatternKind::Prefixed => !is_wildcard(allow),
        PatternKind::Literal => is_wildcard(deny) || allow.pattern == PatternKind::Literal,
    }
}

//! Access control lists (KIP-11, KIP-290, KIP-801): the rules of a cluster, and their index.
//!
//! Rules are indexed by principal, then by resource, so a verdict does not get slower with the
//! rules of other principals. `verdict` decides; `filter` selects rules to list or delete.

mod address_range;
mod filter;
mod patterns;
mod verdict;

use std::fmt;
use std::sync::Arc;

use imbl::OrdMap;
use millrace_model::{Operation, PatternKind, Permission, ResourceKind};

pub(crate) use address_range::AddressRange;
pub use filter::{AclFilter, PatternFilter};
use patterns::Patterns;
pub use verdict::{Rights, Verdict};

/// As a literal name, every resource of a kind. As a host, every address.
const WILDCARD: &str = "*";

/// Every principal, of any type.
const WILDCARD_PRINCIPAL: &str = "User:*";

/// One rule (Kafka class `StandardAcl`). Rules sort by resource first.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Acl {
    /// The kind of the resources.
    pub kind: ResourceKind,
    /// Whether `name` is a whole name or a prefix.
    pub pattern: PatternKind,
    /// The name or prefix of the resources.
    pub name: String,
    /// The principal that the rule is for, or `User:*`.
    pub principal: String,
    /// The client's IP address, a range such as `10.0.0.0/8`, or `*`.
    pub host: String,
    /// The operation that is allowed or denied.
    pub operation: Operation,
    /// Whether the operation is allowed or denied.
    pub permission: Permission,
}

impl Acl {
    /// Whether the host is written as a range of addresses (KIP-1276).
    pub fn has_address_range(&self) -> bool {
        self.host.contains('/')
    }
}

/// A set of rules. A copy shares their memory.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Acls {
    by_principal: OrdMap<Arc<str>, Arc<PrincipalRules>>,
    /// How many rules each pattern has, of all principals.
    counts: Patterns<usize>,
    len: usize,
}

/// The rules of one principal. Each list is sorted.
type PrincipalRules = Patterns<Vec<Arc<Acl>>>;

impl Acls {
    /// How many rules there are.
    pub fn len(&self) -> usize {
        self.len
    }

    /// Whether there is no rule.
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// All rules, by principal.
    pub fn iter(&self) -> impl Iterator<Item = &Arc<Acl>> {
        self.by_principal.values().flat_map(|rules| rules.values().flatten())
    }

    /// Whether the set has exactly this rule.
    pub fn contains(&self, acl: &Acl) -> bool {
        let rules = self.by_principal.get(acl.principal.as_str());
        let rules = rules.and_then(|rules| rules.get(acl.kind, acl.pattern, &acl.name));
        rules.is_some_and(|rules| rules.binary_search_by(|known| (**known).cmp(acl)).is_ok())
    }

    /// Adds a rule. Returns whether it is new.
    pub(crate) fn insert(&mut self, acl: &Arc<Acl>) -> bool {
        if self.contains(acl) {
            return false;
        }
        self.edit(acl, |rules| {
            rules.insert(rules.partition_point(|known| known < acl), acl.clone());
        });
        self.counts.edit(acl, |count| *count += 1);
        self.len += 1;
        true
    }

    /// Removes a rule. Returns whether the set had it.
    pub(crate) fn remove(&mut self, acl: &Acl) -> bool {
        if !self.contains(acl) {
            return false;
        }
        self.edit(acl, |rules| drop(rules.remove(rules.partition_point(|known| **known < *acl))));
        self.counts.edit(acl, |count| *count -= 1);
        self.len -= 1;
        true
    }

    /// Changes the rules that have the principal and the pattern of `acl`.
    fn edit(&mut self, acl: &Acl, change: impl FnOnce(&mut Vec<Arc<Acl>>)) {
        let principal = acl.principal.as_str();
        let rules = Arc::make_mut(self.by_principal.entry(principal.into()).or_default());
        rules.edit(acl, change);
        if rules.is_empty() {
            self.by_principal.remove(principal);
        }
    }
}

impl FromIterator<Acl> for Acls {
    fn from_iter<I: IntoIterator<Item = Acl>>(rules: I) -> Acls {
        let mut acls = Acls::default();
        for acl in rules {
            acls.insert(&Arc::new(acl));
        }
        acls
    }
}

/// For instance `Allow User:alice from * to Read Topic:PREFIXED:orders-`.
impl fmt::Display for Acl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Acl { kind, pattern, name, principal, host, operation, permission } = self;
        let pattern = pattern.constant();
        write!(f, "{permission} {principal} from {host} to {operation} {kind}:{pattern}:{name}")
    }
}

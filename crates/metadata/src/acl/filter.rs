//! Selects the rules that DescribeAcls lists and DeleteAcls deletes.

use std::sync::Arc;

use millrace_model::{Operation, PatternKind, Permission, ResourceKind};

use super::{Acl, Acls, WILDCARD};

/// Conditions on the fields of an [`Acl`] (Kafka class `AclBindingFilter`). `None` matches any
/// value. `*`, `User:*` and `All` match only themselves.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AclFilter {
    /// The kind of resource.
    pub kind: Option<ResourceKind>,
    /// How `name` is compared.
    pub pattern: PatternFilter,
    /// The name of a pattern or resource.
    pub name: Option<String>,
    /// The rule's principal.
    pub principal: Option<String>,
    /// The rule's host.
    pub host: Option<String>,
    /// The rule's operation.
    pub operation: Option<Operation>,
    /// The rule's effect.
    pub permission: Option<Permission>,
}

/// Which patterns a filter selects (KIP-290).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum PatternFilter {
    /// Literal and prefixed patterns with exactly the filter's name.
    #[default]
    Any,
    /// All patterns that cover the resource with the filter's name.
    Match,
    /// Patterns of one kind with exactly the filter's name.
    Only(PatternKind),
}

impl Acls {
    /// The rules that `filter` selects, sorted. Without a principal, this visits every rule.
    pub fn select(&self, filter: &AclFilter) -> Vec<Arc<Acl>> {
        let principals = match &filter.principal {
            Some(principal) => Vec::from_iter(self.by_principal.get(principal.as_str())),
            None => self.by_principal.values().collect(),
        };
        let rules = principals.into_iter().flat_map(|rules| rules.values().flatten());
        let mut selected: Vec<_> = rules.filter(|acl| filter.matches(acl)).cloned().collect();
        selected.sort_unstable();
        selected
    }
}

impl AclFilter {
    /// Compares all fields but the principal.
    fn matches(&self, acl: &Acl) -> bool {
        self.kind.is_none_or(|kind| kind == acl.kind)
            && self.operation.is_none_or(|operation| operation == acl.operation)
            && self.permission.is_none_or(|permission| permission == acl.permission)
            && self.host.as_ref().is_none_or(|host| *host == acl.host)
            && self.matches_pattern(acl)
    }

    fn matches_pattern(&self, acl: &Acl) -> bool {
        match (self.pattern, &self.name) {
            (PatternFilter::Only(pattern), _) if pattern != acl.pattern => false,
            (_, None) => true,
            (PatternFilter::Match, Some(name)) => match acl.pattern {
                PatternKind::Literal => acl.name == *name || acl.name == WILDCARD,
                PatternKind::Prefixed => name.starts_with(&acl.name),
            },
            (_, Some(name)) => acl.name == *name,
        }
    }
}

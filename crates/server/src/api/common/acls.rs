//! What the three APIs of ACLs share: the check for an authorizer, and filters.

use millrace_metadata::{AclFilter, PatternFilter, Refusal};
use millrace_model::{ErrorCode, Operation, PatternKind, Permission, ResourceKind};
use millrace_protocol::messages::delete_acls_request::DeleteAclsFilter;

use crate::api::Context;

/// In a filter, the code that matches every value of a field.
pub(crate) const ANY: i8 = 1;

/// In a filter, the pattern type that matches all patterns that cover a resource.
pub(crate) const MATCH: i8 = 2;

/// Refuses with SECURITY_DISABLED if this node would not enforce ACLs.
pub(crate) fn check_enabled(context: &Context) -> Result<(), Refusal> {
    let why = match &context.node.authorizer {
        authorizer if authorizer.uses_acls() => return Ok(()),
        authorizer if authorizer.is_enabled() => "The configured Authorizer does not use ACLs.",
        _ => "No Authorizer is configured.",
    };
    Err(Refusal::new(ErrorCode::SecurityDisabled, why))
}

/// Reads a filter. Refuses an unknown code with INVALID_REQUEST.
pub(crate) fn parse_filter(filter: DeleteAclsFilter) -> Result<AclFilter, Refusal> {
    const PATTERN: &str = "Unknown patternFilter.";
    const ENTRY: &str = "Unknown entryFilter.";
    let pattern = match filter.pattern_type_filter {
        MATCH => PatternFilter::Match,
        code => condition(code, PatternKind::from_code, PATTERN)?
            .map_or(PatternFilter::Any, PatternFilter::Only),
    };
    Ok(AclFilter {
        kind: condition(filter.resource_type_filter, ResourceKind::from_code, PATTERN)?,
        pattern,
        name: filter.resource_name_filter,
        principal: filter.principal_filter,
        host: filter.host_filter,
        operation: condition(filter.operation, Operation::from_code, ENTRY)?,
        permission: condition(filter.permission_type, Permission::from_code, ENTRY)?,
    })
}

fn condition<T>(code: i8, from_code: fn(i8) -> Option<T>, why: &str) -> Result<Option<T>, Refusal> {
    match from_code(code) {
        None if code != ANY => Err(Refusal::new(ErrorCode::InvalidRequest, why)),
        value => Ok(value),
    }
}

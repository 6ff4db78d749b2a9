//! DeleteAcls (key 31), versions 1 to 3 (KIP-140); the active controller answers.
//!
//! - 1: patterns (KIP-290); 2: flexible; 3: user resources (KIP-373).
//!
//! The rules of all filters go together. A rule that matches two filters is listed under both. A
//! filter that would take the request above 10,000 rules is refused and deletes nothing.

use std::sync::Arc;

use millrace_metadata::decide::{check_change_count, delete_acls};
use millrace_metadata::{Acl, Acls, Refusal};
use millrace_model::limits::MAX_SECURITY_CHANGES;
use millrace_model::{ErrorCode, Operation};
use millrace_protocol::messages::delete_acls_request::{DeleteAclsFilter, DeleteAclsRequest};
use millrace_protocol::messages::delete_acls_response::{
    DeleteAclsFilterResult, DeleteAclsMatchingAcl, DeleteAclsResponse,
};

use super::{Context, code_and_message};
use crate::api::common::{acls, security_decisions};

/// The versions that are served.
pub const VERSIONS: (i16, i16) = (1, 3);

/// The rules of one filter.
type Selection = Result<Vec<Arc<Acl>>, Refusal>;

/// Deletes the ACLs that match the filters.
pub async fn handle(
    context: &Context,
    request: &DeleteAclsRequest,
) -> Result<DeleteAclsResponse, Refusal> {
    acls::check_enabled(context)?;
    check_change_count(request.filters.len())?;
    let filters = request.filters.clone();
    let selections =
        security_decisions::search(context, |image| select(image.acls(), filters)).await?;
    let mut selected: Vec<_> = selections.iter().flatten().flatten().cloned().collect();
    selected.sort_unstable();
    selected.dedup();
    let deleted = selected.clone();
    security_decisions::change(context, move |image| delete_acls(image, &selected)).await?;
    for acl in deleted {
        context.audit_cluster_change(Operation::Alter, format_args!("deleted ACL {acl}"));
    }
    let filter_results = selections.into_iter().map(respond).collect();
    Ok(DeleteAclsResponse { filter_results, ..Default::default() })
}

/// The response to a request that failed as a whole.
pub fn refuse(request: &DeleteAclsRequest, why: Refusal) -> DeleteAclsResponse {
    let filter_results = vec![respond(Err(why)); request.filters.len()];
    DeleteAclsResponse { filter_results, ..Default::default() }
}

fn select(all: &Acls, filters: Vec<DeleteAclsFilter>) -> Vec<Selection> {
    let mut room = MAX_SECURITY_CHANGES;
    let selections = filters.into_iter().map(|filter| {
        let selected = all.select(&acls::parse_filter(filter)?);
        room = room.checked_sub(selected.len()).ok_or_else(too_many)?;
        Ok(selected)
    });
    selections.collect()
}

fn too_many() -> Refusal {
    let why = format!(
        "Cannot remove more than {MAX_SECURITY_CHANGES} acls in a single delete operation."
    );
    Refusal::new(ErrorCode::InvalidRequest, why)
}

fn respond(selection: Selection) -> DeleteAclsFilterResult {
    let matching = selection.iter().flatten().map(|acl| DeleteAclsMatchingAcl {
        error_message: None,
        resource_type: acl.kind.code(),
        resource_name: acl.name.clone(),
        pattern_type: acl.pattern.code(),
        principal: acl.principal.clone(),
        host: acl.host.clone(),
        operation: acl.operation.code(),
        permission_type: acl.permission.code(),
        ..Default::default()
    });
    let matching = matching.collect();
    let (code, message) = code_and_message(selection.map(drop));
    DeleteAclsFilterResult::new(code, message, matching)
}

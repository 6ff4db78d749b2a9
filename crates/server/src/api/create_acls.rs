//! CreateAcls (key 30), versions 1 to 3 (KIP-140); the active controller answers.
//!
//! - 1: patterns (KIP-290); 2: flexible; 3: user resources (KIP-373).
//!
//! The valid rules of a request take effect together. A rule with an unknown code is refused with
//! INVALID_REQUEST; Kafka fails the whole request or closes the connection.

use millrace_metadata::decide::{check_change_count, create_acls};
use millrace_metadata::{Acl, Refusal};
use millrace_model::{ErrorCode, Operation, PatternKind, Permission, ResourceKind};
use millrace_protocol::messages::create_acls_request::{AclCreation, CreateAclsRequest};
use millrace_protocol::messages::create_acls_response::{AclCreationResult, CreateAclsResponse};

use super::{Context, code_and_message};
use crate::api::common::{acls, security_decisions};

/// The versions that are served.
pub const VERSIONS: (i16, i16) = (1, 3);

/// Creates ACLs.
pub async fn handle(
    context: &Context,
    request: &CreateAclsRequest,
) -> Result<CreateAclsResponse, Refusal> {
    acls::check_enabled(context)?;
    check_change_count(request.creations.len())?;
    let parsed: Vec<_> = request.creations.iter().map(parse).collect();
    let created = security_decisions::store_each(context, parsed, create_acls).await?;
    for acl in created.iter().flatten() {
        context.audit_cluster_change(Operation::Alter, format_args!("created ACL {acl}"));
    }
    let results = created.into_iter().map(|created| respond(created.map(drop)));
    Ok(CreateAclsResponse { results: results.collect(), ..Default::default() })
}

/// The response to a request that failed as a whole.
pub fn refuse(request: &CreateAclsRequest, why: Refusal) -> CreateAclsResponse {
    let results = vec![respond(Err(why)); request.creations.len()];
    CreateAclsResponse { results, ..Default::default() }
}

fn parse(creation: &AclCreation) -> Result<Acl, Refusal> {
    Ok(Acl {
        kind: field("resourceType", creation.resource_type, ResourceKind::from_code)?,
        pattern: field("patternType", creation.resource_pattern_type, PatternKind::from_code)?,
        name: creation.resource_name.clone(),
        principal: creation.principal.clone(),
        host: creation.host.clone(),
        operation: field("operation", creation.operation, Operation::from_code)?,
        permission: field("permissionType", creation.permission_type, Permission::from_code)?,
    })
}

fn field<T>(name: &str, code: i8, from_code: fn(i8) -> Option<T>) -> Result<T, Refusal> {
    from_code(code).ok_or_else(|| {
        let value = match code {
            acls::ANY => "ANY",
            acls::MATCH => "MATCH",
            _ => "UNKNOWN",
        };
        Refusal::new(ErrorCode::InvalidRequest, format!("Invalid {name} {value}"))
    })
}

fn respond(result: Result<(), Refusal>) -> AclCreationResult {
    let (code, message) = code_and_message(result);
    AclCreationResult::new(code, message)
}

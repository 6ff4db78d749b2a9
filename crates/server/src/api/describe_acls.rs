//! DescribeAcls (key 29), versions 1 to 3 (KIP-140).
//!
//! - 1: patterns (KIP-290); 2: flexible; 3: user resources (KIP-373).
//!
//! Each node answers from its own image. Without an authorizer the answer is SECURITY_DISABLED.

use std::sync::Arc;

use millrace_metadata::{Acl, Refusal};
use millrace_protocol::messages::delete_acls_request::DeleteAclsFilter;
use millrace_protocol::messages::describe_acls_request::DescribeAclsRequest;
use millrace_protocol::messages::describe_acls_response::{
    AclDescription, DescribeAclsResource, DescribeAclsResponse,
};

use super::Context;
use crate::api::common::acls;

/// The versions that are served.
pub const VERSIONS: (i16, i16) = (1, 3);

/// Lists the ACLs that match the request's filter, by resource pattern.
pub async fn handle(context: &Context, request: DescribeAclsRequest) -> DescribeAclsResponse {
    let filter = DeleteAclsFilter {
        resource_type_filter: request.resource_type_filter,
        resource_name_filter: request.resource_name_filter.clone(),
        pattern_type_filter: request.pattern_type_filter,
        principal_filter: request.principal_filter.clone(),
        host_filter: request.host_filter.clone(),
        operation: request.operation,
        permission_type: request.permission_type,
        ..Default::default()
    };
    let filter = match acls::check_enabled(context).and_then(|()| acls::parse_filter(filter)) {
        Ok(filter) => filter,
        Err(why) => return refuse(&request, why),
    };
    let image = context.node.image();
    let resources = context.node.host.tasks.blocking(move || {
        let selected = image.acls().select(&filter);
        let by_pattern =
            selected.chunk_by(|a, b| (a.kind, a.pattern, &a.name) == (b.kind, b.pattern, &b.name));
        by_pattern.map(resource).collect()
    });
    DescribeAclsResponse { resources: resources.await, ..Default::default() }
}

/// The response to a request that failed as a whole.
pub fn refuse(_request: &DescribeAclsRequest, why: Refusal) -> DescribeAclsResponse {
    DescribeAclsResponse {
        error_code: why.code.code(),
        error_message: why.message,
        ..Default::default()
    }
}

/// Describes the rules of one pattern, of which there is at least one.
fn resource(acls: &[Arc<Acl>]) -> DescribeAclsResource {
    let described = acls.iter().map(|acl| AclDescription {
        principal: acl.principal.clone(),
        host: acl.host.clone(),
        operation: acl.operation.code(),
        permission_type: acl.permission.code(),
        ..Default::default()
    });
    DescribeAclsResource {
        resource_type: acls[0].kind.code(),
        resource_name: acls[0].name.clone(),
        pattern_type: acls[0].pattern.code(),
        acls: described.collect(),
        ..Default::default()
    }
}

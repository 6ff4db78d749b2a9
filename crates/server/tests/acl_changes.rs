//! ACLs are created, listed and deleted.

use millrace_model::{ErrorCode, Operation, Permission, ResourceKind};
use millrace_protocol::messages::create_acls_request::{AclCreation, CreateAclsRequest};
use millrace_protocol::messages::create_acls_response::CreateAclsResponse;
use millrace_protocol::messages::delete_acls_request::{DeleteAclsFilter, DeleteAclsRequest};
use millrace_protocol::messages::delete_acls_response::DeleteAclsResponse;
use millrace_protocol::messages::describe_acls_request::DescribeAclsRequest;
use millrace_protocol::messages::describe_acls_response::DescribeAclsResponse;

use crate::groups::code;
use crate::support::node::TestNode;
use crate::support::wire::Wire;

pub const AUTHORIZER: &str = "super.users=User:ANONYMOUS;User:admin\n\
    authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer\n";

const ANY: i8 = 1;
const MATCH: i8 = 2;

pub fn allow(user: &str, operation: Operation, kind: ResourceKind, name: &str) -> AclCreation {
    AclCreation {
        resource_type: kind.code(),
        resource_name: name.into(),
        principal: format!("User:{user}"),
        host: "*".into(),
        operation: operation.code(),
        permission_type: Permission::Allow.code(),
        ..Default::default()
    }
}

pub async fn create_acls(
    wire: &mut Wire,
    version: i16,
    creations: Vec<AclCreation>,
) -> Vec<ErrorCode> {
    let response: CreateAclsResponse =
        wire.ask(version, &CreateAclsRequest { creations, ..Default::default() }).await;
    response.results.iter().map(|result| code(result.error_code)).collect()
}

/// The patterns that cover topic `a`, each with its number of rules.
async fn covering(wire: &mut Wire, version: i16) -> Vec<String> {
    let request = DescribeAclsRequest {
        resource_type_filter: ANY,
        resource_name_filter: Some("a".into()),
        pattern_type_filter: MATCH,
        principal_filter: None,
        host_filter: None,
        operation: ANY,
        permission_type: ANY,
        ..Default::default()
    };
    let response: DescribeAclsResponse = wire.ask(version, &request).await;
    assert_eq!(response.error_code, 0);
    response.resources.iter().map(|r| format!("{} {}", r.resource_name, r.acls.len())).collect()
}

/// Deletes rules of user `x`, with one filter for each operation.
async fn delete(wire: &mut Wire, version: i16, operations: &[i8]) -> Vec<(ErrorCode, usize)> {
    let filters = operations.iter().map(|&operation| DeleteAclsFilter {
        resource_type_filter: ANY,
        resource_name_filter: None,
        principal_filter: Some("User:x".into()),
        host_filter: None,
        operation,
        permission_type: ANY,
        ..Default::default()
    });
    let request = DeleteAclsRequest { filters: filters.collect(), ..Default::default() };
    let response: DeleteAclsResponse = wire.ask(version, &request).await;
    response.filter_results.iter().map(|r| (code(r.error_code), r.matching_acls.len())).collect()
}

fn reader(user: &str, topic: &str) -> AclCreation {
    allow(user, Operation::Read, ResourceKind::Topic, topic)
}

#[tokio::test]
async fn acls_change_in_every_version_and_outlast_a_restart() {
    let ok = ErrorCode::None;
    let invalid = ErrorCode::InvalidRequest;
    let node = TestNode::start(AUTHORIZER).await;
    let mut wire = node.connect().await;
    for version in 1..=3 {
        let vague = AclCreation { operation: ANY, ..reader("x", "a") };
        let rules = vec![
            vague,
            reader("x", "a"),
            reader("x", ""),
            reader("y", "a"),
            reader("x", "*"),
            reader("y", "b"),
        ];
        assert_eq!(
            create_acls(&mut wire, version, rules).await,
            [invalid, ok, invalid, ok, ok, ok]
        );
        assert_eq!(covering(&mut wire, version).await, ["* 1", "a 2"]);
        let deleted = delete(&mut wire, version, &[ANY, 99, Operation::Read.code()]).await;
        assert_eq!(deleted, [(ok, 2), (invalid, 0), (ok, 2)]);
    }
    let node = node.restart().await;
    assert_eq!(covering(&mut node.connect_to("CONTROLLER").await, 3).await, ["a 1"]);
}

#[tokio::test]
async fn no_acl_is_stored_without_an_authorizer() {
    let node = TestNode::start("").await;
    let mut wire = node.connect().await;
    assert_eq!(
        create_acls(&mut wire, 3, vec![reader("x", "a")]).await,
        [ErrorCode::SecurityDisabled]
    );
    assert_eq!(delete(&mut wire, 3, &[ANY]).await, [(ErrorCode::SecurityDisabled, 0)]);
}

//! Saves and restores ACLs and quotas, and names the credentials that a backup lacks.

use millrace_client::{ClientError, ClusterClient};
use millrace_command_support::failure::Failure;
use millrace_model::ErrorCode;
use millrace_protocol::messages::create_acls_request::{AclCreation, CreateAclsRequest};
use millrace_protocol::messages::describe_delegation_token_request::DescribeDelegationTokenRequest;

use crate::limits::ACLS_PER_REQUEST;
use crate::manifest::{Acl, Quota};
use crate::retry::{cannot, retry};

/// All ACLs; `None` if the cluster has no authorizer.
pub async fn acls(cluster: &ClusterClient) -> Result<Option<Vec<Acl>>, Failure> {
    let found = match retry(cluster, || cluster.describe_acls(None)).await {
        Err(error) if error.code() == Some(ErrorCode::SecurityDisabled) => return Ok(None),
        found => found.map_err(cannot("read the ACLs"))?,
    };
    let acls = found.into_iter().flat_map(|(resource, entries)| {
        entries.into_iter().map(move |entry| Acl {
            resource_type: resource.kind.code(),
            resource_name: resource.name.clone(),
            pattern_type: resource.pattern as i8,
            principal: entry.principal,
            host: entry.host,
            operation: entry.operation.code(),
            permission: entry.permission.code(),
        })
    });
    Ok(Some(acls.collect()))
}

/// Adds ACLs to those that the cluster has.
pub async fn restore_acls(cluster: &ClusterClient, acls: &[Acl]) -> Result<(), Failure> {
    for some in acls.chunks(ACLS_PER_REQUEST) {
        let creations = some.iter().map(|acl| AclCreation {
            resource_type: acl.resource_type,
            resource_name: acl.resource_name.clone(),
            resource_pattern_type: acl.pattern_type,
            principal: acl.principal.clone(),
            host: acl.host.clone(),
            operation: acl.operation,
            permission_type: acl.permission,
            ..Default::default()
        });
        let request = CreateAclsRequest { creations: creations.collect(), ..Default::default() };
        let create = || async {
            let mut results = cluster.call(&request).await?.results.into_iter();
            results
                .try_for_each(|result| ClientError::check(result.error_code, result.error_message))
        };
        retry(cluster, create).await.map_err(cannot("restore the ACLs"))?;
    }
    Ok(())
}

/// The quotas of all users, client ids and addresses.
pub async fn quotas(cluster: &ClusterClient) -> Result<Vec<Quota>, Failure> {
    let all = retry(cluster, || cluster.all_quotas()).await.map_err(cannot("read the quotas"))?;
    Ok(all.into_iter().map(|(entity, values)| Quota { entity, values }).collect())
}

/// Sets quotas. Other quotas stay.
pub async fn restore_quotas(cluster: &ClusterClient, saved: &[Quota]) -> Result<(), Failure> {
    for Quota { entity, values } in saved {
        let changes = Vec::from_iter(values.iter().map(|(key, value)| (&**key, Some(*value))));
        let set = retry(cluster, || cluster.alter_quotas(entity, &changes)).await;
        set.map_err(cannot(format!("restore the quotas of {}", serde_json::json!(entity))))?;
    }
    Ok(())
}

/// The SCRAM users and delegation tokens of the cluster, in words.
pub async fn credentials(cluster: &ClusterClient) -> Vec<String> {
    let mut found = Vec::new();
    match retry(cluster, || cluster.describe_credentials(None)).await {
        Ok(users) if users.is_empty() => {}
        Ok(users) => {
            let names = Vec::from_iter(users.into_keys()).join(", ");
            found.push(format!("the passwords of the SCRAM users {names}"));
        }
        Err(error) => found.push(format!("the passwords of SCRAM users, if any ({error})")),
    }
    let request = DescribeDelegationTokenRequest { owners: None, ..Default::default() };
    if cluster.call(&request).await.is_ok_and(|answer| !answer.tokens.is_empty()) {
        found.push("the delegation tokens".to_owned());
    }
    found
}

//! ACLs: listed, created and deleted (KIP-140, KIP-290).

use std::collections::{BTreeMap, BTreeSet};

use millrace_model::{Operation, Permission, ResourceKind};
use millrace_protocol::messages::create_acls_request::{AclCreation, CreateAclsRequest};
use millrace_protocol::messages::delete_acls_request::{DeleteAclsFilter, DeleteAclsRequest};
use millrace_protocol::messages::describe_acls_request::DescribeAclsRequest;

use crate::{ClientError, ClusterClient};

/// Matches every value in a filter.
const ANY: i8 = 1;

/// How the name of a [`ResourcePattern`] is meant.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum PatternType {
    /// Only in filters: literal and prefixed patterns with this name.
    Any = 1,
    /// Only in filters: all patterns that apply to the resource with this name.
    Match = 2,
    /// The resource with this name, or all resources for `*`.
    Literal = 3,
    /// The resources whose names begin with this name.
    Prefixed = 4,
}

/// The resources that ACLs apply to, or a filter of such patterns.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ResourcePattern {
    /// The type of the resources.
    pub kind: ResourceKind,
    /// A name or a prefix.
    pub name: String,
    /// How the name is meant.
    pub pattern: PatternType,
}

/// One rule of a [`ResourcePattern`].
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct AclEntry {
    /// Such as `User:ann`.
    pub principal: String,
    /// The client's address, or `*`.
    pub host: String,
    /// What is allowed or denied.
    pub operation: Operation,
    /// Whether the operation is allowed or denied.
    pub permission: Permission,
}

/// Rules by their pattern.
pub type Acls = BTreeMap<ResourcePattern, BTreeSet<AclEntry>>;

impl ClusterClient {
    /// The rules of the patterns that a filter selects; all rules without a filter.
    pub async fn describe_acls(
        &self,
        filter: Option<&ResourcePattern>,
    ) -> Result<Acls, ClientError> {
        let request = DescribeAclsRequest {
            resource_type_filter: filter.map_or(ANY, |filter| filter.kind.code()),
            resource_name_filter: filter.map(|filter| filter.name.clone()),
            pattern_type_filter: filter.map_or(ANY, |filter| filter.pattern as i8),
            principal_filter: None,
            host_filter: None,
            operation: ANY,
            permission_type: ANY,
            ..Default::default()
        };
        let answer = self.call_controller(&request).await?;
        ClientError::check(answer.error_code, answer.error_message)?;
        let mut acls = Acls::new();
        for found in answer.resources {
            let resource = pattern(found.resource_type, found.resource_name, found.pattern_type)?;
            let entries = acls.entry(resource).or_default();
            for acl in found.acls {
                entries.insert(entry(acl.principal, acl.host, acl.operation, acl.permission_type)?);
            }
        }
        Ok(acls)
    }

    /// Adds rules to a literal or prefixed pattern.
    pub async fn create_acls(
        &self,
        resource: &ResourcePattern,
        entries: &BTreeSet<AclEntry>,
    ) -> Result<(), ClientError> {
        let creations = entries.iter().map(|entry| AclCreation {
            resource_type: resource.kind.code(),
            resource_name: resource.name.clone(),
            resource_pattern_type: resource.pattern as i8,
            principal: entry.principal.clone(),
            host: entry.host.clone(),
            operation: entry.operation.code(),
            permission_type: entry.permission.code(),
            ..Default::default()
        });
        let request = CreateAclsRequest { creations: creations.collect(), ..Default::default() };
        let mut results = self.call_controller(&request).await?.results.into_iter();
        results.try_for_each(|result| ClientError::check(result.error_code, result.error_message))
    }

    /// Deletes these rules, or all rules with `None`, from the patterns that a filter selects.
    /// Returns what was deleted.
    pub async fn delete_acls(
        &self,
        filter: &ResourcePattern,
        entries: Option<&BTreeSet<AclEntry>>,
    ) -> Result<Acls, ClientError> {
        let entries =
            entries.map_or_else(|| vec![None], |entries| entries.iter().map(Some).collect());
        let filters = entries.into_iter().map(|entry: Option<&AclEntry>| DeleteAclsFilter {
            resource_type_filter: filter.kind.code(),
            resource_name_filter: Some(filter.name.clone()),
            pattern_type_filter: filter.pattern as i8,
            principal_filter: entry.map(|entry| entry.principal.clone()),
            host_filter: entry.map(|entry| entry.host.clone()),
            operation: entry.map_or(ANY, |entry| entry.operation.code()),
            permission_type: entry.map_or(ANY, |entry| entry.permission.code()),
            ..Default::default()
        });
        let request = DeleteAclsRequest { filters: filters.collect(), ..Default::default() };
        let mut deleted = Acls::new();
        for result in self.call_controller(&request).await?.filter_results {
            ClientError::check(result.error_code, result.error_message)?;
            for acl in result.matching_acls {
                ClientError::check(acl.error_code, acl.error_message)?;
                let resource = pattern(acl.resource_type, acl.resource_name, acl.pattern_type)?;
                let entry = entry(acl.principal, acl.host, acl.operation, acl.permission_type)?;
                deleted.entry(resource).or_default().insert(entry);
            }
        }
        Ok(deleted)
    }
}

fn pattern(kind: i8, name: String, pattern: i8) -> Result<ResourcePattern, ClientError> {
    let known = [PatternType::Literal, PatternType::Prefixed]
        .into_iter()
        .find(|known| *known as i8 == pattern);
    Ok(ResourcePattern {
        kind: ResourceKind::from_code(kind).ok_or_else(|| unknown("resource type", kind))?,
        name,
        pattern: known.ok_or_else(|| unknown("pattern type", pattern))?,
    })
}

fn entry(
    principal: String,
    host: String,
    operation: i8,
    permission: i8,
) -> Result<AclEntry, ClientError> {
    Ok(AclEntry {
        principal,
        host,
        operation: Operation::from_code(operation)
            .ok_or_else(|| unknown("operation", operation))?,
        permission: Permission::from_code(permission)
            .ok_or_else(|| unknown("permission", permission))?,
    })
}

fn unknown(field: &str, code: i8) -> ClientError {
    ClientError::Codec(format!("an ACL has the unknown {field} {code}; use a newer client"))
}

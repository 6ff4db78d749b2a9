//! ACLs. A change names exactly one rule, never a filter.

use millrace_client::ClusterClient;
use millrace_client::admin::acls::{AclEntry, PatternType, ResourcePattern};
use millrace_model::{Operation, PatternKind, Permission, ResourceKind};
use serde_json::{Value, json};

use super::{Call, once_shown};
use crate::error::{Kind, Result};
use crate::params::Params;

/// The fields of a rule.
pub const FIELDS: &str = "resource_type name pattern principal host operation permission";

/// A page of the rules whose resource or principal contains `q`.
pub async fn list(Call { client, params, .. }: Call) -> Result<Value> {
    let is_wanted = params.filter()?;
    let acls = client.describe_acls(None).await?;
    let rules =
        acls.iter().flat_map(|(resource, entries)| entries.iter().map(move |e| (resource, e)));
    let rules =
        rules.filter(|(resource, entry)| is_wanted(&resource.name) || is_wanted(&entry.principal));
    let (total, rules) = params.page(rules.collect())?;
    let items = rules.into_iter().map(|(resource, entry)| {
        json!({
            "resource_type": resource.kind.constant(),
            "name": resource.name,
            "pattern": PatternKind::from_code(resource.pattern as i8).map(PatternKind::constant),
            "principal": entry.principal,
            "host": entry.host,
            "operation": entry.operation.constant(),
            "permission": entry.permission.constant(),
        })
    });
    Ok(json!({"total": total, "items": Value::from_iter(items)}))
}

/// Adds a rule.
pub async fn create(Call { client, params, .. }: Call) -> Result<Value> {
    let (resource, entry) = rule(&params)?;
    client.create_acls(&resource, &[entry.clone()].into()).await?;
    once_listed(&client, &resource, &entry, true).await
}

/// Removes a rule.
pub async fn delete(Call { client, params, .. }: Call) -> Result<Value> {
    let (resource, entry) = rule(&params)?;
    if client.delete_acls(&resource, Some(&[entry.clone()].into())).await?.is_empty() {
        return Err(Kind::NotFound.because("The cluster has no such ACL."));
    }
    once_listed(&client, &resource, &entry, false).await
}

async fn once_listed(
    client: &ClusterClient,
    resource: &ResourcePattern,
    entry: &AclEntry,
    exists: bool,
) -> Result<Value> {
    let is_shown = || async {
        let acls = client.describe_acls(Some(resource)).await?;
        Ok(acls.values().any(|entries| entries.contains(entry)) == exists)
    };
    once_shown(is_shown).await
}

fn rule(params: &Params) -> Result<(ResourcePattern, AclEntry)> {
    let resource = ResourcePattern {
        kind: params.word("resource_type", ResourceKind::parse)?,
        name: params.text("name")?.to_owned(),
        pattern: match params.word("pattern", PatternKind::parse)? {
            PatternKind::Literal => PatternType::Literal,
            PatternKind::Prefixed => PatternType::Prefixed,
        },
    };
    let entry = AclEntry {
        principal: params.text("principal")?.to_owned(),
        host: params.text("host")?.to_owned(),
        operation: params.word("operation", Operation::parse)?,
        permission: params.word("permission", Permission::parse)?,
    };
    Ok((resource, entry))
}

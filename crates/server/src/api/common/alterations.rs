//! What AlterConfigs and IncrementalAlterConfigs share (Kafka classes `ConfigAdminManager`,
//! `ControllerApis`).
//!
//! Each resource is altered as a whole or refused, and the answer keeps the request's order. Any
//! node accepts changes for any broker, because all nodes have the same table of properties. In
//! Kafka the affected broker must validate them itself.

use millrace_config::rules::TableRules;
use millrace_config::table::{Scope, property};
use millrace_metadata::decide::ConfigRules;
use millrace_metadata::{Decision, Image, Refusal, Resource, ResourceKind};
use millrace_model::{ErrorCode, Operation, ResourceKind as AclKind};

use crate::api::{Context, decide, duplicates};
use millrace_data_path::access::authorize::CLUSTER;

/// How long the decision may take: requests that alter settings carry no timeout of their own.
const TIMEOUT_MS: i32 = 30_000;

/// One resource of a request, not checked yet.
pub struct Alteration<'a, T> {
    /// The resource type and name.
    pub key: (i8, &'a str),
    /// The name of each setting, and whether it lacks a required value.
    pub settings: Vec<(&'a str, bool)>,
    /// The requested changes, or why they are invalid.
    pub changes: Result<T, Refusal>,
}

/// The result for one resource.
pub type Altered = Result<(), Refusal>;

/// The function of [`millrace_metadata::decide`] that applies changes of type `T`.
pub type Decide<T> =
    fn(&Image, &dyn ConfigRules, &[(Resource, T)], bool) -> Decision<Vec<(Resource, Altered)>>;

/// Refuses with INVALID_REQUEST.
pub fn refuse<T>(why: impl Into<String>) -> Result<T, Refusal> {
    Err(Refusal::new(ErrorCode::InvalidRequest, why))
}

/// The resource whose rights protect the settings of a resource with this type and name.
fn protected_by(kind: i8, name: &str) -> (AclKind, &str) {
    match ResourceKind::from_code(kind) {
        Some(ResourceKind::Topic) => (AclKind::Topic, name),
        Some(ResourceKind::Group) => (AclKind::Group, name),
        _ => (AclKind::Cluster, CLUSTER),
    }
}

/// Requires a right on the settings of each resource, given by type and name.
pub async fn authorize(
    context: &Context,
    operation: Operation,
    keys: Vec<(i8, &str)>,
) -> Vec<Result<(), Refusal>> {
    let image = context.node.image();
    let alters = operation == Operation::AlterConfigs;
    let resources =
        Vec::from_iter(keys.into_iter().map(|(kind, name)| match protected_by(kind, name) {
            // Without its mark, a producer could write any id to the topic (SCHEMA-15).
            (AclKind::Topic, name) if alters && image.is_registry(name) => {
                (AclKind::Cluster, CLUSTER)
            }
            resource => resource,
        }));
    let mut results = vec![Ok(()); resources.len()];
    for kind in [AclKind::Cluster, AclKind::Topic, AclKind::Group] {
        let names =
            resources.iter().filter(|(own_kind, _)| *own_kind == kind).map(|(_, name)| *name);
        let grants = context.authorize_each(operation, kind, names).await;
        for ((own_kind, name), result) in resources.iter().zip(&mut results) {
            if *own_kind == kind
                && let Err(error) = grants.get(name)
            {
                *result = Err(Refusal::new(error, format!("{kind} authorization failed.")));
            }
        }
    }
    results
}

/// Audits the change of a resource's settings. A value is shown only if it is known to be no secret.
pub fn audit<'a>(
    context: &Context,
    key: (i8, &str),
    verb: &str,
    changes: impl Iterator<Item = (&'static str, &'a str, Option<&'a str>)>,
) {
    let (scope, what) = match ResourceKind::from_code(key.0) {
        Some(ResourceKind::Topic) => (Scope::Topic, "topic "),
        Some(ResourceKind::Group) => (Scope::Group, "group "),
        Some(ResourceKind::ClientMetrics) => (Scope::ClientMetrics, "client metrics "),
        _ if key.1.is_empty() => (Scope::Broker, "all brokers"),
        _ => (Scope::Broker, "broker "),
    };
    let is_public = |name| property(scope, name).is_some_and(|row| !row.is_sensitive());
    let changes = changes.map(|(operation, name, value)| match value {
        Some(value) if is_public(name) => format!("{operation} {name}={value}"),
        Some(_) => format!("{operation} {name}=[hidden]"),
        None => format!("{operation} {name}"),
    });
    let changes = changes.collect::<Vec<_>>().join(", ");
    let (kind, name) = protected_by(key.0, key.1);
    let change = format_args!("{verb} the settings of {what}{}: {changes}", key.1);
    context.audit_change(Operation::AlterConfigs, kind, name, change);
}

/// Refuses repeated resources, repeated settings and missing values with INVALID_REQUEST.
pub fn check_shape(is_repeated: bool, settings: &[(&str, bool)]) -> Altered {
    if is_repeated {
        return refuse("Each resource must appear at most once.");
    }
    if !duplicates(settings.iter().map(|(key, _)| *key)).is_empty() {
        return refuse("Error due to duplicate config keys");
    }
    let nulls = settings.iter().filter(|(_, is_null)| *is_null);
    let nulls: Vec<&str> = nulls.map(|(key, _)| *key).collect();
    if !nulls.is_empty() {
        return refuse(format!("Null value not supported for : {}", nulls.join(", ")));
    }
    Ok(())
}

/// Checks a resource's type, name and setting names.
///
/// # Errors
/// INVALID_REQUEST, in Kafka's words.
fn check_resource(
    kind: i8,
    name: &str,
    is_repeated: bool,
    settings: &[(&str, bool)],
) -> Result<Resource, Refusal> {
    check_shape(is_repeated, settings)?;
    let Some(kind) = ResourceKind::from_code(kind) else {
        return refuse(format!("Unknown resource type {kind}"));
    };
    if kind == ResourceKind::Broker && !name.is_empty() && name.parse::<i32>().is_err() {
        return refuse(format!("Node id must be an integer, but it is: {name}"));
    }
    Ok(Resource { kind, name: name.to_owned() })
}

/// Alters the valid resources. Returns a result for every resource, in the order of the request.
pub async fn alter<T: Send + 'static>(
    context: &Context,
    alterations: Vec<Alteration<'_, T>>,
    validate_only: bool,
    change: Decide<T>,
) -> Vec<Altered> {
    let twice = duplicates(alterations.iter().map(|alteration| alteration.key));
    let keys = alterations.iter().map(|alteration| alteration.key).collect();
    let granted = authorize(context, Operation::AlterConfigs, keys).await;
    let mut valid = Vec::new();
    let check = |(Alteration { key, settings, changes }, granted): (_, Altered)| {
        granted?;
        valid.push((check_resource(key.0, key.1, twice.contains(&key), &settings)?, changes?));
        Ok(())
    };
    let mut results: Vec<Altered> = alterations.into_iter().zip(granted).map(check).collect();
    if valid.is_empty() {
        return results;
    }
    let topics = valid.iter().filter(|(resource, _)| resource.kind == ResourceKind::Topic);
    let topics = Vec::from_iter(topics.map(|(resource, _)| resource.name.as_str()));
    let exemptions = super::exemptions::of(context, &topics, false).await;
    let settings = context.node.config().settings.clone();
    let decided = decide(context, TIMEOUT_MS, move |image| {
        let rules = TableRules { settings: &settings.at_image(image, None), image, exemptions };
        change(image, &rules, &valid, validate_only)
    });
    let decided = decided.await;
    for (place, result) in results.iter_mut().filter(|result| result.is_ok()).enumerate() {
        *result = match &decided {
            Ok(decided) => decided[place].1.clone(),
            Err(why) => Err(why.clone()),
        };
    }
    results
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn resources_are_judged_in_kafkas_words() {
        let check = |kind, name, repeated, settings: &[(&str, bool)], words: &str| {
            let refusal = check_resource(kind, name, repeated, settings).unwrap_err();
            assert_eq!(refusal.code, ErrorCode::InvalidRequest);
            assert_eq!(refusal.message.as_deref(), Some(words));
        };
        let topic = ResourceKind::Topic.code();
        check(topic, "t", true, &[], "Each resource must appear at most once.");
        let twice = [("a", false), ("b", false), ("a", true)];
        check(topic, "t", false, &twice, "Error due to duplicate config keys");
        let nulls = [("a", true), ("b", false), ("c", true)];
        check(topic, "t", false, &nulls, "Null value not supported for : a, c");
        check(8, "1", false, &[], "Unknown resource type 8");
        let broker = ResourceKind::Broker.code();
        check(broker, "x", false, &[], "Node id must be an integer, but it is: x");
        assert!(check_resource(broker, "", false, &[("a", false)]).is_ok());
        assert!(check_resource(topic, "t", false, &[]).is_ok());
    }
}

//! What AlterConfigs and IncrementalAlterConfigs share (Kafka classes `ConfigAdminManager`,
//! `ControllerApis`).
//!
//! Each resource is altered as a whole or refused, and the answer keeps the request's order. Any
//! node accepts changes for any broker, because all nodes have the same table of properties. In
//! Kafka the affected broker must validate them itself.

use millrace_metadata::decide::ConfigRules;
use millrace_metadata::{Decision, Image, Refusal, Resource, ResourceKind};
use millrace_model::ErrorCode;

use super::{Context, decide, duplicates};
use crate::config::rules::TableRules;

/// How long the decision may take: these requests carry no timeout of their own.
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
    let mut valid = Vec::new();
    let check = |Alteration { key, settings, changes }| {
        valid.push((check_resource(key.0, key.1, twice.contains(&key), &settings)?, changes?));
        Ok(())
    };
    let mut results: Vec<Altered> = alterations.into_iter().map(check).collect();
    if valid.is_empty() {
        return results;
    }
    let settings = context.node.config().settings.clone();
    let decided = decide(context, TIMEOUT_MS, move |image| {
        let rules = TableRules { settings: &settings.at_image(image, None) };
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

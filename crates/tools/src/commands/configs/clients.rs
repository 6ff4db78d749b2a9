//! The quotas of users, client ids and addresses, and the SCRAM credentials of users.

use std::collections::BTreeMap;

use millrace_client::ClusterClient;
use millrace_client::admin::quotas::QuotaEntity;
use millrace_client::admin::users::NewCredential;
use millrace_command_support::failure::{Failure, refuse_if};
use millrace_command_support::java;
use millrace_command_support::output::Output;
use millrace_security::{SCRAM_ITERATIONS, ScramHash};
use serde_json::{Value, json};

use super::changes::Changes;
use super::entity::{Entity, EntityType};
use crate::admin::{AdminError, join, not_a_number};

const CLIENT_QUOTAS: [&str; 4] =
    ["producer_byte_rate", "consumer_byte_rate", "request_percentage", "controller_mutation_rate"];
const IP_QUOTA: &str = "connection_creation_rate";

/// Prints quotas and credentials as text, and returns them as JSON.
pub async fn describe(
    cluster: &ClusterClient,
    entity: &Entity,
    output: Output,
) -> Result<Value, AdminError> {
    let Some(unnamed) = entity.types.get(entity.names.len()..) else {
        return Err(Failure::new("More entity names specified than entity types").into());
    };
    let unnamed = Vec::from_iter(unnamed.iter().copied().map(wire_name));
    let mut quotas = Vec::new();
    for (owner, values) in cluster.describe_quotas(&named_parts(entity), &unnamed).await? {
        output.line(quota_line(&owner, &values));
        quotas.push(json!({"entity": owner, "values": values}));
    }
    let mut credentials = Vec::new();
    if entity.types == [EntityType::Users] && !entity.has_default() {
        let name = entity.names.first().map(String::as_str);
        for (user, found) in cluster.describe_credentials(name).await? {
            let texts =
                found.iter().map(|(hash, count)| format!("{}=iterations={count}", hash.name()));
            let texts = join(texts, ", ");
            output
                .line(format!("SCRAM credential configs for user-principal '{user}' are {texts}"));
            for (hash, count) in found {
                credentials
                    .push(json!({"user": user, "mechanism": hash.name(), "iterations": count}));
            }
        }
    }
    Ok(json!({"quotas": quotas, "credentials": credentials}))
}

/// Changes either quotas or credentials of an entity.
pub async fn alter(
    cluster: &ClusterClient,
    entity: &Entity,
    changes: &Changes,
) -> Result<(), AdminError> {
    check_keys(entity, changes)?;
    if !changes.iter().any(|(key, _)| is_credential(key)) {
        return alter_quotas(cluster, &named_parts(entity), changes).await;
    }
    refuse_if(
        entity.has_default(),
        "The use of --entity-default or --user-defaults is not allowed with User SCRAM Credentials \
         using --bootstrap-server.",
    )?;
    refuse_if(
        changes.iter().any(|(key, _)| !is_credential(key)),
        "Cannot alter both quota and SCRAM credential configs simultaneously for 'users' using \
         --bootstrap-server.",
    )?;
    let set = changes
        .set
        .iter()
        .filter_map(|(key, value)| Some(parse_credential(ScramHash::parse(key)?, value)));
    let set: Vec<_> = set.collect::<Result<_, _>>()?;
    let delete = Vec::from_iter(changes.delete.iter().filter_map(|key| ScramHash::parse(key)));
    Ok(cluster.alter_credentials(&entity.names[0], &set, &delete).await?)
}

async fn alter_quotas(
    cluster: &ClusterClient,
    entity: &QuotaEntity,
    changes: &Changes,
) -> Result<(), AdminError> {
    let before =
        cluster.describe_quotas(entity, &[]).await?.into_values().next().unwrap_or_default();
    let unset = join(changes.delete.iter().filter(|key| !before.contains_key(*key)), ",");
    refuse_if(!unset.is_empty(), format!("Invalid config(s): {unset}"))?;
    let mut numbers = Vec::new();
    for (key, value) in changes.iter() {
        let parse = |value: &str| {
            let refusal = format!("Cannot parse quota configuration value for {key}: {value}");
            value.trim().parse().map_err(|_| Failure::new(refusal))
        };
        numbers.push((key, value.map(parse).transpose()?));
    }
    Ok(cluster.alter_quotas(entity, &numbers).await?)
}

/// Refuses keys that the entity cannot have.
fn check_keys(entity: &Entity, changes: &Changes) -> Result<(), Failure> {
    let (allowed, plural, is_allowed): (_, _, fn(&str) -> bool) = match entity.types[..] {
        [EntityType::Ips] => ("connection quota", "ips", |key| key == IP_QUOTA),
        [EntityType::Users] => ("quota and SCRAM credential", "users", |key| {
            CLIENT_QUOTAS.contains(&key) || is_credential(key)
        }),
        _ => ("quota", "clients", |key| CLIENT_QUOTAS.contains(&key)),
    };
    let added = Vec::from_iter(changes.set.keys().filter(|key| !is_allowed(key)));
    let deleted = Vec::from_iter(changes.delete.iter().filter(|key| !is_allowed(key)));
    let (verb, names) = match (&added[..], &deleted[..]) {
        ([], []) => return Ok(()),
        _ if entity.types == [EntityType::Ips] => {
            ("added", join(added.iter().chain(&deleted), ","))
        }
        ([], _) => ("deleted", format!("ArrayBuffer({})", join(&deleted, ", "))),
        _ => ("added", format!("Set({})", join(&added, ", "))),
    };
    Err(Failure::new(format!(
        "Only {allowed} configs can be {verb} for '{plural}' using --bootstrap-server. Unexpected \
         config names: {names}"
    )))
}

fn is_credential(key: &str) -> bool {
    ScramHash::parse(key).is_some()
}

/// Reads `password=P` or `iterations=N,password=P`.
fn parse_credential(hash: ScramHash, text: &str) -> Result<NewCredential, Failure> {
    let minimum = *SCRAM_ITERATIONS.start();
    let mechanism = hash.name();
    let counted = text.strip_prefix("iterations=").and_then(|rest| rest.split_once(','));
    let (count, rest) = counted.unwrap_or(("-1", text));
    let Some(password) = rest.strip_prefix("password=") else {
        let constant = mechanism.replace('-', "_");
        return Err(Failure::new(format!("Invalid credential property {constant}={text}")));
    };
    let count: i32 = count.parse().map_err(|_| not_a_number(count))?;
    let iterations = if count == -1 { minimum } else { count.try_into().unwrap_or(0) };
    refuse_if(
        iterations < minimum,
        format!("Iterations {count} is less than the minimum {minimum} required for {mechanism}"),
    )?;
    refuse_if(password.is_empty(), "Password must not be empty")?;
    Ok(NewCredential { hash, iterations, password: password.into() })
}

fn named_parts(entity: &Entity) -> QuotaEntity {
    let parts = entity.types.iter().zip(&entity.names);
    parts
        .map(|(entity_type, name)| {
            (wire_name(*entity_type).to_owned(), (!name.is_empty()).then(|| name.clone()))
        })
        .collect()
}

fn wire_name(entity_type: EntityType) -> &'static str {
    if entity_type == EntityType::Clients { "client-id" } else { entity_type.singular() }
}

fn quota_line(owner: &QuotaEntity, values: &BTreeMap<String, f64>) -> String {
    let labels = [("user", "user-principal"), ("client-id", "client-id"), ("ip", "ip")];
    let parts = labels.into_iter().filter_map(|(key, label)| match owner.get(key)? {
        Some(name) => Some(format!("{label} '{name}'")),
        None => Some(format!("the default {label}")),
    });
    let mut values = Vec::from_iter(values);
    java::sort_as_hash_map_of(values.len(), &mut values, |(key, _)| java::string_hash(key));
    let values = values.into_iter().map(|(key, value)| format!("{key}={}", java_double(*value)));
    format!("Quota configs for {} are {}", join(parts, ", "), join(values, ", "))
}

/// `Double.toString`, for a positive number.
fn java_double(value: f64) -> String {
    if (1e-3..1e7).contains(&value) {
        return format!("{value:?}");
    }
    let text = format!("{value:E}");
    if text.contains('.') { text } else { text.replace('E', ".0E") }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quotas_are_written_as_java_writes_doubles() {
        let written = [0.000_5, 0.001, 12.5, 9_999_999.0, 1e7, 10_485_760.0].map(java_double);
        assert_eq!(written, ["5.0E-4", "0.001", "12.5", "9999999.0", "1.0E7", "1.048576E7"]);
    }

    #[test]
    fn a_password_is_all_that_follows_its_key() {
        let parsed = parse_credential(ScramHash::Sha256, "password=a,iterations=1").unwrap();
        assert_eq!((parsed.iterations, parsed.password.expose()), (4096, "a,iterations=1"));
        for wrong in ["password=", "iterations=8192", "iterations=-2,password=a", "a"] {
            assert!(parse_credential(ScramHash::Sha256, wrong).is_err(), "{wrong}");
        }
    }
}

//! Variables that name a file in place of a value.

use super::draft::Draft;
use crate::environment::{CERTIFICATES, STORES, USERS};
use crate::names::{row_of, split_prefix};
use crate::{ConfigError, environment};

/// The folder for secrets in Apache's and Confluent's images.
const SECRETS: &str = "/etc/kafka/secrets";

/// Gives `KAFKA_NAME` the content of the file `KAFKA_NAME_FILE`, as Bitnami's image does. The
/// content has no escapes.
pub(super) fn read_variable_files(draft: &mut Draft) -> Result<(), ConfigError> {
    let given = &draft.sources.environment;
    let mut variables = given.variables.clone();
    let mut contents = Vec::new();
    for (name, path) in &given.properties {
        let names_file = row_of(name).is_none() && name.strip_suffix(".file").is_some_and(is_known);
        if names_file
            && !path.is_empty()
            && let Some(variable) = given.variable_of(name)
            && let Some(target) = variable.strip_suffix("_FILE")
        {
            variables.remove(variable);
            let content = draft.read(variable, path)?;
            variables.insert(target.to_owned(), content.clone());
            contents.push((name[..name.len() - ".file".len()].to_owned(), content));
        }
    }
    let mut environment = environment::read(variables.into_iter());
    for (name, content) in contents {
        environment.malformed.remove(&name);
        environment.properties.entry(name).and_modify(|value| *value = content);
    }
    draft.sources.environment = environment;
    Ok(())
}

fn is_known(name: &str) -> bool {
    let others = ["cluster.id", "initial.controllers", "kraft.cluster.id", "opts"];
    let lists: [&[&str]; 3] = [&USERS, &CERTIFICATES, &others];
    row_of(name).is_some() || lists.iter().any(|list| list.contains(&name))
}

/// Turns `KAFKA_SSL_KEYSTORE_FILENAME` and its like into properties. They replace a given property
/// only where Apache's script reads them, which it never does after a listener's prefix.
pub(super) fn name_stores(draft: &mut Draft) -> Result<(), ConfigError> {
    let reads_keys = draft.text("advertised.listeners").contains("SSL://");
    let reads_trust = reads_keys && draft.text("ssl.client.auth") != "none";
    let has_tls = draft.protocols().iter().any(|(_, protocol)| protocol.has_tls());
    for name in &Vec::from_iter(draft.sources.environment.properties.keys().cloned()) {
        let rest = split_prefix(name).map_or(name.as_str(), |(_, rest)| rest);
        let Some((_, property)) = STORES.iter().find(|(known, _)| *known == rest) else { continue };
        let Some(file) = draft.take(name) else { continue };
        let property = &name.replace(rest, property);
        let variable = draft.sources.spelling(name).to_owned();
        let is_read = if rest.contains("truststore") { reads_trust } else { reads_keys };
        let replaces = is_read && rest == name;
        let path = format!("{SECRETS}/{file}");
        if !has_tls {
            draft.report_unused(name, "TLS");
        } else if draft.sources.overrides.contains_key(property)
            || !replaces && draft.get(property).is_some()
        {
            draft.warn(format!("The setting {variable} has no effect: {property} is set."));
        } else if property.ends_with(".location") {
            draft.set(property, path);
        } else {
            draft.set(property, draft.read(&variable, &path)?);
        }
    }
    Ok(())
}

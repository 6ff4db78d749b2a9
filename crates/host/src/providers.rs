//! Config providers: `${provider:path:key}` in a value is replaced by what a provider of
//! `config.providers` has for it (KIP-297, Kafka's `ConfigTransformer`). Kafka keeps the text as it is
//! where a provider has no such value; here that is an error, since the text could become a password.
//!
//! Only the local settings of a node or a command are resolved. A value that came over the network
//! must never get here: its sender could read files and variables (CVE-2024-31141).

mod kubernetes;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::path::{Component, Path, PathBuf};

use millrace_model::limits::MAX_PROPERTIES_FILE_BYTES;
use regex::Regex;

use crate::properties::{self, Properties};
use kubernetes::{Kind, Objects};

const PROVIDERS: &str = "config.providers";

/// The system property of Java that lists the classes which a client may use.
const ALLOWED_CLASSES: &str = "org.apache.kafka.automatic.config.providers";

/// Names the property, the reference and what is wrong with it, but no value.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct ProviderError(pub String);

/// Whether `name` configures a provider.
pub fn is_parameter(name: &str) -> bool {
    name.strip_prefix(PROVIDERS).is_some_and(|rest| rest.starts_with('.'))
}

/// Replaces the references in all values. `variables` are those of the environment. Returns the
/// names of properties with references to providers that `config.providers` does not have; Kafka
/// leaves such text as it is. Waits for the disk and for Kubernetes.
///
/// # Errors
/// If a provider is unknown, or lacks a value.
pub fn resolve(
    given: &mut Properties,
    variables: &Properties,
) -> Result<Vec<String>, ProviderError> {
    let mut providers = BTreeMap::new();
    for name in provider_names(given) {
        providers.insert(name.to_owned(), Provider::configured(name, given, variables)?);
    }
    let mut unresolved = Vec::new();
    for (name, value) in given.iter_mut().filter(|(name, _)| !name.starts_with(PROVIDERS)) {
        *value = replace(value, &mut providers).map_err(|why| {
            ProviderError(format!("The value of {name} cannot be resolved: {why}"))
        })?;
        if Reference::find(value).is_some_and(|(_, left)| !providers.contains_key(left.provider)) {
            unresolved.push(name.clone());
        }
    }
    Ok(unresolved)
}

/// As [`resolve`], for the properties of a client and with the variables of this process. Removes
/// the providers' own properties, and returns warnings.
///
/// # Errors
/// Also if `-Dorg.apache.kafka.automatic.config.providers` in `KAFKA_OPTS` excludes a provider.
pub fn resolve_for_client(given: &mut Properties) -> Result<Vec<String>, ProviderError> {
    let variables: Properties = std::env::vars_os()
        .filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)))
        .collect();
    check_classes(given, variables.get("KAFKA_OPTS").map_or("", String::as_str))?;
    let unresolved = resolve(given, &variables)?;
    given.retain(|name, _| name != PROVIDERS && !is_parameter(name));
    let warning =
        |name| format!("The value of {name} names a provider that {PROVIDERS} does not have.");
    Ok(unresolved.into_iter().map(warning).collect())
}

fn check_classes(given: &Properties, java_options: &str) -> Result<(), ProviderError> {
    let prefix = format!("-D{ALLOWED_CLASSES}=");
    let mut options = java_options.split_whitespace().rev();
    let Some(allowed) = options.find_map(|option| option.strip_prefix(&prefix)) else {
        return Ok(());
    };
    let class_of = |name| given.get(&format!("{PROVIDERS}.{name}.class"));
    let mut classes = provider_names(given).filter_map(class_of).map(|class| class.trim());
    match classes.find(|class| split_list(allowed).all(|allowed| allowed != *class)) {
        Some(class) => refuse(format!(
            "{class} is not allowed. Update System property '{ALLOWED_CLASSES}' to allow {class}"
        )),
        None => Ok(()),
    }
}

fn provider_names(given: &Properties) -> impl Iterator<Item = &str> {
    split_list(given.get(PROVIDERS).map_or("", String::as_str))
}

fn split_list(text: &str) -> impl Iterator<Item = &str> {
    text.split(',').map(str::trim).filter(|item| !item.is_empty())
}

fn refuse<T>(why: String) -> Result<T, ProviderError> {
    Err(ProviderError(why))
}

/// `${provider:path:key}` or `${provider:key}`.
struct Reference<'a> {
    text: &'a str,
    provider: &'a str,
    path: &'a str,
    key: &'a str,
}

impl<'a> Reference<'a> {
    /// The first reference in `text`, with its position.
    fn find(text: &'a str) -> Option<(usize, Reference<'a>)> {
        text.match_indices("${").find_map(|(start, _)| {
            let inner = text[start + 2..].split_once('}')?.0;
            let (provider, rest) = inner.split_once(':')?;
            let (path, key) = rest.split_once(':').unwrap_or(("", rest));
            let text = &text[start..start + inner.len() + 3];
            Some((start, Reference { text, provider, path, key }))
        })
    }
}

fn replace(
    mut rest: &str,
    providers: &mut BTreeMap<String, Provider<'_>>,
) -> Result<String, String> {
    let mut replaced = String::new();
    while let Some((start, reference)) = Reference::find(rest) {
        replaced.push_str(&rest[..start]);
        rest = &rest[start + reference.text.len()..];
        match providers.get_mut(reference.provider) {
            Some(provider) => {
                let value = provider.value(&reference);
                replaced.push_str(&value.map_err(|why| format!("{}: {why}", reference.text))?);
            }
            None => replaced.push_str(reference.text),
        }
    }
    replaced.push_str(rest);
    Ok(replaced)
}

/// The providers of Kafka and of Strimzi.
enum Provider<'a> {
    /// A key of a properties file.
    File { allowed: AllowedPaths, read: BTreeMap<PathBuf, Properties> },
    /// The content of a file, whose name is the key.
    Directory { allowed: AllowedPaths },
    /// An environment variable.
    Environment { allowed: Option<Regex>, variables: &'a Properties },
    /// Entries of a Secret or a ConfigMap.
    Kubernetes(Objects<'a>),
}

impl<'a> Provider<'a> {
    /// The provider `name` with its class and its parameters.
    fn configured(
        name: &str,
        given: &Properties,
        variables: &'a Properties,
    ) -> Result<Provider<'a>, ProviderError> {
        let class_name = format!("{PROVIDERS}.{name}.class");
        let parameter = |parameter: &str| {
            let name = format!("{PROVIDERS}.{name}.param.{parameter}");
            let value = given.get(&name).filter(|value| !value.is_empty());
            (name, value.map(String::as_str))
        };
        let Some(class) = given.get(&class_name) else {
            return refuse(format!("{PROVIDERS} has {name}, but {class_name} is not set."));
        };
        let objects = |kind| Objects::new(kind, parameter("separator").1, variables);
        let allowed = || {
            let (name, paths) = parameter("allowed.paths");
            AllowedPaths::parse(&name, paths)
        };
        Ok(match class.trim().rsplit('.').next().unwrap_or_default() {
            "FileConfigProvider" => Provider::File { allowed: allowed()?, read: BTreeMap::new() },
            "DirectoryConfigProvider" => Provider::Directory { allowed: allowed()? },
            "EnvVarConfigProvider" => {
                let (name, pattern) = parameter("allowlist.pattern");
                let allowed = pattern.map(|pattern| Regex::new(&format!(r"\A(?:{pattern})\z")));
                let allowed = allowed.transpose().map_err(|_| {
                    ProviderError(format!("The value of {name} is not a regular expression."))
                })?;
                Provider::Environment { allowed, variables }
            }
            "KubernetesSecretConfigProvider" => Provider::Kubernetes(objects(Kind::Secret)),
            "KubernetesConfigMapConfigProvider" => Provider::Kubernetes(objects(Kind::ConfigMap)),
            _ => {
                return refuse(format!(
                    "Invalid value {class} for configuration {class_name}: Millrace has \
                     FileConfigProvider, DirectoryConfigProvider and EnvVarConfigProvider of \
                     org.apache.kafka.common.config.provider, and KubernetesSecretConfigProvider \
                     and KubernetesConfigMapConfigProvider of io.strimzi.kafka"
                ));
            }
        })
    }

    fn value(&mut self, reference: &Reference<'_>) -> Result<String, String> {
        let Reference { path, key, .. } = *reference;
        match self {
            Provider::File { allowed, read } => {
                let path = allowed.check(path)?;
                if !read.contains_key(&path) {
                    let file = properties::read_file(&path).map_err(|error| error.to_string())?;
                    read.insert(path.clone(), file);
                }
                let value = read[&path].get(key).cloned();
                value.ok_or_else(|| format!("{} has no property {key}", path.display()))
            }
            Provider::Directory { allowed } => {
                let directory = allowed.check(path)?;
                if Path::new(key).file_name() != Some(key.as_ref()) {
                    return Err(format!("{key} is not the name of a file"));
                }
                let path = directory.join(key);
                crate::text::read(&path, MAX_PROPERTIES_FILE_BYTES)
                    .map_err(|error| format!("cannot read {}: {error}", path.display()))
            }
            Provider::Kubernetes(objects) => objects.value(path, key),
            Provider::Environment { .. } if !path.is_empty() => {
                Err("a variable has no path".to_owned())
            }
            Provider::Environment { allowed, variables } => {
                if allowed.as_ref().is_some_and(|allowed| !allowed.is_match(key)) {
                    return Err("the provider's allowlist.pattern excludes the variable".to_owned());
                }
                variables.get(key).cloned().ok_or_else(|| "the variable is not set".to_owned())
            }
        }
    }
}

/// `allowed.paths`: files and directories below which a provider may read; all if there are none.
struct AllowedPaths(Vec<PathBuf>);

impl AllowedPaths {
    fn parse(name: &str, paths: Option<&str>) -> Result<AllowedPaths, ProviderError> {
        let paths: Vec<PathBuf> = split_list(paths.unwrap_or_default()).map(normalize).collect();
        match paths.iter().find(|path| !path.is_absolute()) {
            None => Ok(AllowedPaths(paths)),
            Some(path) => refuse(format!(
                "Invalid value for configuration {name}: Path {} is not absolute",
                path.display()
            )),
        }
    }

    fn check(&self, path: &str) -> Result<PathBuf, String> {
        let path = normalize(path);
        if self.0.is_empty() || self.0.iter().any(|allowed| path.starts_with(allowed)) {
            return Ok(path);
        }
        Err("the provider's allowed.paths exclude the path".to_owned())
    }
}

/// The path without `.` and `..`, as Java's `Path.normalize`. Symbolic links are followed later: in
/// Kubernetes every mounted secret is one.
fn normalize(path: &str) -> PathBuf {
    let mut normalized = PathBuf::new();
    for component in Path::new(path).components() {
        match component {
            Component::CurDir => {}
            Component::ParentDir if normalized.file_name().is_some() => {
                normalized.pop();
            }
            Component::ParentDir if normalized.has_root() => {}
            other => normalized.push(other),
        }
    }
    normalized
}

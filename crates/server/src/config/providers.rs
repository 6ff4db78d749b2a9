//! Config providers: `${provider:path:key}` in a value is replaced by what a provider of
//! `config.providers` has for it (KIP-297, Kafka's `ConfigTransformer`). Kafka keeps the text as it is
//! where a provider has no such value; here the start ends, since the text could become a password.

use std::collections::BTreeMap;
use std::path::{Component, Path, PathBuf};

use millrace_host::properties::{self, Properties};
use millrace_model::limits::MAX_PROPERTIES_FILE_BYTES;
use regex::Regex;

use super::valid::split_list;
use super::{ConfigError, refuse};

const PROVIDERS: &str = "config.providers";

/// Whether `name` configures a provider.
pub(super) fn is_parameter(name: &str) -> bool {
    name.strip_prefix(PROVIDERS).is_some_and(|rest| rest.starts_with('.'))
}

/// Replaces the references in all values. `variables` are those of the environment. Returns the
/// names of properties with references to providers that `config.providers` does not have; Kafka
/// leaves such text as it is.
///
/// # Errors
/// Names the property, the reference and what is wrong with it.
pub(super) fn resolve(
    given: &mut Properties,
    variables: &Properties,
) -> Result<Vec<String>, ConfigError> {
    let mut providers = BTreeMap::new();
    for name in split_list(given.get(PROVIDERS).map_or("", String::as_str)) {
        providers.insert(name.to_owned(), Provider::configured(name, given, variables)?);
    }
    let mut unresolved = Vec::new();
    for (name, value) in given.iter_mut().filter(|(name, _)| !name.starts_with(PROVIDERS)) {
        *value = replace(value, &mut providers)
            .map_err(|why| ConfigError(format!("The value of {name} cannot be resolved: {why}")))?;
        if Reference::find(value).is_some_and(|(_, left)| !providers.contains_key(left.provider)) {
            unresolved.push(name.clone());
        }
    }
    Ok(unresolved)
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

/// Kafka's providers.
enum Provider<'a> {
    /// A key of a properties file.
    File { allowed: AllowedPaths, read: BTreeMap<PathBuf, Properties> },
    /// The content of a file, whose name is the key.
    Directory { allowed: AllowedPaths },
    /// An environment variable.
    Environment { allowed: Option<Regex>, variables: &'a Properties },
}

impl<'a> Provider<'a> {
    /// The provider `name` with its class and its parameters.
    fn configured(
        name: &str,
        given: &Properties,
        variables: &'a Properties,
    ) -> Result<Provider<'a>, ConfigError> {
        let class_name = format!("{PROVIDERS}.{name}.class");
        let parameter = |parameter: &str| {
            let name = format!("{PROVIDERS}.{name}.param.{parameter}");
            let value = given.get(&name).filter(|value| !value.is_empty());
            (name, value.map(String::as_str))
        };
        let Some(class) = given.get(&class_name) else {
            return refuse(format!("{PROVIDERS} has {name}, but {class_name} is not set."));
        };
        Ok(match class.trim().rsplit('.').next().unwrap_or_default() {
            "FileConfigProvider" => Provider::File {
                allowed: AllowedPaths::parse(parameter("allowed.paths"))?,
                read: BTreeMap::new(),
            },
            "DirectoryConfigProvider" => {
                Provider::Directory { allowed: AllowedPaths::parse(parameter("allowed.paths"))? }
            }
            "EnvVarConfigProvider" => {
                let (name, pattern) = parameter("allowlist.pattern");
                let allowed = pattern.map(|pattern| Regex::new(&format!(r"\A(?:{pattern})\z")));
                let allowed = allowed.transpose().map_err(|_| {
                    ConfigError(format!("The value of {name} is not a regular expression."))
                })?;
                Provider::Environment { allowed, variables }
            }
            _ => {
                return refuse(format!(
                    "Invalid value {class} for configuration {class_name}: Millrace has \
                     FileConfigProvider, DirectoryConfigProvider and EnvVarConfigProvider of \
                     org.apache.kafka.common.config.provider"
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
                let cannot = |why: String| format!("cannot read {}: {why}", path.display());
                let bytes = properties::read_bytes(&path, MAX_PROPERTIES_FILE_BYTES);
                let bytes = bytes.map_err(|error| cannot(error.to_string()))?;
                String::from_utf8(bytes).map_err(|_| cannot("it is not UTF-8".to_owned()))
            }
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
    fn parse((name, paths): (String, Option<&str>)) -> Result<AllowedPaths, ConfigError> {
        let paths: Vec<PathBuf> =
            split_list(paths.unwrap_or_default()).iter().map(|path| normalize(path)).collect();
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

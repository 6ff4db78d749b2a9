//! The properties given to a command, in files and as `NAME=VALUE`. Each has an effect or is named in a
//! warning.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::time::Duration;

use millrace_host::{properties, providers};

use crate::failure::Failure;

/// Properties that have not been used yet.
#[derive(Debug, Default)]
pub struct GivenProperties {
    unused: BTreeMap<String, String>,
    /// The file that was read, if it had no property.
    empty_file: Option<PathBuf>,
}

impl GivenProperties {
    /// Reads a file, if one is given.
    pub fn read(file: Option<&PathBuf>) -> Result<GivenProperties, Failure> {
        let Some(file) = file else {
            return Ok(GivenProperties::default());
        };
        let unused =
            properties::read_file(file).map_err(|error| Failure::new(error.to_string()))?;
        Ok(GivenProperties { empty_file: unused.is_empty().then(|| file.clone()), unused })
    }

    /// The file that was read, if it had no property.
    pub(crate) fn empty_file(&self) -> Option<&Path> {
        self.empty_file.as_deref()
    }

    /// Adds `NAME=VALUE` arguments, which replace what a file says. As in Kafka, a name alone has
    /// an empty value.
    pub fn with_arguments(mut self, arguments: &[String]) -> GivenProperties {
        for argument in arguments {
            let (name, value) = argument.split_once('=').unwrap_or((argument, ""));
            self.unused.insert(name.trim().to_owned(), value.to_owned());
        }
        self
    }

    /// Replaces `${env:NAME}` and the like, if `config.providers` names the provider (KIP-421).
    pub fn resolve_providers(&mut self) -> Result<(), Failure> {
        let warnings = providers::resolve_for_client(&mut self.unused);
        for warning in warnings.map_err(|error| Failure::new(error.to_string()))? {
            eprintln!("WARN: {warning}");
        }
        Ok(())
    }

    /// Sets a property, replacing a given value: an option wins over files.
    pub fn set(&mut self, name: &str, value: impl ToString) {
        self.unused.insert(name.to_owned(), value.to_string());
    }

    /// Sets a property unless it is given.
    pub fn set_default(&mut self, name: &str, value: impl ToString) {
        self.unused.entry(name.to_owned()).or_insert_with(|| value.to_string());
    }

    /// Adds those of `defaults` that are not given.
    pub fn add_defaults(&mut self, defaults: GivenProperties) {
        defaults.unused.into_iter().for_each(|(name, value)| self.set_default(&name, value));
    }

    /// The value of a property, which stays unused.
    pub fn peek(&self, name: &str) -> Option<&str> {
        self.unused.get(name).map(String::as_str)
    }

    /// The names of the properties that are unused.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.unused.keys().map(String::as_str)
    }

    /// Removes and returns a property, which then counts as used.
    pub fn take(&mut self, name: &str) -> Option<String> {
        self.unused.remove(name)
    }

    /// Takes a property, and parses its value.
    pub fn take_parsed<T: FromStr>(&mut self, name: &str) -> Result<Option<T>, Failure> {
        let parse = |value: String| value.trim().parse().map_err(|_| invalid(name, &value));
        self.take(name).map(parse).transpose()
    }

    /// Takes a property that is a number of milliseconds.
    pub fn take_ms(&mut self, name: &str) -> Result<Option<Duration>, Failure> {
        Ok(self.take_parsed(name)?.map(Duration::from_millis))
    }

    /// Takes a flag of Kafka's console tools: any value but `true` means false.
    pub fn take_flag(&mut self, name: &str, default: bool) -> bool {
        self.take(name).map_or(default, |value| value.trim().eq_ignore_ascii_case("true"))
    }

    /// Marks all properties whose names begin with `prefix` as used.
    pub fn take_all(&mut self, prefix: &str) {
        self.unused.retain(|name, _| !name.starts_with(prefix));
    }

    /// Names every property that was not used, on standard error.
    pub fn warn_of_unused(self) {
        for name in self.unused.into_keys() {
            eprintln!("WARN: the property {name} has no effect in this command");
        }
    }
}

/// The failure for a value that a property cannot have, in Kafka's words.
pub fn invalid(name: &str, value: &str) -> Failure {
    Failure::new(format!("Invalid value {value} for configuration {name}"))
}

/// Names options that the stock tool has and that change nothing here, where they are given.
pub fn warn_of_options(given: &[(&str, bool)]) {
    for (name, _) in given.iter().filter(|(_, is_given)| *is_given) {
        eprintln!("WARN: the option --{name} has no effect in this command");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn arguments_replace_what_a_file_says() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("client.properties");
        std::fs::write(&file, "group.id = from file\nclient.id: \\u0061\n").unwrap();
        let given = GivenProperties::read(Some(&file)).unwrap();
        let mut given = given.with_arguments(&["group.id=a=b".to_owned(), "print.key".to_owned()]);
        assert_eq!(given.take("group.id").as_deref(), Some("a=b"));
        assert_eq!(given.take("client.id").as_deref(), Some("a"));
        assert_eq!(given.take("print.key").as_deref(), Some(""));
        assert_eq!(given.take("group.id"), None, "it was used");
    }

    #[test]
    fn a_value_of_the_wrong_type_names_the_property() {
        let given = GivenProperties::default().with_arguments(&["linger.ms=soon".to_owned()]);
        let refused = { given }.take_ms("linger.ms").unwrap_err();
        assert_eq!(refused.message, "Invalid value soon for configuration linger.ms");
    }
}

//! Settings as one listener sees them (KIP-103): `listener.name.<listener>.<mechanism>.<name>`,
//! then without the mechanism, then without both. The nearer prefix wins wherever its value was set.

use std::fmt::Display;
use std::str::FromStr;
use std::time::Duration;

use crate::ConfigError;
use crate::settings::Settings;

/// The settings of a listener, or of one SASL mechanism there.
#[derive(Clone)]
pub struct ListenerSettings<'a> {
    settings: &'a Settings,
    /// The nearest first.
    prefixes: Vec<String>,
}

impl Settings {
    /// The settings that hold for the listener of this name.
    pub fn of_listener(&self, listener: &str) -> ListenerSettings<'_> {
        let prefix = format!("listener.name.{}.", listener.to_ascii_lowercase());
        ListenerSettings { settings: self, prefixes: vec![prefix] }
    }
}

impl<'a> ListenerSettings<'a> {
    /// The settings that hold for a SASL mechanism on this listener.
    #[must_use]
    pub fn of_mechanism(&self, mechanism: &str) -> ListenerSettings<'a> {
        let mut prefixes = self.prefixes.clone();
        prefixes.insert(0, format!("{}{}.", prefixes[0], mechanism.to_ascii_lowercase()));
        ListenerSettings { settings: self.settings, prefixes }
    }

    /// The property that gives `name` its value.
    pub fn spelling(&self, name: &str) -> String {
        let mut names = self.prefixes.iter().map(|prefix| format!("{prefix}{name}"));
        names.find(|name| self.settings.given(name).is_some()).unwrap_or_else(|| name.to_owned())
    }

    /// `name` with the nearest prefix.
    pub fn with_prefix(&self, name: &str) -> String {
        format!("{}{name}", self.prefixes[0])
    }

    /// The value that was given with the nearest prefix.
    pub fn prefixed(&self, name: &str) -> Option<&'a str> {
        self.settings.given(&self.with_prefix(name))
    }

    /// The value that was given, with a prefix or without.
    pub fn given(&self, name: &str) -> Option<&'a str> {
        self.settings.given(&self.spelling(name))
    }

    /// The value that holds; `None` is Kafka's null.
    pub fn value(&self, name: &str) -> Option<&'a str> {
        self.settings.value(&self.spelling(name))
    }

    /// The value that holds; empty if it is null.
    pub fn text(&self, name: &str) -> &'a str {
        self.value(name).unwrap_or_default()
    }

    /// The elements of a list.
    pub fn list(&self, name: &str) -> Vec<&'a str> {
        self.settings.list(&self.spelling(name))
    }

    /// The value of a number or boolean that has a default.
    pub fn get<T: FromStr + Default>(&self, name: &str) -> T {
        self.settings.get(&self.spelling(name))
    }

    /// The value of a property in milliseconds.
    pub fn millis(&self, name: &str) -> Duration {
        Duration::from_millis(self.get(name))
    }

    /// Refuses the value of `name` without showing it.
    pub fn invalid(&self, name: &str, why: impl Display) -> ConfigError {
        ConfigError(format!("Invalid value for configuration {}: {why}", self.spelling(name)))
    }
}

/// Splits a property with a listener's prefix into the listener, in lower case, and the rest.
pub(super) fn split_prefix(name: &str) -> Option<(&str, &str)> {
    name.strip_prefix("listener.name.")?.split_once('.')
}

//! Settings as one listener sees them (KIP-103): `listener.name.<listener>.<mechanism>.<name>`,
//! then without the mechanism, then without both. The nearer prefix wins wherever its value was set.

use std::fmt::Display;

use crate::ConfigError;
use crate::key::{FitsIn, Key};
use crate::settings::Settings;

/// The settings of a listener, or of one SASL mechanism there.
#[derive(Clone)]
pub struct ListenerSettings<'a> {
    settings: &'a Settings,
    /// The prefixes to try, the nearest first.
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

    /// The property that gives `key` its value.
    pub fn spelling<K>(&self, key: Key<K>) -> String {
        self.spelling_by_name(key.name)
    }

    /// The property that gives its value to a name which is known only at run time.
    pub fn spelling_by_name(&self, name: &str) -> String {
        let mut names = self.prefixes.iter().map(|prefix| format!("{prefix}{name}"));
        let given = names.find(|name| self.settings.given_by_name(name).is_some());
        given.unwrap_or_else(|| name.to_owned())
    }

    /// The name of `key` with the nearest prefix.
    pub fn with_prefix<K>(&self, key: Key<K>) -> String {
        format!("{}{key}", self.prefixes[0])
    }

    /// The value that was given with the nearest prefix.
    pub fn prefixed<K>(&self, key: Key<K>) -> Option<&'a str> {
        self.settings.given_by_name(&self.with_prefix(key))
    }

    /// The value that was given, with a prefix or without.
    pub fn given<K>(&self, key: Key<K>) -> Option<&'a str> {
        self.given_by_name(key.name)
    }

    /// The value that was given, with a prefix or without, for a name which is known only at run time.
    pub fn given_by_name(&self, name: &str) -> Option<&'a str> {
        self.settings.given_by_name(&self.spelling_by_name(name))
    }

    /// The value that holds, as any type that fits its row.
    pub fn get<T>(&self, key: Key<impl FitsIn<'a, T>>) -> T {
        key.read(self.settings.value_by_name(&self.spelling(key)))
    }

    /// The value that holds, as it is written; empty if it is null.
    pub fn text<K>(&self, key: Key<K>) -> &'a str {
        self.settings.value_by_name(&self.spelling(key)).unwrap_or_default()
    }

    /// Refuses the value of `key` without showing it.
    pub fn invalid<K>(&self, key: Key<K>, why: impl Display) -> ConfigError {
        ConfigError(format!("Invalid value for configuration {}: {why}", self.spelling(key)))
    }
}

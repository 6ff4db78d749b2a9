//! The names of broker properties, which may have the prefix of a listener and of a SASL mechanism.

use crate::table::{Property, Scope, property};

/// Splits a property with a listener's prefix into the listener, in lower case, and the rest.
pub(super) fn split_prefix(name: &str) -> Option<(&str, &str)> {
    name.strip_prefix("listener.name.")?.split_once('.')
}

/// The row of a broker property, also where it is meant for one listener (`listener.name.x.`).
pub(super) fn row_of(name: &str) -> Option<&'static Property> {
    let of_listener = || Some(split_prefix(name)?.1);
    // With the SASL mechanism between: listener.name.x.plain.sasl.jaas.config.
    let of_mechanism = || Some(of_listener()?.split_once('.')?.1);
    let names = [Some(name), of_listener(), of_mechanism()];
    names.into_iter().find_map(|name| property(Scope::Broker, name?))
}

/// The name under which a broker property is kept: its listener and mechanism in lower case.
pub fn fold_case(name: &str) -> String {
    let own = row_of(name).map_or(name, |row| row.name);
    format!("{}{own}", name.strip_suffix(own).unwrap_or_default().to_ascii_lowercase())
}

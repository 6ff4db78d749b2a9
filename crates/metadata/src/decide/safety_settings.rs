//! Keeps the cluster's safety settings in line with the brokers' properties files (REPL-12).
//!
//! The controller elects leaders by `min.insync.replicas`, `unclean.leader.election.enable` and `millrace.durability`,
//! so each has one value in the metadata. A cluster is formed with the values of its first controller. Until an
//! operator sets such a value, the brokers' files replace it. One wrong file must not change the whole cluster, so
//! a change needs two brokers, unless the cluster has only one.

use std::cmp::Reverse;

use millrace_model::SafetySetting;

use super::Draft;
use crate::image::Image;
use crate::record::Record;

impl Draft {
    /// Stores the values on which the registered brokers agree, and changes the partitions accordingly.
    pub(super) fn follow_broker_files(&mut self) {
        let before = self.image.clone();
        for setting in SafetySetting::ALL {
            if let Some(value) = replacement(&before, setting) {
                self.push(Record::SettingFromFiles { setting, value: Some(value.to_owned()) });
            }
        }
        self.settle_consequences(&before);
    }
}

/// The value that the brokers' files put in the place of the cluster's value, if the two differ.
fn replacement(image: &Image, setting: SafetySetting) -> Option<&str> {
    if !image.follows_files(setting) {
        return None;
    }
    let present = image.stored_value(setting).unwrap_or_else(|| setting.default_value());
    // A file without the setting asks for the default, but never weakens the cluster. The present value may come
    // from the file of a separate controller.
    let without_line = [setting.default_value(), present];
    let without_line = without_line.into_iter().max_by_key(|value| setting.strictness(value))?;
    let mut wishes = Vec::new();
    for broker in image.brokers() {
        // A broker of release 0.5.0 does not register its values.
        wishes.push(match broker.file_defaults.get(setting.name()).map(String::as_str) {
            None => present,
            Some("") => without_line,
            Some(value) => value,
        });
    }
    wishes.sort_by_key(|value| Reverse(setting.strictness(value)));

    // Two brokers ask for the second value or for a stricter one.
    let candidate = *wishes.iter().take(2).next_back()?;
    let is_agreed = wishes.len() == 1 || wishes.windows(2).any(|pair| pair[0] == pair[1]);
    let is_stricter = setting.strictness(candidate) > setting.strictness(present);
    let is_weaker = setting.strictness(candidate) < setting.strictness(present);
    (is_stricter || (is_weaker && is_agreed)).then_some(candidate)
}

//! How a field is encoded. The syntax decides that in proto2 and proto3, and features do in an edition.
//!
//! The features that change the bytes of a record can be set on a field or on its file, and nowhere between.

use super::tree::{Field, File, Label, Setting, Value, flag};

/// The name of the option that holds the features.
pub const FEATURES: &str = "features";

/// The rules for one field.
pub struct Features {
    /// Whether a record that lacks the field means its default value.
    pub is_implicit: bool,
    pub is_required: bool,
    pub is_packed: bool,
    /// Whether a message is written as a group, although it is not declared as one.
    pub is_delimited: bool,
    pub checks_utf8: bool,
}

impl Features {
    pub fn of(field: &Field, file: &File) -> Features {
        if !file.is_edition() {
            return Features {
                is_implicit: file.is_proto3(),
                is_required: field.label == Some(Label::Required),
                is_packed: flag(&field.options, "packed").unwrap_or_else(|| file.is_proto3()),
                is_delimited: false,
                checks_utf8: file.is_proto3(),
            };
        }
        // Editions 2023 and 2024 have the same defaults for these features.
        let value =
            |name| feature(&field.options, name).or_else(|| feature(&file.body.options, name));
        Features {
            is_implicit: value("field_presence") == Some("IMPLICIT"),
            is_required: value("field_presence") == Some("LEGACY_REQUIRED"),
            is_packed: value("repeated_field_encoding") != Some("EXPANDED"),
            is_delimited: value("message_encoding") == Some("DELIMITED"),
            checks_utf8: value("utf8_validation") != Some("NONE"),
        }
    }
}

/// The value in `features.NAME = VALUE` or in `features = { NAME: VALUE }`. Of several, the last holds.
fn feature<'a>(options: &'a [Setting], name: &str) -> Option<&'a str> {
    let features = options.iter().filter(|option| !option.is_custom && option.name == FEATURES);
    features.rev().find_map(|option| match &option.value {
        Value::Part(part) if !part.is_custom && part.name == name => part.value.chars(),
        Value::Map(entries) => entries.iter().find(|(key, _)| key == name)?.1.chars(),
        _ => None,
    })
}

//! The options that Confluent's registry keeps of a descriptor, in the order in which it prints them.
//!
//! It keeps a fixed list of the standard options, and its own `confluent.*_meta`. Other custom
//! options are lost, because it reads a descriptor without the files that declare them.

use std::collections::BTreeMap;
use std::mem::take;

use crate::protobuf::tree::{File, Message, Setting, Value};

/// The names of options, and then those of the fields inside options.
const ORDER: &str = "java_package java_outer_classname java_multiple_files \
    java_generate_equals_and_hash java_string_check_utf8 optimize_for go_package \
    cc_generic_services java_generic_services py_generic_services \
    no_standard_descriptor_accessor allow_alias ctype packed jstype deprecated map_entry \
    cc_enable_arenas objc_class_prefix csharp_namespace swift_prefix php_class_prefix php_namespace \
    php_metadata_namespace ruby_package debug_redact retention targets edition_defaults \
    idempotency_level declaration features feature_support verification \
    confluent.file_meta confluent.message_meta confluent.field_meta confluent.enum_meta \
    confluent.enum_value_meta default json_name \
    field_presence enum_type repeated_field_encoding utf8_validation message_encoding json_format \
    edition_introduced edition_deprecated deprecation_warning edition_removed \
    number full_name type reserved repeated edition key value name doc params tags rules expr sql";

pub fn keep_known_options(file: &mut File) {
    message(&mut file.body);
    for service in &mut file.services {
        options(&mut service.options);
        service.methods.iter_mut().for_each(|method| options(&mut method.options));
    }
}

fn message(owner: &mut Message) {
    options(&mut owner.options);
    let extensions = owner.extends.iter_mut().flat_map(|extend| &mut extend.fields);
    owner.fields.iter_mut().chain(extensions).for_each(|field| options(&mut field.options));
    owner.oneofs.iter_mut().for_each(|oneof| options(&mut oneof.options));
    owner.extension_ranges.iter_mut().for_each(|statement| options(&mut statement.options));
    for declared in &mut owner.enums {
        options(&mut declared.options);
        declared.constants.iter_mut().for_each(|constant| options(&mut constant.options));
    }
    owner.messages.iter_mut().for_each(message);
}

fn options(settings: &mut Vec<Setting>) {
    in_order(settings, |option| &option.name);
    settings.iter_mut().for_each(|option| value(&mut option.value));
    settings.retain(|option| !(option.is_custom && is_empty(&option.value)));
}

fn in_order<T>(items: &mut Vec<T>, name: fn(&T) -> &str) {
    let rank = |item: &T| ORDER.split(' ').position(|known| known == name(item));
    items.retain(|item| rank(item).is_some());
    items.sort_by_cached_key(rank);
}

fn value(whole: &mut Value) {
    let Value::Map(entries) = whole else { return };
    in_order(entries, |(key, _)| key);
    for (key, inner) in entries.iter_mut() {
        match inner {
            Value::List(elements) if key == "params" => *elements = parameters(take(elements)),
            Value::List(elements) => {
                elements.iter_mut().for_each(value);
                elements.retain(|element| !is_empty(element));
            }
            _ => {}
        }
    }
    entries.retain(|(_, inner)| !is_empty(inner));
}

fn is_empty(value: &Value) -> bool {
    matches!(value, Value::Map(entries) if entries.is_empty())
        || matches!(value, Value::List(elements) if elements.is_empty())
}

/// Each parameter once, with both its key and its value.
fn parameters(elements: Vec<Value>) -> Vec<Value> {
    let mut printed = Vec::new();
    let mut positions = BTreeMap::new();
    for element in elements {
        let Value::Map(entries) = element else { continue };
        let mut pair = ["key", "value"].map(|name| {
            let found = entries.iter().find(|(known, _)| known == name).cloned();
            found.unwrap_or_else(|| (name.to_owned(), Value::text(b"")))
        });
        let position = *positions.entry(pair[0].1.clone()).or_insert(printed.len());
        // Confluent prints the value first for these two.
        if matches!(pair[0].1.chars(), Some("precision" | "scale")) {
            pair.reverse();
        }
        match printed.get_mut(position) {
            Some(earlier) => *earlier = Value::Map(pair.into()),
            None => printed.push(Value::Map(pair.into())),
        }
    }
    printed
}

//! The rules of Protobuf that the library's linker leaves out, trusts, or checks in cubic time.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;

use protox::prost_reflect::prost_types::field_descriptor_proto::Label;
use protox::prost_reflect::prost_types::{
    DescriptorProto, EnumDescriptorProto, FileDescriptorProto,
};

use super::schema::{Scalar, full_name, is_map_entry};
use crate::error::SchemaError;
use crate::limits::MAX_RANGES;

/// Checks a file that is parsed and not yet linked.
pub fn check(file: &FileDescriptorProto) -> Result<(), SchemaError> {
    let package = full_name("", file.package())?;
    check_types(&package, &file.message_type, &file.enum_type, file.syntax() == "proto3")
}

fn check_types(
    scope: &str,
    messages: &[DescriptorProto],
    enums: &[EnumDescriptorProto],
    is_proto3: bool,
) -> Result<(), SchemaError> {
    for declared in enums {
        let name = full_name(scope, declared.name())?;
        let ranges = declared.reserved_range.iter().map(|range| range.start()..=range.end());
        let values = Vec::from_iter(declared.value.iter().map(|value| value.name()));
        check_reserved(&name, &Vec::from_iter(ranges), &declared.reserved_name, &values)?;
        if declared.value.first().is_none_or(|first| is_proto3 && first.number() != 0) {
            return Err(invalid(&name, "an enum needs a first value, whose number is 0 in proto3"));
        }
    }
    for declared in messages {
        let name = full_name(scope, declared.name())?;
        // The linker finds the types of options by these names, and trusts their fields.
        if scope == "google.protobuf" && name.ends_with("Options") {
            return Err(invalid(&name, "this name is built in; import its file instead"));
        }
        let reserved = declared.reserved_range.iter().map(|range| (range.start(), range.end()));
        let extended = declared.extension_range.iter().map(|range| (range.start(), range.end()));
        let ranges = reserved.chain(extended).map(|(start, end)| start..=end.saturating_sub(1));
        let fields = Vec::from_iter(declared.field.iter().map(|field| field.name()));
        check_reserved(&name, &Vec::from_iter(ranges), &declared.reserved_name, &fields)?;
        if is_map_entry(declared) && !has_key_and_value(declared) {
            return Err(invalid(&name, "this is no entry of a map; write map<K, V> instead"));
        }
        check_types(&name, &declared.nested_type, &declared.enum_type, is_proto3)?;
    }
    Ok(())
}

fn check_reserved(
    owner: &str,
    ranges: &[RangeInclusive<i32>],
    reserved: &[String],
    used: &[&str],
) -> Result<(), SchemaError> {
    if ranges.len() > MAX_RANGES {
        let why = format!("in {owner}: over {MAX_RANGES} ranges of numbers; join some with `to`");
        return Err(SchemaError::too_large(why));
    }
    for (position, range) in ranges.iter().enumerate() {
        let start = range.start();
        let overlaps =
            |other: &RangeInclusive<i32>| start <= other.end() && other.start() <= range.end();
        if range.is_empty() || ranges[..position].iter().any(overlaps) {
            return Err(invalid(
                owner,
                &format!("the range from {start} is empty or overlaps another"),
            ));
        }
    }
    let mut names = BTreeSet::new();
    names.extend(reserved.iter().map(String::as_str));
    match used.iter().find(|name| names.contains(**name)) {
        Some(name) => Err(invalid(owner, &format!("the name {name} is reserved; choose another"))),
        None => Ok(()),
    }
}

fn has_key_and_value(entry: &DescriptorProto) -> bool {
    let [key, value] = &entry.field[..] else { return false };
    [key.number(), value.number()] == [1, 2]
        && ![key.label(), value.label()].contains(&Label::Repeated)
        && key.type_name.is_none()
        && ![Scalar::Double, Scalar::Float, Scalar::Bytes].contains(&key.r#type())
        && entry.nested_type.is_empty()
        && entry.enum_type.is_empty()
}

fn invalid(owner: &str, why: &str) -> SchemaError {
    SchemaError::invalid(format!("in {owner}: {why}"))
}

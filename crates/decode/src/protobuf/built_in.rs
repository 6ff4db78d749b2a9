//! The files that a registry knows, so that schemas import them without a reference.

use std::sync::LazyLock;

use protox::file::{File, FileResolver, GoogleFileResolver};
use protox::prost_reflect::prost_types::FileDescriptorProto;

/// The file that describes descriptors and their options.
pub const DESCRIPTOR: &str = "google/protobuf/descriptor.proto";

/// The types of the built-in files, in one file.
pub static TYPES: LazyLock<FileDescriptorProto> =
    LazyLock::new(|| parsed(include_str!("built_in.proto")));

/// The files that are cut out of [`TYPES`]: the name, the types, and the import of `google/protobuf`.
const FILES: [(&str, &[&str], Option<&str>); 18] = [
    ("confluent/type/decimal", &["Decimal"], None),
    ("confluent/type/variant", &["Variant"], None),
    ("google/type/calendar_period", &["CalendarPeriod"], None),
    ("google/type/color", &["Color"], Some("wrappers")),
    ("google/type/date", &["Date"], None),
    ("google/type/datetime", &["DateTime", "TimeZone"], Some("duration")),
    ("google/type/dayofweek", &["DayOfWeek"], None),
    ("google/type/decimal", &["Decimal"], None),
    ("google/type/expr", &["Expr"], None),
    ("google/type/fraction", &["Fraction"], None),
    ("google/type/interval", &["Interval"], Some("timestamp")),
    ("google/type/latlng", &["LatLng"], None),
    ("google/type/money", &["Money"], None),
    ("google/type/month", &["Month"], None),
    ("google/type/phone_number", &["PhoneNumber"], None),
    ("google/type/postal_address", &["PostalAddress"], None),
    ("google/type/quaternion", &["Quaternion"], None),
    ("google/type/timeofday", &["TimeOfDay"], None),
];

/// Whether a Protobuf schema may import the file `name` without a reference.
pub fn is_built_in_import(name: &str) -> bool {
    file(name).is_some()
}

pub fn file(name: &str) -> Option<FileDescriptorProto> {
    match name {
        "confluent/meta.proto" => return Some(parsed(include_str!("meta.proto"))),
        // Confluent's clients for Python and Go have this second name.
        "confluent/types/decimal.proto" => {
            return Some(parsed("import public 'confluent/type/decimal.proto';"));
        }
        _ if name.starts_with("google/protobuf/") => {
            return GoogleFileResolver::new().open_file(name).ok().map(File::into);
        }
        _ => {}
    }
    let (_, types, import) =
        FILES.iter().find(|(stem, ..)| name.strip_suffix(".proto") == Some(stem))?;
    let (owner, _) = name.split_once('/')?;
    let packages = &TYPES.message_type.iter().find(|message| message.name() == owner)?.nested_type;
    let mut package = packages.iter().find(|message| message.name() == "type")?.clone();
    package.nested_type.retain(|message| types.contains(&message.name()));
    package.enum_type.retain(|declared| types.contains(&declared.name()));
    Some(FileDescriptorProto {
        syntax: TYPES.syntax.clone(),
        package: Some(format!("{owner}.type")),
        dependency: Vec::from_iter(import.map(|stem| format!("google/protobuf/{stem}.proto"))),
        message_type: package.nested_type,
        enum_type: package.enum_type,
        ..FileDescriptorProto::default()
    })
}

fn parsed(text: &str) -> FileDescriptorProto {
    let file = File::from_source("built-in", text).expect("the built-in files are valid");
    FileDescriptorProto { source_code_info: None, ..file.into() }
}

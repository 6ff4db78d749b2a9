//! Reads the parts of a descriptor by reflection, which alone sees custom options.

use std::borrow::Cow;

use protox::prost_reflect::{DynamicMessage, Kind, Value};

/// The descriptor of a file, a message, a field and so on. What it lacks is empty.
#[derive(Clone, Copy)]
pub struct DescriptorView<'a>(pub &'a DynamicMessage);

impl<'a> DescriptorView<'a> {
    pub fn get(self, key: &str) -> Option<&'a Value> {
        match self.0.get_field_by_name(key)? {
            Cow::Borrowed(value) => Some(value),
            Cow::Owned(_) => None,
        }
    }

    pub fn text(self, key: &str) -> &'a str {
        self.get(key).and_then(Value::as_str).unwrap_or_default()
    }

    pub fn name(self) -> &'a str {
        self.text("name")
    }

    pub fn number(self, key: &str) -> i32 {
        self.get(key)
            .and_then(|value| value.as_i32().or_else(|| value.as_enum_number()))
            .unwrap_or(0)
    }

    pub fn is(self, key: &str) -> bool {
        self.get(key).and_then(Value::as_bool) == Some(true)
    }

    pub fn list(self, key: &str) -> &'a [Value] {
        self.get(key).and_then(Value::as_list).unwrap_or_default()
    }

    pub fn parts(self, key: &str) -> Vec<DescriptorView<'a>> {
        self.list(key).iter().filter_map(Value::as_message).map(DescriptorView).collect()
    }

    pub fn is_map_entry(self) -> bool {
        self.get("options")
            .and_then(Value::as_message)
            .is_some_and(|set| DescriptorView(set).is("map_entry"))
    }

    /// Each option as `name = value`, in the order of their numbers.
    pub fn options(self) -> Vec<String> {
        let set = self.get("options").and_then(Value::as_message);
        set.map(|set| assignments(set, ["(.", ")"], " = ")).unwrap_or_default()
    }
}

fn assignments(message: &DynamicMessage, brackets: [&str; 2], sign: &str) -> Vec<String> {
    let mut lines = Vec::new();
    let mut add = |name: &str, kind: Kind, value: &Value| {
        lines.extend(literals(value, &kind).iter().map(|text| format!("{name}{sign}{text}")));
    };
    for (field, value) in message.fields() {
        match field.kind() {
            Kind::Message(group) if field.is_group() => add(group.name(), field.kind(), value),
            kind => add(field.name(), kind, value),
        }
    }
    for (extension, value) in message.extensions() {
        add(&brackets.join(extension.full_name()), extension.kind(), value);
    }
    lines
}

/// One literal, or one for each element of a list or map.
fn literals(value: &Value, kind: &Kind) -> Vec<String> {
    vec![match (value, kind) {
        (Value::List(items), _) => {
            return items.iter().flat_map(|item| literals(item, kind)).collect();
        }
        (Value::Map(entries), Kind::Message(entry)) => {
            let kind = entry.map_entry_value_field().kind();
            let mut lines = Vec::from_iter(entries.iter().map(|(key, value)| {
                let key = literals(&key.clone().into(), &kind).concat();
                format!("{{ key: {key}, value: {} }}", literals(value, &kind).concat())
            }));
            lines.sort();
            return lines;
        }
        (Value::Message(message), _) => {
            format!("{{ {} }}", assignments(message, ["[", "]"], ": ").join(", "))
        }
        (Value::EnumNumber(number), Kind::Enum(known)) => known
            .get_value(*number)
            .map_or_else(|| number.to_string(), |name| name.name().to_owned()),
        (Value::String(text), _) => quoted(text),
        (Value::F32(number), _) => format!("{number:?}").to_lowercase(),
        (Value::F64(number), _) => format!("{number:?}").to_lowercase(),
        _ => value.to_string(),
    }]
}

/// A string of the language.
pub fn quoted(text: &str) -> String {
    let mut result = String::from('"');
    for char in text.chars() {
        match char {
            '"' | '\\' => result.extend(['\\', char]),
            _ if char.is_ascii_control() => result.push_str(&format!("\\{:03o}", u32::from(char))),
            _ => result.push(char),
        }
    }
    result + "\""
}

//! Writes how a message's values look as JSON. The crate has this for stored records. Tests have it
//! for all messages: they compare what the codec decoded with what Kafka's own classes held.

use crate::codec::condition;
use crate::names::{camel, field as field_name, snake};
use crate::schema::{Message, Struct};
use crate::types::{differs, generics};

/// The generated part of `src/values.rs`.
pub fn record_values(messages: &[Message]) -> String {
    let mut text = String::new();
    let mut table =
        "/// All schemas of stored records.\npub const RECORD_TYPES: &[RecordType] = &[\n"
            .to_owned();
    let is_stored =
        |message: &&Message| !["request", "response", "header"].contains(&&*message.kind);
    for message in messages.iter().filter(is_stored) {
        let Message { name, api_key, .. } = message;
        let module = format!("messages::{}", snake(name));
        table += &format!(
            "RecordType {{ name: \"{name}\", number: {api_key}, decode: read::<{module}::{name}> }},\n"
        );
        for structure in &message.structs {
            text += &format!(
                "impl Field for {module}::{} {{\n\
                 fn value(&self, v: i16) -> Value {{\nlet mut all = Vec::new();\n",
                structure.name
            );
            for (shown, name, field) in fields(message, structure) {
                text +=
                    &format!("if {shown} {{ all.push((\"{name}\", self.{field}.value(v))); }}\n");
            }
            text += "Value::Object(all)\n}\n}\n";
        }
    }
    text + &table + "];\n"
}

/// For each field: the condition under which it is shown, its name in JSON, and its name in Rust.
fn fields(message: &Message, structure: &Struct) -> impl Iterator<Item = (String, String, String)> {
    structure.fields.iter().map(|field| {
        let mut shown = condition(message, field.versions).unwrap_or_else(|| "true".to_owned());
        if field.tag.is_some() {
            shown += &format!(" && {}", differs(message, field));
        }
        (shown, camel(&field.name), field_name(&field.name))
    })
}

/// The conversions of all messages and the function that knows them by name.
pub fn conversions(messages: &[Message]) -> String {
    let mut text = String::new();
    for message in messages {
        for structure in &message.structs {
            text += &conversion(message, structure);
        }
    }
    text += "/// The values of the message of this name, and its bytes encoded again.\n\
             fn values_of(name: &str, version: i16, input: &[u8]) -> Outcome {\nmatch name {\n";
    for message in messages {
        let name = &message.name;
        let module = snake(&message.name);
        text += &format!("\"{name}\" => outcome::<messages::{module}::{name}>(version, input),\n");
    }
    text += "_ => panic!(\"no message {name}\"),\n}\n}\n";
    text + &sizes(messages)
}

fn conversion(message: &Message, structure: &Struct) -> String {
    let mut text = format!(
        "impl ToJson for messages::{}::{}{} {{\n\
         #[allow(unused_variables)]\n\
         fn to_json(&self, v: i16) -> Value {{\nlet mut object = Map::new();\n",
        snake(&message.name),
        structure.name,
        generics(message, structure),
    );
    for (shown, name, field) in fields(message, structure) {
        text += &format!(
            "if {shown} {{ object.insert(\"{name}\".to_owned(), self.{field}.to_json(v)); }}\n"
        );
    }
    text + "Value::Object(object)\n}\n}\n"
}

/// A table of how large each struct is in memory and how small on the wire.
fn sizes(messages: &[Message]) -> String {
    let mut text = "/// Name, bytes in memory and fewest bytes on the wire of every struct.\n\
                    fn sizes() -> Vec<(&'static str, usize, usize)> {\nvec![\n"
        .to_owned();
    for message in messages {
        for structure in &message.structs {
            let path = format!("messages::{}::{}", snake(&message.name), structure.name);
            text +=
                &format!("(\"{path}\", size_of::<{path}>(), <{path} as ReadWire>::MIN_BYTES),\n");
        }
    }
    text + "]\n}\n"
}

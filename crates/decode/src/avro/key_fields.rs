//! Collects the defaults and aliases by which keys of different versions are compared.

use super::Decoder;
use super::encode::encode_default;
use super::schema::{Field, Schema, Type, TypeId};
use crate::input::Input;
use crate::key_value::KeyFields;
use crate::limits::{MAX_KEY_DEPTH, MAX_KEY_FIELDS};
use crate::output::Output;
use crate::source::Notation;

/// Adds the fields of a schema to those of the newer versions.
pub fn add_key_fields(schema: &Schema, fields: &mut KeyFields) {
    let mut fields_left = MAX_KEY_FIELDS;
    add(schema, schema.root, fields, 0, &mut fields_left);
}

fn add(schema: &Schema, id: TypeId, known: &mut KeyFields, depth: usize, fields_left: &mut usize) {
    if depth > MAX_KEY_DEPTH {
        return;
    }
    match &schema.types[schema.resolved(id)] {
        Type::Record(fields) => {
            for field in fields {
                let Some(left) = fields_left.checked_sub(1) else { return };
                *fields_left = left;
                let default = printed_default(schema, field);
                let inner = known.add(&field.name, &field.aliases, default.as_deref());
                add(schema, field.id, inner, depth + 1, fields_left);
            }
        }
        // An array has no members, so its elements share its entry.
        Type::Array(items) => add(schema, *items, known, depth + 1, fields_left),
        // Without its defaults, a record could look like another branch. So only an optional value is followed.
        Type::Union(branches) => {
            let is_value = |branch: &&TypeId| !matches!(schema.types[**branch], Type::Null);
            let mut values = branches.iter().filter(is_value);
            if let (Some(only), None) = (values.next(), values.next()) {
                add(schema, *only, known, depth + 1, fields_left);
            }
        }
        _ => {}
    }
}

/// A field's default as the decoder prints it, which can differ from its notation in the schema.
fn printed_default(schema: &Schema, field: &Field) -> Option<String> {
    let bytes = encode_default(schema, field)?;
    let notation = Notation::Plain;
    let mut output = Output::for_record(notation);
    // A null is printed differently when it is the whole text.
    output.push(" ").ok()?;
    let mut decoder = Decoder { schema, notation, input: Input(&bytes), output, steps_taken: 0 };
    decoder.value(field.id, 0).ok()?;
    Some(decoder.output.text().to_owned())
}

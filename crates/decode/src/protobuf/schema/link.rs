//! Builds a [`Schema`] from syntax trees.

use std::collections::BTreeSet;
use std::ptr;

use super::{Enum, Field, Kind, Message, Scalar, Schema, json_name};
use crate::protobuf::built_in;
use crate::protobuf::features::Features;
use crate::protobuf::names::{Names, joined};
use crate::protobuf::source::Files;
use crate::protobuf::tree::{self, File, LAST_FIELD, Label, Origin, Value, option};

/// Which nested messages the indexes of a record count.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Counting {
    /// The `message` statements, as Confluent's clients for Java do. Groups follow them.
    Statements,
    /// Groups too, where they stand. Millrace 0.4.0 counted so in a file that it stored as written.
    WithGroups,
    /// Also the entries of maps. Millrace 0.4.0 counted so in a file that it printed from a descriptor.
    Everything,
}

struct Linker<'a> {
    schema: Schema,
    names: &'a Names<'a>,
    counting: Counting,
    added: Vec<&'a File>,
    /// Fields and extensions that wait until all types have an id.
    pending: Vec<Pending<'a>>,
}

struct Pending<'a> {
    file: &'a File,
    scope: String,
    owner: &'a tree::Message,
    /// The id of `owner`, unless it is the body of a file.
    id: Option<usize>,
    /// The ids of the messages of `owner`.
    inner_ids: Vec<usize>,
}

/// Links `files`, the built-in files whose types they use, and the built-in files in `further`.
pub fn link<'a>(
    files: &'a Files,
    names: &'a Names<'a>,
    counting: Counting,
    further: &'a [File],
) -> Schema {
    let schema = Schema {
        package: files.own.package.clone(),
        is_edition: files.own.is_edition(),
        ..Schema::default()
    };
    let mut linker = Linker { schema, names, counting, added: Vec::new(), pending: Vec::new() };
    let exported = files.exported();
    // The first declaration of a name holds, so the order is the reverse of that in `Names`.
    for file in files.all().rev().chain(further) {
        let top_level = linker.add_file(file);
        if ptr::eq(file, exported) {
            linker.schema.top_level = top_level;
        }
    }
    while let Some(pending) = linker.pending.pop() {
        linker.add_fields(&pending);
    }
    let mut schema = linker.schema;
    for message in &mut schema.messages {
        message.fields.sort_by_key(|field| field.number);
        keep_names_distinct(&mut message.fields);
        message.required_fields = message.fields.iter().filter(|field| field.is_required).count();
    }
    schema.index_ambiguity = index_ambiguity(&exported.package, &exported.body);
    schema
}

/// A field goes without its JSON name if another field has that name too. So each key of an object
/// means one field.
fn keep_names_distinct(fields: &mut [Field]) {
    let mut taken = BTreeSet::from_iter(fields.iter().map(|field| field.name.clone()));
    taken.insert("@type".to_owned());
    for field in fields {
        if !taken.insert(field.json_name.clone()) {
            field.json_name.clone_from(&field.name);
        }
    }
}

/// The first message with several `message` statements, of which one follows a message that a field implies.
fn index_ambiguity(scope: &str, owner: &tree::Message) -> Option<String> {
    let is_statement = |inner: &&tree::Message| inner.origin == Origin::Statement;
    let statements = owner.messages.iter().filter(is_statement).count();
    if statements > 1 && owner.messages.iter().take_while(is_statement).count() < statements {
        return Some(scope.to_owned());
    }
    owner.messages.iter().find_map(|inner| index_ambiguity(&joined(scope, &inner.name), inner))
}

impl<'a> Linker<'a> {
    /// Returns the messages at the top of the file, unless the file was added before.
    fn add_file(&mut self, file: &'a File) -> Vec<usize> {
        if self.added.iter().any(|added| ptr::eq(*added, file)) {
            return Vec::new();
        }
        self.added.push(file);
        self.add_types(file, file.package.clone(), &file.body, None)
    }

    /// Gives ids to the types inside `owner`. Returns the messages that indexes count.
    fn add_types(
        &mut self,
        file: &'a File,
        scope: String,
        owner: &'a tree::Message,
        id: Option<usize>,
    ) -> Vec<usize> {
        for declared in &owner.enums {
            let kind = Kind::Enum(self.schema.enums.len());
            self.schema.names.entry(joined(&scope, &declared.name)).or_insert(kind);
            // Of several names for a number, the first holds.
            let mut values = Enum::default();
            for constant in declared.constants.iter().rev() {
                values.names.insert(constant.number, constant.name.clone());
                values.numbers.insert(constant.name.clone(), constant.number);
            }
            self.schema.enums.push(values);
        }
        let inner_ids = Vec::from_iter(
            owner.messages.iter().map(|inner| self.add_message(file, &scope, inner)),
        );
        let with_origin = |wanted: &'static [Origin]| {
            let all = owner.messages.iter().zip(&inner_ids);
            all.filter(|(inner, _)| wanted.contains(&inner.origin)).map(|(_, id)| *id)
        };
        let counted = match self.counting {
            Counting::Statements => {
                with_origin(&[Origin::Statement]).chain(with_origin(&[Origin::Group])).collect()
            }
            Counting::WithGroups => with_origin(&[Origin::Statement, Origin::Group]).collect(),
            Counting::Everything => inner_ids.clone(),
        };
        self.pending.push(Pending { file, scope, owner, id, inner_ids });
        counted
    }

    fn add_message(&mut self, file: &'a File, scope: &str, declared: &'a tree::Message) -> usize {
        let id = self.schema.messages.len();
        let full_name = joined(scope, &declared.name);
        if declared.origin != Origin::Map {
            self.schema.names.entry(full_name.clone()).or_insert(Kind::Message(id));
        }
        self.schema.messages.push(Message {
            full_name: full_name.clone(),
            package_bytes: joined(&file.package, "").len(),
            oneofs: declared.oneofs.iter().map(|oneof| oneof.name.clone()).collect(),
            nested_count: declared.messages.len(),
            is_map_entry: declared.is_map_entry(),
            ..Message::default()
        });
        self.schema.messages[id].nested = self.add_types(file, full_name, declared, Some(id));
        id
    }

    fn add_fields(&mut self, pending: &Pending<'a>) {
        for (position, declared) in pending.owner.fields.iter().enumerate() {
            let Some(mut field) = self.field(pending, declared) else { continue };
            // As in a descriptor, an optional field of proto3 is a oneof of its own.
            let own_oneof = field.is_optional.then_some(pending.owner.oneofs.len() + position);
            field.oneof = declared.oneof.or(own_oneof).map(|index| index as i32);
            if let Some(id) = pending.id {
                self.schema.messages[id].fields.push(field);
            }
        }
        for extend in &pending.owner.extends {
            let Kind::Message(id) = self.resolve(&pending.scope, &extend.extendee) else {
                continue;
            };
            for declared in &extend.fields {
                let Some(field) = self.field(pending, declared) else { continue };
                let name = format!("[{}]", joined(&pending.scope, &field.name));
                self.schema.messages[id].fields.push(Field {
                    json_name: name.clone(),
                    name,
                    ..field
                });
            }
        }
    }

    /// `None` if no record can have the field's number.
    fn field(&mut self, pending: &Pending<'a>, declared: &tree::Field) -> Option<Field> {
        let features = Features::of(declared, pending.file);
        let kind = match (declared.implied, Scalar::named(&declared.type_name)) {
            (Some(position), _) => Kind::Message(pending.inner_ids[position]),
            (None, Some(scalar)) => Kind::Scalar(scalar),
            (None, None) => self.resolve(&pending.scope, &declared.type_name),
        };
        let is_map = declared.implied.is_some() && !declared.is_group;
        // A file's feature does not apply to maps, nor to their values.
        let may_be_group = !pending.owner.is_map_entry()
            && matches!(kind, Kind::Message(id) if !self.schema.messages[id].is_map_entry);
        let chosen_name = option(&declared.options, "json_name").and_then(Value::bytes);
        (1..=LAST_FIELD).contains(&declared.number).then(|| Field {
            number: declared.number.cast_unsigned(),
            name: declared.name.clone(),
            json_name: chosen_name.map_or_else(
                || json_name(&declared.name),
                |name| String::from_utf8_lossy(name).into(),
            ),
            kind,
            is_repeated: is_map || declared.label == Some(Label::Repeated),
            is_required: features.is_required,
            is_group: declared.is_group || features.is_delimited && may_be_group,
            is_packed: features.is_packed,
            is_implicit: features.is_implicit,
            checks_utf8: features.checks_utf8,
            is_optional: pending.file.is_proto3() && declared.label == Some(Label::Optional),
            oneof: None,
        })
    }

    fn resolve(&mut self, scope: &str, name: &str) -> Kind {
        let Some((full_name, declaration)) = self.names.find_type(scope, name) else {
            return Kind::Undefined;
        };
        self.add_file(declaration.file);
        // An `Any` may hold a built-in type that no field names.
        if full_name == "google.protobuf.Any" {
            for file in built_in::FILES.iter() {
                self.add_file(file);
            }
        }
        self.schema.names.get(&full_name).copied().unwrap_or(Kind::Undefined)
    }
}

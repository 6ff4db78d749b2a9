//! A schema of any format, with all that a registry and its clients ask of it.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::OnceLock;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;

use crate::document::{Document, Json, Shape, Style, Wrong};
use crate::error::{DecodeError, Misfit, SchemaError};
use crate::input::Input;
use crate::key_value::KeyFields;
use crate::limits::{MAX_NAME_BYTES, MAX_OUTPUT_BYTES, MAX_REFERENCES, MAX_SCHEMA_BYTES};
use crate::notation::read::has_lone_surrogate;
use crate::output::Output;
use crate::registry::{Sources, split_header, split_record_header};
use crate::source::{Checks, JsonStyle, Notation, Referenced, total_bytes};
use crate::steps::Steps;
use crate::{avro, json_schema, protobuf};

/// The language of a schema.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum SchemaType {
    /// Apache Avro.
    #[default]
    Avro,
    /// A `.proto` file.
    Protobuf,
    /// JSON Schema.
    Json,
}

impl SchemaType {
    /// The value of `schemaType` in the registry's API.
    pub fn name(self) -> &'static str {
        match self {
            SchemaType::Avro => "AVRO",
            SchemaType::Protobuf => "PROTOBUF",
            SchemaType::Json => "JSON",
        }
    }

    /// The type of this name, in any case. The empty name means Avro.
    pub fn from_name(name: &str) -> Option<SchemaType> {
        let mut all = [SchemaType::Avro, SchemaType::Protobuf, SchemaType::Json].into_iter();
        all.find(|kind| name.is_empty() || kind.name().eq_ignore_ascii_case(name))
    }
}

/// A parsed schema with its references.
///
/// Its methods take a key or value as [`SchemaId::of`](crate::SchemaId::of) does: `header` is the
/// record's header that names a schema, and `bytes` are the whole key or value.
pub struct Definition {
    types: Types,
    text: String,
    /// Only a registration with `normalize` needs it. That of Avro is printed with the text.
    normal_form: OnceLock<String>,
    /// Only a Protobuf schema has it.
    given: Option<protobuf::Given>,
    source_bytes: usize,
}

enum Types {
    Avro(avro::Schema),
    Protobuf(protobuf::Schema),
    Json(json_schema::Schema),
}

impl Definition {
    /// Reads a new schema by all rules of its format. Protobuf is text, or a descriptor in Base64.
    /// `references` has the indirect ones too, in any order.
    ///
    /// # Errors
    /// If the schema is invalid, or exceeds a limit.
    pub fn parse(
        kind: SchemaType,
        text: &str,
        references: &[Referenced],
    ) -> Result<Definition, SchemaError> {
        Definition::read(kind, text, references, Checks::Strict)
    }

    /// Reads a schema that a registry has accepted before, perhaps by laxer rules.
    ///
    /// # Errors
    /// If no record could be read with the schema, or it exceeds a limit.
    pub fn parse_stored(
        kind: SchemaType,
        text: &str,
        references: &[Referenced],
    ) -> Result<Definition, SchemaError> {
        Definition::read(kind, text, references, Checks::Forgiving)
    }

    /// Reads what a client has fetched, beginning with [`Sources::with_all_references`].
    ///
    /// # Errors
    /// As [`Definition::parse_stored`].
    pub fn of_sources(sources: &Sources) -> Result<Definition, DecodeError> {
        let kind = SchemaType::from_name(&sources.kind).ok_or_else(|| sources.unknown_kind())?;
        Ok(Definition::parse_stored(kind, &sources.text, &sources.referenced())?)
    }

    fn read(
        kind: SchemaType,
        text: &str,
        references: &[Referenced],
        checks: Checks,
    ) -> Result<Definition, SchemaError> {
        let text = text.trim_start_matches('\u{feff}');
        let references = &distinct(references)?;
        let source_bytes = total_bytes(text, references)?;
        if text.trim().is_empty() {
            return Err(SchemaError::invalid("the schema is empty"));
        }
        let (text, normal_form, given, types) = match kind {
            SchemaType::Avro => {
                let schema = avro::Schema::parse(text, references)?;
                if checks == Checks::Strict {
                    avro::check(&schema)?;
                }
                let max_bytes = MAX_SCHEMA_BYTES - (source_bytes - text.len());
                let [text, normal_form] = avro::texts(&schema, max_bytes);
                (text, normal_form.into(), None, Types::Avro(schema))
            }
            SchemaType::Protobuf => {
                let file = protobuf::File::parse(text, references, checks)?;
                (file.text, OnceLock::new(), Some(file.given), Types::Protobuf(file.schema))
            }
            SchemaType::Json => {
                let schema = json_schema::parse(text, references, checks)?;
                let text = json_schema::print(schema.json(), Style::Compact);
                (text, OnceLock::new(), None, Types::Json(schema))
            }
        };
        Ok(Definition { types, text, normal_form, given, source_bytes })
    }

    /// The language of the schema.
    pub fn kind(&self) -> SchemaType {
        match self.types {
            Types::Avro(_) => SchemaType::Avro,
            Types::Protobuf(_) => SchemaType::Protobuf,
            Types::Json(_) => SchemaType::Json,
        }
    }

    /// What a registry stores: Avro and JSON without spaces, and Protobuf as a `.proto` file.
    pub fn text(&self) -> &str {
        &self.text
    }

    /// A valid schema that is the same for all spellings of this one. It ignores spaces, comments,
    /// the order of attributes, and how names are qualified.
    pub fn normal_form(&self) -> &str {
        self.normal_form.get_or_init(|| {
            if let Types::Json(schema) = &self.types {
                return json_schema::print(schema.json(), Style::Sorted);
            }
            let normal = self.given.as_ref().and_then(protobuf::Given::normal_form);
            normal.unwrap_or_else(|| self.text.clone())
        })
    }

    /// A text that is equal for two schemas exactly if Confluent's registry takes them for one version of a subject.
    pub fn identity(&self) -> String {
        match &self.types {
            Types::Avro(schema) => avro::identity(schema),

            Types::Protobuf(_) | Types::Json(_) => self.text.clone(),
        }
    }

    /// A text that is equal for two schemas exactly if Millrace 0.4.0 took them for one version of a subject.
    /// That release ignored spaces, comments, the order of attributes, and how names are qualified.
    pub fn legacy_identity(&self) -> String {
        match &self.types {
            Types::Avro(schema) => avro::legacy_identity(schema),

            Types::Protobuf(_) => self.given.iter().map(protobuf::Given::legacy_identity).collect(),

            Types::Json(schema) => schema.json().print(Style::Sorted),
        }
    }

    /// The descriptor of a Protobuf file, in Base64. A stored file of an unknown edition has none.
    pub fn serialized(&self) -> Option<String> {
        Some(STANDARD.encode(self.given.as_ref()?.descriptor()?))
    }

    /// Whether this is a Protobuf file with an edition, instead of proto2 or proto3.
    pub fn is_edition(&self) -> bool {
        matches!(&self.types, Types::Protobuf(schema) if schema.is_edition)
    }

    /// About the bytes of memory that the schema takes, as its weight in a cache.
    pub fn weight(&self) -> usize {
        let types = match &self.types {
            Types::Avro(schema) => schema.weight(),
            Types::Protobuf(schema) => schema.weight(),
            Types::Json(schema) => schema.weight(),
        };
        size_of::<Definition>() + types + 6 * self.source_bytes + 2 * self.text.len()
    }

    /// Why this schema cannot read the records of `writer`. Each reason names a path and a remedy.
    /// With `is_lenient`, a JSON Schema may add and remove optional properties freely.
    ///
    /// # Errors
    /// If the check takes all of `steps`, from which it subtracts what it took.
    pub fn cannot_read(
        &self,
        writer: &Definition,
        is_lenient: bool,
        steps: &mut u64,
    ) -> Result<Vec<String>, SchemaError> {
        let left = &mut Steps(*steps);
        let findings = match (&self.types, &writer.types) {
            (Types::Avro(ours), Types::Avro(theirs)) => avro::cannot_read(ours, theirs, left),
            (Types::Protobuf(ours), Types::Protobuf(theirs)) => {
                protobuf::cannot_read(ours, theirs, left)
            }
            (Types::Json(ours), Types::Json(theirs)) => {
                json_schema::cannot_read(ours, theirs, is_lenient, left)
            }
            _ => {
                return Ok(vec![format!(
                    "SCHEMA_TYPE_CHANGED at /: {} cannot read {}; use another subject",
                    self.kind().name(),
                    writer.kind().name()
                )]);
            }
        };
        *steps = left.0;
        Ok(findings?.0)
    }

    /// The name from which the strategies by record name make a subject: Avro's full name, the full
    /// name of the Protobuf message that the record names, or the title of a JSON Schema.
    pub fn record_name(&self, header: Option<&[u8]>, bytes: &[u8]) -> Option<&str> {
        match &self.types {
            Types::Avro(schema) => {
                avro::record_name(schema, split(header, bytes).map_or(&[], |parts| parts.1))
            }
            Types::Protobuf(schema) => Some(&message(schema, header, bytes).ok()?.0.full_name),
            Types::Json(schema) => schema.title.as_deref(),
        }
    }

    /// Checks that a key or value fits the schema, in time that is linear in its size.
    ///
    /// # Errors
    /// If it does not fit, or cannot be checked within the limits.
    pub fn validate(&self, header: Option<&[u8]>, bytes: &[u8]) -> Result<(), Misfit> {
        match &self.types {
            Types::Avro(schema) => avro::validate(schema, split(header, bytes)?.1),
            Types::Protobuf(schema) => {
                let (message, body) = message(schema, header, bytes)?;
                protobuf::validate(schema, message, body)
            }
            Types::Json(_) => self.validate_plain(split(header, bytes)?.1),
        }
    }

    /// Checks that a value without a schema id is JSON that fits this JSON Schema.
    ///
    /// # Errors
    /// As [`Definition::validate`], or if the schema has another format.
    pub fn validate_plain(&self, bytes: &[u8]) -> Result<(), Misfit> {
        let Types::Json(schema) = &self.types else {
            return Err(Misfit(format!("it is {}, and not a JSON Schema", self.kind().name())));
        };
        Ok(json_schema::validate(schema, Document::of_record(bytes)?.root())?)
    }

    /// A value without a schema id as one line of JSON.
    ///
    /// # Errors
    /// If the bytes are not JSON.
    pub fn plain_to_json(bytes: &[u8]) -> Result<String, Misfit> {
        Ok(one_line(Document::of_record(bytes)?.root()))
    }

    /// The defaults and aliases of the fields of a key's `versions`, which must begin with the newest.
    pub fn key_fields(versions: &[&Definition]) -> KeyFields {
        let mut fields = KeyFields::default();
        for version in versions {
            match &version.types {
                Types::Avro(schema) => avro::add_key_fields(schema, &mut fields),
                Types::Json(schema) => fields.add_properties(schema.json()),
                // Protobuf stores neither defaults nor names.
                Types::Protobuf(_) => {}
            }
        }
        fields
    }

    /// The first part of the schema that [`Definition::validate`] cannot check, with its path.
    pub fn unchecked(&self) -> Option<String> {
        let Types::Json(schema) = &self.types else { return None };
        schema.unchecked()
    }

    /// The full name of a Protobuf message whose nested messages get different indexes from different
    /// clients. The text has a `map<K, V>` before one of several, and only some clients count its entry.
    pub fn index_ambiguity(&self) -> Option<String> {
        let Types::Protobuf(schema) = &self.types else { return None };
        schema.index_ambiguity.clone()
    }

    /// The indexes by which records name nested Protobuf messages. Two texts must agree on them to share an id.
    pub fn nested_indexes(&self) -> BTreeMap<&str, usize> {
        let Types::Protobuf(schema) = &self.types else { return BTreeMap::new() };
        protobuf::nested_indexes(schema)
    }

    /// The messages at the top of a Protobuf file; none for other schemas.
    pub fn message_names(&self) -> Vec<&str> {
        let Types::Protobuf(schema) = &self.types else { return Vec::new() };
        protobuf::message_names(schema)
    }

    /// The first bytes of each key or value of this schema, if its id is `id`. In Protobuf they name
    /// `message`, or else the first message of the file.
    ///
    /// # Errors
    /// If the schema has no such message.
    pub fn prefix(&self, id: u32, message: Option<&str>) -> Result<Vec<u8>, Misfit> {
        let mut bytes = [&[0][..], &id.to_be_bytes()].concat();
        match (&self.types, message) {
            (Types::Protobuf(schema), _) => protobuf::write_indexes(schema, message, &mut bytes)?,
            (_, Some(_)) => return Err(Misfit("only a Protobuf schema has messages".to_owned())),
            (_, None) => {}
        }
        Ok(bytes)
    }

    /// The key or value for a JSON text, beginning with what [`Definition::prefix`] returned. In the
    /// plain notation, a member `@type` chooses another Protobuf message than the one in `prefix`.
    ///
    /// # Errors
    /// If the text is no JSON, does not fit the schema, or fits it in several ways.
    pub fn encode(
        &self,
        prefix: &[u8],
        json: &[u8],
        notation: Notation,
    ) -> Result<Vec<u8>, Misfit> {
        let document =
            Document::of_record(json.strip_prefix("\u{feff}".as_bytes()).unwrap_or(json))?;
        let json = document.root();
        let mut bytes = prefix.to_vec();
        if notation == Notation::Plain
            && self.kind() != SchemaType::Json
            && has_lone_surrogate(json.raw())
        {
            return Err(invalid_string(&document));
        }
        match &self.types {
            Types::Avro(schema) => avro::encode(schema, json, notation, &mut bytes)?,
            Types::Protobuf(schema) => {
                let chosen = message(schema, None, prefix)?.0;
                match protobuf::named_message(schema, json).filter(|_| notation == Notation::Plain)
                {
                    Some((named, indexes)) => {
                        bytes.truncate(prefix.len() - split(None, prefix)?.1.len());
                        bytes.extend(indexes);
                        bytes.extend(protobuf::encode_named(schema, named, json)?);
                    }
                    None => bytes.extend(protobuf::encode(schema, chosen, json)?),
                }
            }
            Types::Json(schema) => {
                // What cannot be checked is left to the topic, which may not validate at all.
                if let Err(wrong @ Wrong::Value(..)) = json_schema::validate(schema, json) {
                    return Err(wrong.into());
                }
                bytes.extend(one_line(json).as_bytes());
            }
        }
        Ok(bytes)
    }

    /// A key or value as one line of JSON.
    ///
    /// # Errors
    /// If the bytes cannot be read with the schema, or the text would exceed [`MAX_OUTPUT_BYTES`].
    pub fn to_json(
        &self,
        header: Option<&[u8]>,
        bytes: &[u8],
        style: impl Into<JsonStyle>,
    ) -> Result<String, Misfit> {
        let style @ JsonStyle { notation, .. } = style.into();
        let (_, body) = split(header, bytes)?;
        let decoded = match &self.types {
            Types::Avro(schema) => {
                avro::decode(schema, body, notation, Output::for_record(notation))
            }
            Types::Protobuf(schema) => {
                let (message, body) = message(schema, header, bytes)?;
                protobuf::to_json(schema, message, body, style)
            }
            Types::Json(_) => return Ok(one_line(Document::of_record(body)?.root())),
        };
        match decoded {
            Ok(decoded) if decoded.truncated => {
                Err(Misfit(format!("its JSON has over {MAX_OUTPUT_BYTES} bytes")))
            }
            Ok(decoded) => Ok(decoded.text),
            Err(error) => Err(Misfit(error.to_string())),
        }
    }
}

impl fmt::Debug for Definition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} schema of {} bytes", self.kind().name(), self.text.len())
    }
}

/// Each reference once. Avro does not use their names, so two texts may have one name.
fn distinct<'a>(references: &[Referenced<'a>]) -> Result<Vec<Referenced<'a>>, SchemaError> {
    let mut kept: Vec<Referenced> = Vec::new();
    for reference in references {
        if kept.iter().all(|known| known.name != reference.name || known.text != reference.text) {
            kept.push(*reference);
        }
        if kept.len() > MAX_REFERENCES || reference.name.len() > MAX_NAME_BYTES {
            return Err(SchemaError::too_large(format!(
                "a schema may have {MAX_REFERENCES} references, with names of {MAX_NAME_BYTES} bytes"
            )));
        }
    }
    Ok(kept)
}

/// The JSON without spaces. A text with half a surrogate pair keeps its spelling, which printing would change.
fn one_line(json: Json) -> String {
    if has_lone_surrogate(json.raw()) {
        return json.raw().replace(['\t', '\r', '\n'], " ");
    }
    json.print(Style::Compact)
}

/// The error for the first string that has half a surrogate pair.
fn invalid_string(document: &Document) -> Misfit {
    let mut values = (0..document.root().size()).map(|index| document.at(index));
    let string = values.find(|value| value.is(Shape::String) && has_lone_surrogate(value.raw()));
    let why = "the string is not valid Unicode; an escape such as \\udcff stands for a byte that is not UTF-8";
    Misfit::at(&string.map(Json::path).unwrap_or_default(), why)
}

/// What follows the id in the header, if the header has it, and the bytes without an id.
fn split<'a>(
    header: Option<&'a [u8]>,
    bytes: &'a [u8],
) -> Result<(Option<&'a [u8]>, &'a [u8]), Misfit> {
    match (header.and_then(split_record_header), split_header(bytes)) {
        (Some((_, indexes)), _) => Ok((Some(indexes), bytes)),
        (None, Some((_, body))) => Ok((None, body)),
        (None, None) => Err(Misfit("the bytes name no schema".to_owned())),
    }
}

/// The message that a record names, and its bytes.
fn message<'a, 'b>(
    schema: &'a protobuf::Schema,
    header: Option<&'b [u8]>,
    bytes: &'b [u8],
) -> Result<(&'a protobuf::Message, &'b [u8]), Misfit> {
    let (indexes, body) = split(header, bytes)?;
    let mut body = Input(body);
    let mut apart = indexes.map(|indexes| Input(if indexes.is_empty() { &[0] } else { indexes }));
    let message = protobuf::select(schema, apart.as_mut().unwrap_or(&mut body));
    Ok((message.map_err(|stop| Misfit::of_bytes(&[], stop))?, body.0))
}

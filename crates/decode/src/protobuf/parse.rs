//! Parses a `.proto` text in linear time.
//!
//! The grammar is the union of two: that of Square's Wire, with which Confluent's registry parses,
//! and that of protoc. Wire allows hyphens in names, and protoc allows options on groups.

mod option;
mod reader;

pub use self::option::{default_value, integer};
use self::reader::Reader;
pub use self::reader::unescape;
use super::features::FEATURES;
use super::scalar::{Scalar, json_name};
use super::tree::{
    Constant, Edition, Enum, Extend, ExtensionRanges, Field, File, ImportKind, LAST_FIELD, Label,
    Message, Method, Oneof, Origin, Payload, Range, Reserved, Service, Syntax, Visibility,
};
use crate::error::SchemaError;
use crate::limits::{MAX_NAME_BYTES, MAX_RANGES, MAX_RANGES_WITH_OPTIONS};

type Parsed<T = ()> = Result<T, SchemaError>;

/// How much of a file is read.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Extent {
    Everything,
    /// What the decoding of records needs. Options in brackets or braces are skipped, and any
    /// edition counts as proto3. This reads files that other registries have stored.
    Declarations,
}

struct Parser<'a> {
    reader: Reader<'a>,
    extent: Extent,
    syntax: Option<Syntax>,
}

pub fn parse(text: &str, extent: Extent) -> Parsed<File> {
    let mut parser = Parser { reader: Reader::new(text), extent, syntax: None };
    let mut file = File::default();
    let mut is_first = true;
    while parser.reader.peek()?.is_some() {
        if !parser.reader.accept(';')? {
            parser.file_statement(&mut file, is_first)?;
            is_first = false;
        }
    }
    file.syntax = parser.syntax;
    Ok(file)
}

/// `map<K, V>`, if `key` can be the key of a map.
pub fn map_type(key: &str, value: &str) -> Result<String, String> {
    match Scalar::named(key) {
        None | Some(Scalar::Bytes | Scalar::Double | Scalar::Float) => {
            Err(format!("the key of a map must be an integer, bool or string, not {key}"))
        }
        Some(_) => Ok(format!("map<{key}, {value}>")),
    }
}

impl<'a> Parser<'a> {
    fn file_statement(&mut self, file: &mut File, is_first: bool) -> Parsed {
        match self.reader.first_word()? {
            word @ ("syntax" | "edition") if is_first => self.syntax = Some(self.syntax(word)?),
            word @ ("syntax" | "edition") => {
                return Err(self.reader.error(&format!("{word} must be the first statement")));
            }
            "package" => file.package = self.reader.dotted_name()?,
            "import" => file.imports.push(self.import()?),
            "service" => return self.service().map(|service| file.services.push(service)),
            word => {
                return match self.declaration(word, &mut file.body)? {
                    true => Ok(()),
                    false => Err(self.reader.error(&format!("{word} begins no statement"))),
                };
            }
        }
        self.reader.expect(';')
    }

    /// Reads what follows the `word` that is `syntax` or `edition`.
    fn syntax(&mut self, word: &str) -> Parsed<Syntax> {
        self.reader.expect('=')?;
        match (word, &*self.reader.string()?.chars) {
            ("edition", name) if self.extent == Extent::Everything => {
                let known = Edition::ALL.into_iter().find(|edition| edition.name() == name);
                known.map(Syntax::Edition).ok_or_else(|| self.reader.error(Edition::UNKNOWN))
            }
            ("edition", _) | (_, "proto3") => Ok(Syntax::Proto3),
            (_, "proto2") => Ok(Syntax::Proto2),
            _ => Err(self.reader.error("the syntax must be proto2 or proto3")),
        }
    }

    fn is_edition(&self) -> bool {
        matches!(self.syntax, Some(Syntax::Edition(_)))
    }

    fn import(&mut self) -> Parsed<(ImportKind, String)> {
        let first = self.reader.string_or_word()?;
        let (kind, path) = match &*first {
            "public" => (ImportKind::Public, self.reader.string_or_word()?),
            "weak" => (ImportKind::Weak, self.reader.string_or_word()?),
            // Such a file only declares options, so records are read without it, as without a weak import.
            "option" if self.is_edition() => (ImportKind::Weak, self.reader.string_or_word()?),
            _ => (ImportKind::Plain, first),
        };
        // Wire reads the name as a path, so `./a//b.proto` becomes `a/b.proto`.
        let parts =
            Vec::from_iter(path.split(['/', '\\']).filter(|part| !["", "."].contains(part)));
        let root = if path.starts_with(['/', '\\']) { "/" } else { "" };
        Ok((kind, [root, &parts.join("/")].concat()))
    }

    /// Reads a block in braces. `statement` gets the first word of each statement in it.
    fn block(&mut self, mut statement: impl FnMut(&mut Self, &'a str) -> Parsed) -> Parsed {
        self.reader.expect('{')?;
        self.reader.enter()?;
        while !self.reader.accept('}')? {
            if !self.reader.accept(';')? {
                let word = self.reader.first_word()?;
                statement(self, word)?;
            }
        }
        self.reader.leave();
        Ok(())
    }

    /// Reads a statement that both files and messages have. Returns false if `word` begins none.
    fn declaration(&mut self, word: &str, owner: &mut Message) -> Parsed<bool> {
        match word {
            "option" => owner.options.push(self.option_statement()?),
            "message" => {
                let name = self.reader.word()?;
                owner.messages.push(self.message(name, Origin::Statement)?);
            }
            "enum" => owner.enums.push(self.enumeration()?),
            "extend" => {
                let extend = self.extend(&mut owner.messages)?;
                owner.extends.push(extend);
            }
            _ => return self.type_with_visibility(word, owner),
        }
        Ok(true)
    }

    /// Reads a message or enum after `export` or `local`. Returns false if `word` begins none.
    fn type_with_visibility(&mut self, word: &str, owner: &mut Message) -> Parsed<bool> {
        let visibility = Visibility::ALL.into_iter().find(|known| known.keyword() == word);
        if visibility.is_none() || self.syntax != Some(Syntax::Edition(Edition::Of2024)) {
            return Ok(false);
        }
        if self.reader.accept_word("message")? {
            let name = self.reader.word()?;
            owner.messages.push(Message { visibility, ..self.message(name, Origin::Statement)? });
        } else if self.reader.accept_word("enum")? {
            owner.enums.push(Enum { visibility, ..self.enumeration()? });
        } else {
            return Ok(false);
        }
        Ok(true)
    }

    fn message(&mut self, name: &str, origin: Origin) -> Parsed<Message> {
        let mut message = Message { name: name.to_owned(), origin, ..Message::default() };
        self.block(|parser, word| {
            match word {
                "reserved" => message.reserved.push(parser.reserved()?),
                "extensions" => message.extension_ranges.push(parser.extension_ranges()?),
                "oneof" => parser.oneof(&mut message)?,
                _ if parser.declaration(word, &mut message)? => {}
                _ => message.fields.push(parser.labeled_field(word, &mut message.messages)?),
            }
            Ok(())
        })?;
        let extended = message.extension_ranges.iter().map(|statement| statement.ranges.len());
        self.limit_ranges(&message.reserved, extended.sum())?;
        Ok(message)
    }

    fn oneof(&mut self, owner: &mut Message) -> Parsed {
        let mut oneof = Oneof { name: self.reader.word()?.to_owned(), options: Vec::new() };
        self.block(|parser, word| {
            if word == "option" {
                oneof.options.push(parser.option_statement()?);
            } else {
                let field = parser.field(None, word, &mut owner.messages)?;
                owner.fields.push(Field { oneof: Some(owner.oneofs.len()), ..field });
            }
            Ok(())
        })?;
        owner.oneofs.push(oneof);
        Ok(())
    }

    fn extend(&mut self, messages: &mut Vec<Message>) -> Parsed<Extend> {
        let mut extend = Extend { extendee: self.reader.dotted_name()?, fields: Vec::new() };
        // A descriptor repeats this name for each field.
        if extend.extendee.len() > MAX_NAME_BYTES + 1 {
            return Err(self.reader.over_limit(MAX_NAME_BYTES, "bytes in a name"));
        }
        self.block(|parser, word| {
            extend.fields.push(parser.labeled_field(word, messages)?);
            Ok(())
        })?;
        Ok(extend)
    }

    fn labeled_field(&mut self, word: &str, messages: &mut Vec<Message>) -> Parsed<Field> {
        let is_proto3 = self.syntax == Some(Syntax::Proto3);
        let label = match word {
            "optional" | "required" if self.is_edition() => {
                let why = format!("an edition has no label {word}; use features.field_presence");
                return Err(self.reader.error(&why));
            }
            "optional" => Label::Optional,
            "repeated" => Label::Repeated,
            "required" if is_proto3 => {
                return Err(self.reader.error("proto3 has no required fields"));
            }
            "required" => Label::Required,
            _ if is_proto3 || self.is_edition() || word == "map" => {
                return self.field(None, word, messages);
            }
            _ => {
                let why = format!("expected optional, required or repeated before {word}");
                return Err(self.reader.error(&why));
            }
        };
        let word = self.reader.word()?;
        self.field(Some(label), word, messages)
    }

    /// Reads a field whose type begins with `word`. Adds the message that it implies to `messages`.
    fn field(
        &mut self,
        label: Option<Label>,
        word: &str,
        messages: &mut Vec<Message>,
    ) -> Parsed<Field> {
        let is_map = word == "map" && self.reader.accept('<')?;
        let (type_name, mut entry) = match is_map {
            true if label.is_some() => return Err(self.reader.error("a map cannot have a label")),
            true => self.map_types()?,
            false => (self.reader.rest_of_name(word)?, Vec::new()),
        };
        let name = self.reader.identifier()?.to_owned();
        self.reader.expect('=')?;
        let number = self.number()?;
        let options = self.field_options(&type_name)?;
        let mut field = Field { label, type_name, name, number, options, ..Field::default() };
        field.is_group = field.type_name == "group";
        field.implied = (is_map || field.is_group).then_some(messages.len());
        if field.is_group && self.is_edition() {
            let why = "an edition has no groups; use features.message_encoding";
            return Err(self.reader.error(why));
        }
        if field.is_group {
            messages.push(self.message(&field.name, Origin::Group)?);
            field.type_name.clone_from(&field.name);
            field.name.make_ascii_lowercase();
            return Ok(field);
        }
        if is_map {
            // As in protoc, the key and the value inherit the features of the map.
            let features = field.options.iter().filter(|option| option.name == FEATURES);
            for part in entry.iter_mut().filter(|_| self.is_edition()) {
                part.options.extend(features.clone().cloned());
            }
            let name = json_name(&format!("_{}Entry", field.name));
            messages.push(Message {
                name,
                origin: Origin::Map,
                fields: entry,
                ..Message::default()
            });
        }
        self.reader.expect(';')?;
        Ok(field)
    }

    /// Reads what follows `map<`. Returns the whole type, and the fields of the map's entry.
    fn map_types(&mut self) -> Parsed<(String, Vec<Field>)> {
        let key = self.reader.dotted_name()?;
        self.reader.expect(',')?;
        let value = self.reader.dotted_name()?;
        self.reader.expect('>')?;
        let whole = map_type(&key, &value).map_err(|why| self.reader.error(&why))?;
        let entry = [(1, "key", key), (2, "value", value)].map(|(number, name, type_name)| Field {
            type_name,
            name: name.to_owned(),
            number,
            ..Field::default()
        });
        Ok((whole, entry.into()))
    }

    fn number(&mut self) -> Parsed<i32> {
        let word = self.reader.signed_word()?;
        let number = integer(&word).and_then(|number| i32::try_from(number).ok());
        number.ok_or_else(|| {
            self.reader.error(&format!("expected an integer of 32 bits, not {word}"))
        })
    }

    fn range(&mut self) -> Parsed<Range> {
        let first = self.number()?;
        let last = match self.reader.accept_word("to")? {
            true if self.reader.accept_word("max")? => Some(LAST_FIELD),
            true => Some(self.number()?),
            false => None,
        };
        Ok(Range { first, last })
    }

    fn separated<T>(&mut self, item: impl Fn(&mut Self) -> Parsed<T>) -> Parsed<Vec<T>> {
        let mut items = vec![item(self)?];
        while self.reader.accept(',')? {
            items.push(item(self)?);
        }
        Ok(items)
    }

    fn reserved(&mut self) -> Parsed<Vec<Reserved>> {
        let items = self.separated(|parser| {
            Ok(match parser.reader.peek()? {
                Some('"' | '\'') => Reserved::Name(parser.reader.string()?.chars),
                Some('a'..='z' | 'A'..='Z' | '_')
                    if parser.extent == Extent::Declarations || parser.is_edition() =>
                {
                    Reserved::Name(parser.reader.word()?.to_owned())
                }
                _ => Reserved::Numbers(parser.range()?),
            })
        })?;
        self.reader.expect(';')?;
        Ok(items)
    }

    fn extension_ranges(&mut self) -> Parsed<ExtensionRanges> {
        let ranges = self.separated(Parser::range)?;
        let options = self.bracketed_options()?;
        if !options.is_empty() && ranges.len() > MAX_RANGES_WITH_OPTIONS {
            let what = "ranges with the same options";
            return Err(self.reader.over_limit(MAX_RANGES_WITH_OPTIONS, what));
        }
        self.reader.expect(';')?;
        Ok(ExtensionRanges { ranges, options })
    }

    fn limit_ranges(&self, reserved: &[Vec<Reserved>], further: usize) -> Parsed {
        let ranges = reserved.iter().flatten().filter(|item| matches!(item, Reserved::Numbers(_)));
        if self.extent == Extent::Everything && ranges.count() + further > MAX_RANGES {
            return Err(self
                .reader
                .over_limit(MAX_RANGES, "ranges of numbers; join some with `to`"));
        }
        Ok(())
    }

    fn enumeration(&mut self) -> Parsed<Enum> {
        let mut declared = Enum { name: self.reader.word()?.to_owned(), ..Enum::default() };
        self.block(|parser, word| {
            match word {
                "option" => declared.options.push(parser.option_statement()?),
                "reserved" => declared.reserved.push(parser.reserved()?),
                name => {
                    parser.reader.require_identifier(name)?;
                    parser.reader.expect('=')?;
                    let number = parser.number()?;
                    let options = parser.bracketed_options()?;
                    parser.reader.expect(';')?;
                    declared.constants.push(Constant { name: name.to_owned(), number, options });
                }
            }
            Ok(())
        })?;
        self.limit_ranges(&declared.reserved, 0)?;
        Ok(declared)
    }

    fn service(&mut self) -> Parsed<Service> {
        let mut service = Service { name: self.reader.word()?.to_owned(), ..Service::default() };
        self.block(|parser, word| {
            match word {
                "option" => service.options.push(parser.option_statement()?),
                "rpc" => service.methods.push(parser.method()?),
                _ => return Err(parser.reader.error("expected rpc or option")),
            }
            Ok(())
        })?;
        Ok(service)
    }

    fn method(&mut self) -> Parsed<Method> {
        let name = self.reader.word()?.to_owned();
        let request = self.payload()?;
        if !self.reader.accept_word("returns")? {
            return Err(self.reader.error("expected returns"));
        }
        let response = self.payload()?;
        let mut options = Vec::new();
        if !self.reader.accept(';')? {
            self.block(|parser, word| match word {
                "option" => parser.option_statement().map(|option| options.push(option)),
                _ => Err(parser.reader.error("expected option")),
            })?;
        }
        Ok(Method { name, request, response, options })
    }

    fn payload(&mut self) -> Parsed<Payload> {
        self.reader.expect('(')?;
        let is_stream = self.reader.accept_word("stream")?;
        let type_name = self.reader.dotted_name()?;
        self.reader.expect(')')?;
        Ok(Payload { type_name, is_stream })
    }
}

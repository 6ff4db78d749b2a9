//! Parses options and their values.

use std::collections::BTreeMap;

use super::reader::is_in_word;
use super::{Extent, Parsed, Parser};
use crate::limits::MAX_NAME_PARTS;
use crate::protobuf::scalar::Scalar;
use crate::protobuf::tree::{Setting, Value, option};

impl Parser<'_> {
    /// Reads what follows the word `option`.
    pub(super) fn option_statement(&mut self) -> Parsed<Setting> {
        let option = self.option()?;
        self.reader.expect(';')?;
        Ok(option)
    }

    pub(super) fn bracketed_options(&mut self) -> Parsed<Vec<Setting>> {
        if self.extent == Extent::Declarations && self.reader.peek()? == Some('[') {
            self.reader.skip_enclosed()?;
        }
        if !self.reader.accept('[')? {
            return Ok(Vec::new());
        }
        let options = self.separated(Parser::option)?;
        self.reader.expect(']')?;
        Ok(options)
    }

    /// The options of a field, with `default` and `json_name` moved to the end.
    pub(super) fn field_options(&mut self, type_name: &str) -> Parsed<Vec<Setting>> {
        let mut options = self.bracketed_options()?;
        let default = option(&options, "default").map(|value| default_value(type_name, value));
        let json_name = option(&options, "json_name").map(|value| default_value("string", value));
        options.retain(|option| {
            option.is_custom || !["default", "json_name"].contains(&&*option.name)
        });
        options.extend(default.map(|value| Setting::standard("default", value)));
        options.extend(json_name.map(|value| Setting::standard("json_name", value)));
        Ok(options)
    }

    fn option(&mut self) -> Parsed<Setting> {
        let mut path = match self.name_part()? {
            // An edition has options such as `features.field_presence`.
            (names, false) if self.is_edition() => {
                let names = names.splitn(MAX_NAME_PARTS, '.');
                Vec::from_iter(names.map(|name| (name.to_owned(), false)))
            }
            first => vec![first],
        };
        // After `(outer)`, each part of `.a.b.(c)` is a level of its own.
        while self.reader.accept('.')? || self.reader.peek()? == Some('(') {
            match self.name_part()? {
                (name, true) => path.push((name, true)),
                (names, false) => {
                    path.extend(names.split('.').map(|name| (name.to_owned(), false)))
                }
            }
            if path.len() > MAX_NAME_PARTS + 1 {
                return Err(self.reader.over_limit(MAX_NAME_PARTS, "dots in a name"));
            }
        }
        self.reader.expect('=')?;
        let mut value = self.value()?;
        loop {
            let (name, is_custom) = path.pop().expect("the path has a first part");
            let setting = Setting { name, is_custom, value };
            if path.is_empty() {
                return Ok(setting);
            }
            value = Value::Part(Box::new(setting));
        }
    }

    /// A name, and whether it stands in parentheses.
    fn name_part(&mut self) -> Parsed<(String, bool)> {
        let is_custom = self.reader.accept('(')?;
        let name = self.reader.dotted_name()?;
        if is_custom {
            self.reader.expect(')')?;
        }
        Ok((name.trim_end_matches('.').to_owned(), is_custom))
    }

    fn value(&mut self) -> Parsed<Value> {
        match self.reader.peek()? {
            Some('{' | '[') if self.extent == Extent::Declarations => {
                self.reader.skip_enclosed()?;
                Ok(Value::Map(Vec::new()))
            }
            Some('"' | '\'') if self.extent == Extent::Declarations => {
                while matches!(self.reader.peek()?, Some('"' | '\'')) {
                    self.reader.skip_enclosed()?;
                }
                Ok(Value::text(b""))
            }
            Some('{') => self.map('{', '}'),
            Some('<') => self.map('<', '>'),
            Some('[') => self.list(),
            Some('"' | '\'') => self.reader.string().map(Value::Text),
            Some('0'..='9' | '-' | '+') => self.reader.signed_word().map(Value::Number),
            _ => self.reader.signed_word().map(Value::Word),
        }
    }

    fn list(&mut self) -> Parsed<Value> {
        self.reader.expect('[')?;
        self.reader.enter()?;
        let mut elements = Vec::new();
        while !self.reader.accept(']')? {
            elements.push(self.value()?);
            if self.reader.peek()? != Some(']') {
                self.reader.expect(',')?;
            }
        }
        self.reader.leave();
        Ok(Value::List(elements))
    }

    /// The values of a key that occurs several times become one list.
    fn map(&mut self, open: char, close: char) -> Parsed<Value> {
        self.reader.expect(open)?;
        self.reader.enter()?;
        let mut entries: Vec<(String, Value)> = Vec::new();
        let mut positions = BTreeMap::new();
        while !self.reader.accept(close)? {
            let key = self.key()?;
            if !matches!(self.reader.peek()?, Some('{' | '<' | '[')) {
                self.reader.expect(':')?;
            }
            let value = self.value()?;
            let position = *positions.entry(key.clone()).or_insert(entries.len());
            if let Some((_, earlier)) = entries.get_mut(position) {
                let mut list = std::mem::replace(earlier, Value::List(Vec::new())).into_elements();
                list.extend(value.into_elements());
                *earlier = Value::List(list);
            } else {
                entries.push((key, value));
            }
            if !self.reader.accept(',')? {
                self.reader.accept(';')?;
            }
        }
        self.reader.leave();
        Ok(Value::Map(entries))
    }

    fn key(&mut self) -> Parsed<String> {
        if !self.reader.accept('[')? {
            return Ok(self.name_part()?.0);
        }
        let mut name = self.reader.dotted_name()?;
        // The type URL of an `Any`.
        while self.reader.accept('/')? {
            name.extend(["/", &self.reader.dotted_name()?]);
        }
        self.reader.expect(']')?;
        Ok(format!("[{name}]"))
    }
}

/// A field's default as Confluent prints it: in quotes only for a string. A default that could not
/// be parsed again without quotes keeps them.
pub fn default_value(type_name: &str, written: &Value) -> Value {
    let (Some(chars), Some(bytes)) = (written.chars(), written.bytes()) else {
        return written.clone();
    };
    let is_word = !["", "-"].contains(&chars) && chars.chars().all(is_in_word);
    match Scalar::named(type_name) {
        Some(Scalar::String) if matches!(written, Value::Text(_)) => written.clone(),
        Some(Scalar::String) => Value::text(bytes),
        _ if !is_word || chars.as_bytes() != bytes => Value::Bytes(bytes.to_vec()),
        None | Some(Scalar::Bool) => Value::Word(chars.to_owned()),
        Some(_) => Value::Number(chars.to_owned()),
    }
}

/// A decimal, hexadecimal or octal integer.
pub fn integer(word: &str) -> Option<i128> {
    let digits = word.strip_prefix('-').unwrap_or(word);
    let magnitude = match digits.as_bytes() {
        [b'0', b'x' | b'X', ..] => u64::from_str_radix(&digits[2..], 16),
        [b'0', ..] => u64::from_str_radix(digits, 8).or_else(|_| digits.parse()),
        _ => digits.parse(),
    };
    let magnitude = i128::from(magnitude.ok()?);
    Some(if word.starts_with('-') { -magnitude } else { magnitude })
}

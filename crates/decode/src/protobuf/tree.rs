//! The syntax tree of a `.proto` file. Names are as the file writes them, and comments are gone.

/// The highest number of a field, which a file writes as `max`.
pub const LAST_FIELD: i32 = (1 << 29) - 1;

#[derive(Clone, Debug, Default)]
pub struct File {
    pub syntax: Option<Syntax>,
    /// Empty if the file has no package.
    pub package: String,
    pub imports: Vec<(ImportKind, String)>,
    /// The options, messages, enums and extensions at the top of the file.
    pub body: Message,
    pub services: Vec<Service>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Syntax {
    Proto2,
    Proto3,
    Edition(Edition),
}

/// The numbers are those of a descriptor.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Edition {
    Of2023 = 1000,
    Of2024 = 1001,
}

/// Whether other files may use a message or enum, since edition 2024. The numbers are those of a descriptor.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Visibility {
    Local = 1,
    Export = 2,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ImportKind {
    Plain,
    Public,
    Weak,
}

#[derive(Clone, Debug, Default)]
pub struct Message {
    pub name: String,
    pub origin: Origin,
    pub visibility: Option<Visibility>,
    pub options: Vec<Setting>,
    /// With the fields of oneofs, in the order of the file.
    pub fields: Vec<Field>,
    pub oneofs: Vec<Oneof>,
    /// With the messages that maps and groups imply, in the order of the file.
    pub messages: Vec<Message>,
    pub enums: Vec<Enum>,
    pub extends: Vec<Extend>,
    /// One list for each `reserved` statement.
    pub reserved: Vec<Vec<Reserved>>,
    pub extension_ranges: Vec<ExtensionRanges>,
}

/// What declares a message.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Origin {
    /// A `message` statement.
    #[default]
    Statement,
    /// A field of the type `map<K, V>`.
    Map,
    /// A `group` field.
    Group,
}

#[derive(Clone, Debug, Default)]
pub struct Field {
    pub label: Option<Label>,
    /// A scalar, the name of a message or enum, or `map<K, V>`.
    pub type_name: String,
    pub name: String,
    pub number: i32,
    /// `default` and `json_name` come last.
    pub options: Vec<Setting>,
    /// An index of the enclosing message's `oneofs`.
    pub oneof: Option<usize>,
    /// For a map or group of a text, an index of the enclosing message's `messages`.
    pub implied: Option<usize>,
    pub is_group: bool,
}

/// The numbers are those of a descriptor.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Label {
    Optional = 1,
    Required = 2,
    Repeated = 3,
}

#[derive(Clone, Debug, Default)]
pub struct Oneof {
    pub name: String,
    pub options: Vec<Setting>,
}

#[derive(Clone, Debug, Default)]
pub struct Extend {
    pub extendee: String,
    pub fields: Vec<Field>,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Reserved {
    Numbers(Range),
    Name(String),
}

/// One number, or the numbers up to and including `last`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Range {
    pub first: i32,
    pub last: Option<i32>,
}

/// An `extensions` statement.
#[derive(Clone, Debug)]
pub struct ExtensionRanges {
    pub ranges: Vec<Range>,
    pub options: Vec<Setting>,
}

#[derive(Clone, Debug, Default)]
pub struct Enum {
    pub name: String,
    pub visibility: Option<Visibility>,
    pub options: Vec<Setting>,
    pub constants: Vec<Constant>,
    pub reserved: Vec<Vec<Reserved>>,
}

#[derive(Clone, Debug)]
pub struct Constant {
    pub name: String,
    pub number: i32,
    pub options: Vec<Setting>,
}

#[derive(Clone, Debug, Default)]
pub struct Service {
    pub name: String,
    pub options: Vec<Setting>,
    pub methods: Vec<Method>,
}

#[derive(Clone, Debug)]
pub struct Method {
    pub name: String,
    pub request: Payload,
    pub response: Payload,
    pub options: Vec<Setting>,
}

#[derive(Clone, Debug)]
pub struct Payload {
    pub type_name: String,
    pub is_stream: bool,
}

/// An option with its value.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Setting {
    pub name: String,
    /// Whether the name stands in parentheses.
    pub is_custom: bool,
    pub value: Value,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Value {
    Text(Text),
    /// A default of `bytes` that needs quotes.
    Bytes(Vec<u8>),
    Number(String),
    /// `true`, `false`, or the name of an enum's constant.
    Word(String),
    List(Vec<Value>),
    /// Each key occurs once. The name of an extension stands in brackets.
    Map(Vec<(String, Value)>),
    /// What follows the dot in `(outer).inner = 1`.
    Part(Box<Setting>),
}

/// A string, read in both ways that exist. They differ for escapes such as `\303` and `\u00e4`.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Text {
    /// As Confluent's registry reads it, with one character for each escape.
    pub chars: String,
    /// As protoc reads it.
    pub bytes: Vec<u8>,
}

impl File {
    pub fn is_proto3(&self) -> bool {
        self.syntax == Some(Syntax::Proto3)
    }

    pub fn is_edition(&self) -> bool {
        matches!(self.syntax, Some(Syntax::Edition(_)))
    }

    pub fn has_import(&self, path: &str) -> bool {
        self.imports.iter().any(|(_, imported)| imported == path)
    }
}

impl Edition {
    pub const ALL: [Edition; 2] = [Edition::Of2023, Edition::Of2024];

    /// Why a file with any other edition is refused.
    pub const UNKNOWN: &str = "the edition is not supported; use 2023, 2024, proto2 or proto3";

    pub fn name(self) -> &'static str {
        match self {
            Edition::Of2023 => "2023",
            Edition::Of2024 => "2024",
        }
    }
}

impl Visibility {
    pub const ALL: [Visibility; 2] = [Visibility::Local, Visibility::Export];

    pub fn keyword(self) -> &'static str {
        match self {
            Visibility::Local => "local",
            Visibility::Export => "export",
        }
    }
}

impl Message {
    /// A text may also write the entry of a map out, with the option `map_entry`.
    pub fn is_map_entry(&self) -> bool {
        self.origin == Origin::Map || flag(&self.options, "map_entry") == Some(true)
    }

    /// The fields outside oneofs, and the fields of each oneof.
    pub fn fields_by_oneof(&self) -> (Vec<&Field>, Vec<Vec<&Field>>) {
        let mut plain = Vec::new();
        let mut members = vec![Vec::new(); self.oneofs.len()];
        for field in &self.fields {
            field.oneof.map_or(&mut plain, |index| &mut members[index]).push(field);
        }
        (plain, members)
    }
}

impl Range {
    /// The shortest way to write the numbers from `first` to `last`.
    pub fn of(first: i32, last: i32) -> Range {
        Range { first, last: (first != last).then_some(last) }
    }

    pub fn last_number(self) -> i32 {
        self.last.unwrap_or(self.first)
    }
}

impl Setting {
    pub fn standard(name: &str, value: Value) -> Setting {
        Setting { name: name.to_owned(), is_custom: false, value }
    }
}

impl Value {
    pub fn text(bytes: &[u8]) -> Value {
        Value::Text(Text { chars: String::from_utf8_lossy(bytes).into(), bytes: bytes.to_vec() })
    }

    /// The characters of a string, number or word.
    pub fn chars(&self) -> Option<&str> {
        match self {
            Value::Text(Text { chars, .. }) | Value::Number(chars) | Value::Word(chars) => {
                Some(chars)
            }
            _ => None,
        }
    }

    /// The bytes of a string, number or word.
    pub fn bytes(&self) -> Option<&[u8]> {
        match self {
            Value::Text(Text { bytes, .. }) | Value::Bytes(bytes) => Some(bytes),
            _ => self.chars().map(str::as_bytes),
        }
    }

    /// The elements of a list, or else the value itself.
    pub fn into_elements(self) -> Vec<Value> {
        match self {
            Value::List(elements) => elements,
            single => vec![single],
        }
    }
}

/// The value of the standard option `name`. Of several, the last holds.
pub fn option<'a>(options: &'a [Setting], name: &str) -> Option<&'a Value> {
    let found = options.iter().rfind(|option| !option.is_custom && option.name == name);
    found.map(|option| &option.value)
}

pub fn flag(options: &[Setting], name: &str) -> Option<bool> {
    option(options, name)?.chars().map(|word| word.eq_ignore_ascii_case("true"))
}

//! The types that a descriptor gives a field, and the JSON name of a field.

/// The numbers are those of a descriptor.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scalar {
    Double = 1,
    Float,
    Int64,
    Uint64,
    Int32,
    Fixed64,
    Fixed32,
    Bool,
    String,
    Group,
    Message,
    Bytes,
    Uint32,
    Enum,
    Sfixed32,
    Sfixed64,
    Sint32,
    Sint64,
}

const NAMES: [(Scalar, &str); 18] = [
    (Scalar::Double, "double"),
    (Scalar::Float, "float"),
    (Scalar::Int64, "int64"),
    (Scalar::Uint64, "uint64"),
    (Scalar::Int32, "int32"),
    (Scalar::Fixed64, "fixed64"),
    (Scalar::Fixed32, "fixed32"),
    (Scalar::Bool, "bool"),
    (Scalar::String, "string"),
    (Scalar::Group, "group"),
    (Scalar::Message, "message"),
    (Scalar::Bytes, "bytes"),
    (Scalar::Uint32, "uint32"),
    (Scalar::Enum, "enum"),
    (Scalar::Sfixed32, "sfixed32"),
    (Scalar::Sfixed64, "sfixed64"),
    (Scalar::Sint32, "sint32"),
    (Scalar::Sint64, "sint64"),
];

impl Scalar {
    /// The type that a field declares with `word`, unless `word` names a message or an enum.
    pub fn named(word: &str) -> Option<Scalar> {
        let (scalar, _) = NAMES.iter().find(|(_, name)| *name == word)?;
        (!matches!(scalar, Scalar::Group | Scalar::Message | Scalar::Enum)).then_some(*scalar)
    }

    pub fn numbered(number: i32) -> Option<Scalar> {
        NAMES.iter().map(|(scalar, _)| *scalar).find(|scalar| *scalar as i32 == number)
    }
}

/// The word of the language for a type.
pub fn scalar_name(scalar: Scalar) -> &'static str {
    NAMES[scalar as usize - 1].1
}

/// `order_id` becomes `orderId`.
pub fn json_name(name: &str) -> String {
    let mut words = name.split('_');
    let mut result = words.next().unwrap_or_default().to_owned();
    for mut letters in words.map(str::chars) {
        result.extend(letters.next().map(|first| first.to_ascii_uppercase()));
        result.push_str(letters.as_str());
    }
    result
}

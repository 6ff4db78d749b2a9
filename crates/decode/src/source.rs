//! What the parsers of all three formats are given.

/// The text of a schema that another schema refers to, directly or through others.
#[derive(Clone, Copy, Debug)]
pub struct Referenced<'a> {
    /// The name of the type, the imported file, or the URL after `$ref`.
    pub name: &'a str,
    /// The text as the registry stores it.
    pub text: &'a str,
}

/// How closely a schema is checked.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Checks {
    /// By all rules of its format, because it is new.
    Strict,
    /// As far as its use needs, because a registry has accepted it before.
    Forgiving,
}

/// How a record is written as JSON. Only Avro has two ways.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Notation {
    /// For people: a union is the value of its branch, bytes are Base64, and times are text.
    Plain,
    /// The JSON encoding of Avro's specification, which the REST proxy uses: a union is an object
    /// that names its branch, bytes are characters, and logical types have no effect.
    Standard,
}

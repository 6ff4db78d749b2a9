//! The kinds of incompatible changes, with their messages.

use super::given::Subschema;
use crate::steps::Exhausted;

/// The name of a kind of change, and its sentence with `{}` for a name.
pub type Change = (&'static str, &'static str);

pub const TYPE: Change = ("TYPE_NARROWED", "the reader refuses the type {}; keep that type");
pub const VALUE: Change = ("ENUM_ARRAY_NARROWED", "the reader lacks {}; keep all values");
pub const KEYWORD: Change =
    ("CONSTRAINT_NARROWED", "the reader's {} is new or stricter; keep the writer's");
pub const CHOICE: Change =
    ("SUM_TYPE_NARROWED", "no alternative reads the writer's {}; keep its alternative");
pub const OVERLAP: Change = (
    "ONE_OF_ALTERNATIVES_OVERLAP",
    "a writer's {} may fit this alternative and another one, and oneOf refuses such a value; use \
     anyOf, give each alternative a required property with its own const, or set the \
     compatibilityPolicy LENIENT",
);
pub const CONDITION: Change = (
    "CONDITION_NARROWED",
    "this branch may refuse a value of the writer; keep the writer's if, then and else, or apply \
     the new condition only to values that the writer refuses",
);
pub const REQUIRED: Change = (
    "REQUIRED_ATTRIBUTE_ADDED",
    "the writer may leave out {}; keep it optional, or give it a default",
);
pub const ADDED: Change = (
    "PROPERTY_ADDED_TO_OPEN_CONTENT_MODEL",
    "the writer allows any value for {}; use \"additionalProperties\": false from the first \
     version on, or set the compatibilityPolicy LENIENT",
);
pub const REMOVED: Change = (
    "PROPERTY_REMOVED_FROM_CLOSED_CONTENT_MODEL",
    "the reader refuses the property {}; keep it, or allow additional properties",
);
pub const CLOSED: Change = (
    "ADDITIONAL_PROPERTIES_NARROWED",
    "the reader refuses additional properties of the writer; keep them allowed",
);

#[derive(Clone, Copy)]
pub enum Failure<'a> {
    /// With the reader's subschema.
    Changed(Subschema<'a>, &'static Change, &'a str),
    Exhausted,
}

pub type Verdict<'a, T = ()> = Result<T, Failure<'a>>;

impl From<Exhausted> for Failure<'_> {
    fn from(_: Exhausted) -> Self {
        Failure::Exhausted
    }
}

/// Whether a proof was found. Only the end of the steps remains an error.
pub fn passes(verdict: Verdict) -> Verdict<bool> {
    match verdict {
        Err(Failure::Changed(..)) => Ok(false),
        verdict => verdict.map(|()| true),
    }
}

pub fn unless<'a>(
    is_kept: bool,
    read: Subschema<'a>,
    change: &'static Change,
    name: &'a str,
) -> Verdict<'a> {
    if is_kept { Ok(()) } else { Err(Failure::Changed(read, change, name)) }
}

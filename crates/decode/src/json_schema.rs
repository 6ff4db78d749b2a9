//! JSON Schema, in the drafts 4, 6, 7, 2019-09 and 2020-12. A schema that names none is of draft 7.
//!
//! `$ref` finds only the schema itself and its references: nothing is fetched. A keyword that cannot
//! be checked in bounded time leaves the schema valid, and refuses each record that meets it.

mod address;
mod compatible;
mod node;
mod parse;
mod pattern;
#[cfg(test)]
mod tests;
mod text;
mod validate;

pub use self::compatible::cannot_read;
pub use self::node::Schema;
pub use self::parse::parse;
pub use self::text::print;
pub use self::validate::validate;

//! Share groups over the wire: their members, their records, and their dead letters.

mod dead_letters;
mod members;
pub mod offsets;
mod records;
pub mod worker;

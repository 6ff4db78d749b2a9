//! The decisions of a tier. They get what they need as arguments, and touch neither store nor clock.

pub mod confirmation;
pub mod epochs;
pub mod garbage;
pub mod owner;
pub mod plan;
pub(crate) mod prefetch;
pub mod retention;

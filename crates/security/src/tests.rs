//! Both sides against each other, against the examples of the RFCs, and against known mistakes.

mod jaas;
mod names;
mod passwords;
mod tokens;

//! The coordinator's rules and refusals, as scripts (see [`script`]).

mod records;
mod refusals;
mod rules;
mod script;

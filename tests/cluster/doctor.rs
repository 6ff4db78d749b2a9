//! `millrace doctor` finds nothing on a healthy cluster under load, and each problem that is planted.
//! The tests then follow the advice, and see the finding go.

mod addresses;
mod advice;
mod flapping;
mod machines;
mod mistakes;
pub mod patient;

//! `millrace doctor` finds nothing on a healthy cluster under load, and each problem that is planted.
//! The tests then follow the advice, and see the finding go.

mod addresses;
mod advice;
mod flapping;
mod machines;
mod master_keys;
mod mistakes;
mod notes;
pub mod patient;

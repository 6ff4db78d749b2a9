//! `millrace doctor` finds nothing on a healthy cluster under load, and each problem that is planted.

mod flapping;
mod machines;
mod mistakes;
pub mod patient;

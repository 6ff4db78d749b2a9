//! `millrace doctor` finds nothing on a healthy cluster under load, and each problem that is planted.

#[path = "doctor/machines.rs"]
mod machines;
#[path = "doctor/mistakes.rs"]
mod mistakes;
#[path = "doctor/patient.rs"]
mod patient;

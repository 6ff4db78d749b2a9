//! Logins over HTTP.

pub mod guard;
pub mod sessions;

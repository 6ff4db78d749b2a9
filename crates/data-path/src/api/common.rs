//! What the handlers of several APIs share, and the way of a request to its handler.

pub mod authorized;
pub mod dispatch;
pub mod errors;
pub mod fields;
pub mod internal;
pub mod mirrors;
pub mod mqtt_topics;
pub mod partition_reader;
pub mod rights;
pub mod room;
pub mod share_sessions;

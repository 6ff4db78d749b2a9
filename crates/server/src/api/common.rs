//! What the handlers of several APIs share, and the way of a request to its handler.

pub(super) mod acls;
pub(super) mod alterations;
pub(super) mod authorized;
pub(super) mod controller_decisions;
pub(super) mod dispatch;
pub(super) mod errors;
pub(super) mod fields;
pub(super) mod groups;
pub(super) mod internal;
pub(super) mod loggers;
pub(super) mod mirrors;
pub(super) mod mutations;
pub(super) mod partition_reader;
pub(super) mod repeats;
pub(super) mod rights;
pub(super) mod room;
pub(super) mod security_decisions;
pub(super) mod share_groups;
pub(super) mod share_sessions;
pub(super) mod share_state;
pub(super) mod table;
pub(super) mod tls_settings;
pub(super) mod tokens;
pub(super) mod transactions;
pub(super) mod voters;

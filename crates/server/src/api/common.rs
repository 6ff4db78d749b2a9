//! What the handlers of several APIs share, and the table of APIs.

pub(super) mod acls;
pub(super) mod alterations;
pub(super) mod controller_decisions;
pub(super) mod exemptions;
pub(super) mod groups;
pub(super) mod loggers;
pub(super) mod mutations;
pub(super) mod repeats;
pub(super) mod security_decisions;
pub(super) mod share_groups;
pub(super) mod share_state;
pub(super) mod table;
pub(super) mod tls_settings;
pub(super) mod tokens;
pub(super) mod transactions;
pub(super) mod voters;

//! What a node tells about itself and its clients.
//!
//! - `metrics`: counted events, and the page for Prometheus;
//! - `client_metrics`: the metrics that clients push;
//! - [`logging`]: the format and the levels of the log.

pub(crate) mod client_metrics;
pub mod logging;
pub(crate) mod metrics;

//! What a node tells about itself and its clients.
//!
//! - `metrics`: the counted events, and the format of the page that `http::scrape` makes;
//! - `client_metrics`: the metrics that clients push;
//! - [`logging`]: the format and the levels of the log.

pub mod client_metrics;
pub mod logging;
pub mod metrics;
pub mod sizes;

pub use metrics::GatewayCounts;

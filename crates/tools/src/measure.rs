//! What the commands that measure a cluster share with `millrace bench`.

mod latencies;
mod letters;
mod metrics;
mod pacer;

pub use latencies::Latencies;
pub use letters::{Pool, letters};
pub(crate) use metrics::{MEBIBYTE, Metrics, ratio};
pub use pacer::Pacer;
pub(crate) use pacer::Throttle;

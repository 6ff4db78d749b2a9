//! What the suites share: load from a stock client, observers, and the verdict at the end.
//!
//! The simulation uses only [`churn`] and [`stored`]. The other modules need the feature `processes`.

pub mod churn;
#[cfg(feature = "processes")]
pub mod counts;
#[cfg(feature = "processes")]
pub mod gap;
#[cfg(feature = "processes")]
pub mod groups;
#[cfg(feature = "processes")]
pub mod load;
#[cfg(feature = "processes")]
pub mod outcome;
#[cfg(feature = "processes")]
pub mod readers;
#[cfg(feature = "processes")]
pub mod report;
#[cfg(feature = "processes")]
pub mod run;
#[cfg(feature = "processes")]
pub mod small_disk;
pub mod stored;
#[cfg(feature = "processes")]
pub mod workload;

#[cfg(feature = "processes")]
pub use outcome::Outcome;
#[cfg(feature = "processes")]
pub use run::{Run, rounds};
#[cfg(feature = "processes")]
pub use small_disk::SmallDisk;
#[cfg(feature = "processes")]
pub use workload::Workload;

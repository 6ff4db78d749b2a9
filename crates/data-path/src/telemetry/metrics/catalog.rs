//! One constant for each row of `catalog.tsv`, made by the build.
//!
//! A misspelt name or a wrong number of labels does not compile. A row that nothing writes is an unused
//! constant, which the lints refuse.

/// A gauge or a counter with so many labels.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Metric<const LABELS: usize>(pub(super) &'static CatalogRow);

/// A histogram with so many labels.
#[derive(Clone, Copy)]
pub struct HistogramMetric<const LABELS: usize>(pub(super) &'static CatalogRow);

/// A row of the catalog. Rows are ordered by their places.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct CatalogRow {
    pub place: usize,
    /// The name without `millrace_` and `_total`.
    pub name: &'static str,
    pub kind: &'static str,
    pub labels: &'static [&'static str],
    pub meaning: &'static str,
}

include!(concat!(env!("OUT_DIR"), "/catalog.rs"));

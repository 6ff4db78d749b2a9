//! `--print-metrics`: those metrics of Kafka's clients that are measured here, under Kafka's names.

use serde_json::Value;

/// The "MB" of Kafka's tools.
pub const MEBIBYTE: f64 = (1 << 20) as f64;

/// A rate or a mean; 0 if there is nothing to divide by.
pub fn ratio(sum: f64, divisor: f64) -> f64 {
    if divisor > 0.0 { sum / divisor } else { 0.0 }
}

/// The metrics of one group. Rates and means cover the whole run.
pub struct Metrics {
    pub group: &'static str,
    /// The name and the value of each metric, sorted by name.
    pub values: Vec<(&'static str, f64)>,
}

impl Metrics {
    /// The table of `ToolsUtils.printMetrics`.
    pub fn table(&self, client_id: &str) -> String {
        let label = |name: &str| format!("{}:{name}:{{client-id={client_id}}}", self.group);
        let width = self.values.iter().map(|(name, _)| label(name).len()).max().unwrap_or(0);
        let head = format!("\n{:width$}   Value", "Metric Name");
        self.values.iter().fold(head, |table, (name, value)| {
            format!("{table}\n{:width$} : {value:.3}", label(name))
        })
    }

    pub fn json(&self) -> Value {
        Value::from_iter(self.values.iter().copied())
    }
}

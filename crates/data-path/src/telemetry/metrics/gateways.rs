//! The numbers of the gateways, which run beside the node and count for themselves.

use super::{Page, catalog};

/// What one gateway has counted; the catalog explains each number.
#[allow(missing_docs, reason = "each field is the metric of the same name")]
#[derive(Default)]
pub struct GatewayCounts {
    pub protocol: &'static str,
    pub connections: u64,
    pub refused_connections: u64,
    pub refused_logins: u64,
    pub written_records: u64,
    pub failed_records: u64,
    pub dropped_messages: u64,
    pub rejected_messages: u64,
    pub slow_subscribers: u64,
}

/// Reads the numbers of the gateways that are on.
pub type GatewayReader = Box<dyn Fn() -> Vec<GatewayCounts> + Send + Sync>;

/// The way to the gateways' numbers, once they have started.
#[derive(Default)]
pub struct GatewayMetrics(std::sync::OnceLock<GatewayReader>);

impl GatewayMetrics {
    /// Has each scrape ask `reader`. Only the first call counts.
    pub fn read_by(&self, reader: GatewayReader) {
        self.0.get_or_init(|| reader);
    }

    /// Adds the numbers of the gateways that are on.
    pub fn write(&self, page: &mut Page) {
        for counts in self.0.get().into_iter().flat_map(|read| read()) {
            for (metric, value) in [
                (catalog::GATEWAY_CONNECTIONS, counts.connections),
                (catalog::GATEWAY_REFUSED_CONNECTIONS, counts.refused_connections),
                (catalog::GATEWAY_REFUSED_LOGINS, counts.refused_logins),
                (catalog::GATEWAY_WRITTEN_RECORDS, counts.written_records),
                (catalog::GATEWAY_FAILED_RECORDS, counts.failed_records),
                (catalog::GATEWAY_DROPPED_MESSAGES, counts.dropped_messages),
                (catalog::GATEWAY_REJECTED_MESSAGES, counts.rejected_messages),
                (catalog::GATEWAY_SLOW_SUBSCRIBERS, counts.slow_subscribers),
            ] {
                page.add(metric, &[&counts.protocol], value);
            }
        }
    }
}

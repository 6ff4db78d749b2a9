//! The metrics of this broker's store.

use std::sync::atomic::Ordering;

use millrace_metadata::Image;

use millrace_data_path::node::Node;
use millrace_data_path::telemetry::metrics::{Page, catalog};

pub(super) fn write(node: &Node, image: &Image, page: &mut Page) {
    let Some(tiers) = node.broker.get().and_then(|broker| broker.partitions.tiers()) else {
        return;
    };
    let metrics = tiers.metrics(image, node.id);
    let counters = metrics.counters;
    page.set(catalog::TIER_BYTES, metrics.led_bytes);
    for (metric, number) in [
        (catalog::TIER_COPY_BYTES, &counters.copy_bytes),
        (catalog::TIER_COPY_REQUESTS, &counters.copy_requests),
        (catalog::TIER_COPY_ERRORS, &counters.copy_errors),
        (catalog::TIER_FETCH_BYTES, &counters.fetch_bytes),
        (catalog::TIER_FETCH_REQUESTS, &counters.fetch_requests),
        (catalog::TIER_FETCH_ERRORS, &counters.fetch_errors),
        (catalog::TIER_DELETE_REQUESTS, &counters.delete_requests),
        (catalog::TIER_DELETE_ERRORS, &counters.delete_errors),
        (catalog::TIER_CACHE_HITS, &counters.cache_hits),
        (catalog::TIER_CACHE_MISSES, &counters.cache_misses),
    ] {
        page.set(metric, number.load(Ordering::Relaxed));
    }
    page.set(catalog::TIER_COPY_LAG_BYTES, metrics.lag_bytes);
    page.set(catalog::TIER_COPY_LAG_SEGMENTS, metrics.lag_segments);
    page.set(catalog::TIER_COPY_LAG_SECONDS, metrics.lag.as_secs());
    page.set(catalog::TIER_DELETE_LAG_OBJECTS, metrics.garbage_objects);
    page.set(catalog::TIER_CACHE_BYTES, metrics.cached_bytes);
    page.set(catalog::TIER_STORE_USABLE, u8::from(metrics.is_store_usable));
    page.set(catalog::TIER_UNREADABLE_OBJECTS, metrics.unreadable_objects);
}

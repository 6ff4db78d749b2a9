//! The settings of the store and of a topic's logs, in the types of `storage`.

#[cfg(test)]
mod tests;

use millrace_config::topic::{self, TopicOverrides};
use millrace_config::{Config, Settings};
use millrace_model::Durability;
use millrace_protocol::compression::Compression;
use millrace_storage::{
    CleanerOptions, LogSettings, Store, StoreOptions, TimestampType, TopicCompression,
};

/// The least memory for keys that a thread needs, as in Kafka.
const MIN_DEDUPE_BYTES: u64 = 1 << 20;

/// The settings of the logs of a topic that has `own` values.
pub fn log_settings(broker: &Settings, own: &TopicOverrides) -> LogSettings {
    let value = |name: &str| topic::value(broker, own, name).unwrap_or_default();
    let long = |name: &str| topic::number::<i64>(broker, own, name);
    let size = |name: &str| topic::number::<u64>(broker, own, name);
    let policies = value("cleanup.policy");
    let has_policy = |name: &str| policies.split(',').any(|policy| policy == name);
    let internal = own.get("internal.segment.bytes").and_then(|text| text.parse().ok());
    LogSettings {
        keeps_markers: false,
        uses_reserve: false,
        segment_bytes: internal.unwrap_or_else(|| size("segment.bytes")),
        segment_ms: long("segment.ms"),
        segment_jitter_ms: long("segment.jitter.ms"),
        index_interval_bytes: size("index.interval.bytes"),
        segment_index_bytes: size("segment.index.bytes"),
        durability: durability(broker, own),
        max_message_bytes: usize::try_from(size("max.message.bytes")).unwrap_or(usize::MAX),
        max_decompressed_message_bytes: topic::number(
            broker,
            own,
            "max.decompressed.message.bytes",
        ),
        timestamp_type: match value("message.timestamp.type").as_str() {
            "LogAppendTime" => TimestampType::LogAppendTime,
            _ => TimestampType::CreateTime,
        },
        timestamp_before_max_ms: long("message.timestamp.before.max.ms"),
        timestamp_after_max_ms: long("message.timestamp.after.max.ms"),
        compression: compression(&value),
        preallocate: value("preallocate") == "true",
        delete: has_policy("delete"),
        compact: has_policy("compact"),
        retention_ms: long("retention.ms"),
        retention_bytes: long("retention.bytes"),
        min_cleanable_ppm: parts_per_million(&value("min.cleanable.dirty.ratio")),
        min_compaction_lag_ms: long("min.compaction.lag.ms"),
        max_compaction_lag_ms: long("max.compaction.lag.ms"),
        delete_retention_ms: long("delete.retention.ms"),
        file_delete_delay_ms: long("file.delete.delay.ms"),
    }
}

/// The compression by the broker; `None` leaves it to producers.
fn compression(value: &dyn Fn(&str) -> String) -> Option<TopicCompression> {
    let codec = match value("compression.type").as_str() {
        "uncompressed" => Compression::None,
        name => Compression::from_name(name)?,
    };
    let level = match codec {
        Compression::Gzip => value("compression.gzip.level").parse().ok(),
        Compression::Zstd => value("compression.zstd.level").parse().ok(),
        Compression::None | Compression::Snappy | Compression::Lz4 => None,
    };
    // -1 is gzip's own default.
    let level = level.filter(|level| codec != Compression::Gzip || *level > 0);
    Some(TopicCompression { codec, level })
}

/// Fills this broker's settings into `base`.
pub fn store_options(config: &Config, base: StoreOptions) -> StoreOptions {
    let broker = &config.settings;
    let recovery_points = broker.millis("log.flush.offset.checkpoint.interval.ms");
    let log_starts = broker.millis("log.flush.start.offset.checkpoint.interval.ms");
    StoreOptions {
        followed_cache_bytes: broker.get("millrace.followed.cache.bytes"),
        tail_budget_bytes: broker.optional("millrace.tail.bytes").unwrap_or(usize::MAX),
        max_open_files: broker.get("millrace.open.files"),
        recovery_threads: broker.get("num.recovery.threads.per.data.dir"),
        max_concurrent_moves: config.moves_at_a_time,
        recovery_checkpoint_interval: recovery_points.min(log_starts),
        high_watermark_checkpoint_interval: broker
            .millis("replica.high.watermark.checkpoint.interval.ms"),
        reserve_bytes: broker.optional("millrace.disk.reserve.bytes"),
        retention_check_interval: broker.millis("log.retention.check.interval.ms"),
        initial_task_delay: broker.millis("log.initial.task.delay.ms"),
        cleaner: cleaner_options(broker),
        producer_expiration: broker.millis("producer.id.expiration.ms"),
        scrub_bytes_per_second: broker.get("millrace.scrub.bytes.per.second"),
        scrub_interval: broker.millis("millrace.scrub.interval.ms"),
        // A log has these until the metadata are known. Its topic may keep more than the defaults.
        default_settings: LogSettings {
            delete: false,
            compact: false,
            ..log_settings(broker, &TopicOverrides::new())
        },
        ..base
    }
}

/// Applies the settings that may change while the store is open.
pub fn reconfigure_store(store: &Store, broker: &Settings) {
    store.set_cleaner(cleaner_options(broker));
    store.set_move_rate(rate(broker.get("replica.alter.log.dirs.io.max.bytes.per.second")));
    store.set_scrub_rate(broker.get("millrace.scrub.bytes.per.second"));
    store.set_producer_expiration(broker.millis("producer.id.expiration.ms"));
}

fn cleaner_options(broker: &Settings) -> CleanerOptions {
    let threads: usize = broker.get("log.cleaner.threads");
    let buffer: u64 = broker.get("log.cleaner.dedupe.buffer.size");
    CleanerOptions {
        enabled: broker.get("log.cleaner.enable"),
        threads,
        dedupe_buffer_bytes: buffer.max(MIN_DEDUPE_BYTES * threads as u64),
        load_factor: broker.get("log.cleaner.io.buffer.load.factor"),
        io_buffer_bytes: broker.get("log.cleaner.io.buffer.size"),
        max_bytes_per_second: broker.get("log.cleaner.io.max.bytes.per.second"),
        backoff: broker.millis("log.cleaner.backoff.ms"),
    }
}

/// A setting of bytes a second; `None` where it limits nothing.
pub fn rate(setting: i64) -> Option<u64> {
    let limit = u64::try_from(setting).ok().filter(|_| setting < i64::MAX);
    limit.map(|limit| limit.max(1))
}

/// The table keeps the ratio between 0 and 1, so the result fits.
fn parts_per_million(ratio: &str) -> u32 {
    (ratio.parse().unwrap_or(0.5_f64) * 1e6).round() as u32
}

/// When a batch is acknowledged. Kafka's flush settings bound the loss at a power cut. If one is set,
/// each batch is synced, which loses nothing.
fn durability(broker: &Settings, own: &TopicOverrides) -> Durability {
    let is_set = |name| topic::value(broker, own, name).is_some_and(|v| v != i64::MAX.to_string());
    if is_set("flush.messages") || is_set("flush.ms") {
        return Durability::Fsync;
    }
    let name = topic::value(broker, own, "millrace.durability");
    name.and_then(|name| name.parse().ok()).unwrap_or_default()
}

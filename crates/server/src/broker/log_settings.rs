//! The settings of the store and of a topic's logs, in the types of `storage`.

#[cfg(test)]
mod tests;

use std::time::Duration;

use millrace_config::topic::{self, TierLimits, TopicOverrides};
use millrace_config::{BudgetPlan, Config, Settings, broker, millis_or_zero, unless_negative};
use millrace_model::{Durability, SchemaChecks, SubjectStrategy, Timestamp};
use millrace_protocol::compression::Compression;
use millrace_storage::{
    CleanerOptions, LogSettings, Store, StoreOptions, TimestampType, TopicCompression,
};

use millrace_data_path::node::budgets::Budgets;

/// The least memory for keys that a thread needs, as in Kafka.
const MIN_DEDUPE_BYTES: u64 = 1 << 20;

/// The settings of the logs of a topic that has `own` values.
pub fn log_settings(settings: &Settings, own: &TopicOverrides) -> LogSettings {
    let policies = topic::text(settings, own, topic::CLEANUP_POLICY);
    let has_policy = |name: &str| policies.split(',').any(|policy| policy == name);
    let internal = own.get(topic::INTERNAL_SEGMENT_BYTES.name).and_then(|text| text.parse().ok());
    // The metadata accepts this setting only together with a tier.
    let is_tiered: bool = topic::get(settings, own, topic::REMOTE_STORAGE_ENABLE);
    let is_copy_disabled: bool = topic::get(settings, own, topic::REMOTE_LOG_COPY_DISABLE);
    let limit = |limits: TierLimits| if is_tiered { limits.local } else { limits.total };
    let restored_at = Timestamp(topic::get(settings, own, topic::MILLRACE_RESTORE_TIME_MS));
    LogSettings {
        tier: None,
        keeps_expired: false,
        is_replicated: false,
        is_compacted_elsewhere: false,
        uses_reserve: false,
        segment_bytes: internal.unwrap_or_else(|| topic::get(settings, own, topic::SEGMENT_BYTES)),
        segment_ms: topic::get(settings, own, topic::SEGMENT_MS),
        segment_jitter_ms: topic::get(settings, own, topic::SEGMENT_JITTER_MS),
        index_interval_bytes: topic::get(settings, own, topic::INDEX_INTERVAL_BYTES),
        segment_index_bytes: topic::get(settings, own, topic::SEGMENT_INDEX_BYTES),
        durability: durability(settings, own),
        max_message_bytes: topic::get(settings, own, topic::MAX_MESSAGE_BYTES),
        max_decompressed_message_bytes: topic::get(
            settings,
            own,
            topic::MAX_DECOMPRESSED_MESSAGE_BYTES,
        ),
        timestamp_type: match topic::text(settings, own, topic::MESSAGE_TIMESTAMP_TYPE).as_str() {
            "LogAppendTime" => TimestampType::LogAppendTime,
            _ => TimestampType::CreateTime,
        },
        timestamp_before_max_ms: topic::get(settings, own, topic::MESSAGE_TIMESTAMP_BEFORE_MAX_MS),
        timestamp_after_max_ms: topic::get(settings, own, topic::MESSAGE_TIMESTAMP_AFTER_MAX_MS),
        compression: compression(settings, own),
        key_index: topic::get(settings, own, topic::MILLRACE_KEY_INDEX),
        schema_checks: schema_checks(settings, own),
        preallocate: topic::get(settings, own, topic::PREALLOCATE),
        // With an empty policy the tier keeps all, and local retention still applies.
        delete: has_policy("delete") || (is_tiered && !is_copy_disabled),
        // A default of the broker may have changed since the tier was enabled.
        compact: has_policy("compact") && !is_tiered,
        retention_ms: limit(TierLimits::ms(settings, own)),
        // A tiered log deletes only local copies, and its tier keeps the restored records.
        restored_at: if is_tiered { Timestamp::NONE } else { restored_at },
        retention_bytes: limit(TierLimits::bytes(settings, own)),
        min_cleanable_ppm: parts_per_million(topic::get(
            settings,
            own,
            topic::MIN_CLEANABLE_DIRTY_RATIO,
        )),
        min_compaction_lag_ms: topic::get(settings, own, topic::MIN_COMPACTION_LAG_MS),
        max_compaction_lag_ms: topic::get(settings, own, topic::MAX_COMPACTION_LAG_MS),
        delete_retention_ms: topic::get(settings, own, topic::DELETE_RETENTION_MS),
        file_delete_delay_ms: topic::get(settings, own, topic::FILE_DELETE_DELAY_MS),
    }
}

/// The settings of a log that has other replicas. If this broker's properties are wrong, it still takes no record
/// that those would delete for its missing key, or for the producer's timestamp.
pub fn replicated_log_settings(settings: &Settings, own: &TopicOverrides) -> LogSettings {
    let elsewhere = log_settings(&settings.of_other_brokers(), own);
    let mut here = log_settings(settings, own);
    here.is_replicated = true;
    here.is_compacted_elsewhere = elsewhere.compact;
    if elsewhere.timestamp_type == TimestampType::LogAppendTime {
        here.timestamp_type = TimestampType::LogAppendTime;
    }
    here
}

fn schema_checks(settings: &Settings, own: &TopicOverrides) -> SchemaChecks {
    let is_on = |key| topic::get::<bool>(settings, own, key);
    let strategy = |key| SubjectStrategy::of_class(&topic::text(settings, own, key));
    SchemaChecks {
        key: is_on(topic::CONFLUENT_KEY_SCHEMA_VALIDATION)
            .then(|| strategy(topic::CONFLUENT_KEY_SUBJECT_NAME_STRATEGY)),
        value: is_on(topic::CONFLUENT_VALUE_SCHEMA_VALIDATION)
            .then(|| strategy(topic::CONFLUENT_VALUE_SUBJECT_NAME_STRATEGY)),
        content: is_on(topic::MILLRACE_SCHEMA_CONTENT_VALIDATION),
        plain_json: is_on(topic::MILLRACE_SCHEMA_VALUE_PLAIN_JSON),
    }
}

/// The compression by the broker; `None` leaves it to producers.
fn compression(settings: &Settings, own: &TopicOverrides) -> Option<TopicCompression> {
    let codec = match topic::text(settings, own, topic::COMPRESSION_TYPE).as_str() {
        "uncompressed" => Compression::None,
        name => Compression::from_name(name)?,
    };
    let level = match codec {
        Compression::Gzip => Some(topic::get(settings, own, topic::COMPRESSION_GZIP_LEVEL)),
        Compression::Zstd => Some(topic::get(settings, own, topic::COMPRESSION_ZSTD_LEVEL)),
        Compression::None | Compression::Snappy | Compression::Lz4 => None,
    };
    // -1 is gzip's own default.
    let level = level.filter(|level| codec != Compression::Gzip || *level > 0);
    Some(TopicCompression { codec, level })
}

/// Fills this broker's settings into `base`.
pub fn store_options(config: &Config, budgets: &Budgets, base: StoreOptions) -> StoreOptions {
    let plan = &budgets.plan;
    let settings = &config.settings;
    let recovery_points: Duration = settings.get(broker::LOG_FLUSH_OFFSET_CHECKPOINT_INTERVAL_MS);
    let log_starts = settings.get(broker::LOG_FLUSH_START_OFFSET_CHECKPOINT_INTERVAL_MS);
    StoreOptions {
        followed_cache_bytes: settings.get(broker::MILLRACE_FOLLOWED_CACHE_BYTES),
        followers_serve_reads: config.rack_aware_reads,
        journal_bytes: plan.journal_bytes as u64,
        tail_budget_bytes: plan.tail_bytes,
        key_cache_bytes: plan.key_cache_bytes,
        max_open_files: plan.log_files,
        max_dirty_files: plan.dirty_files,
        producer_memory: budgets.producers.clone(),
        recovery_threads: settings
            .given(broker::NUM_RECOVERY_THREADS_PER_DATA_DIR)
            .map(|_| settings.get(broker::NUM_RECOVERY_THREADS_PER_DATA_DIR)),
        max_concurrent_moves: config.moves_at_a_time,
        makers: Some(settings.get(broker::MILLRACE_LOG_MAKERS)).filter(|count| *count > 0),
        overlap_bytes: config.overlap_bytes(base.host.tasks.threads()),
        recovery_checkpoint_interval: recovery_points.min(log_starts),
        high_watermark_checkpoint_interval: millis_or_zero(
            settings.get(broker::REPLICA_HIGH_WATERMARK_CHECKPOINT_INTERVAL_MS),
        ),
        reserve_bytes: unless_negative(settings.get(broker::MILLRACE_DISK_RESERVE_BYTES)),
        retention_check_interval: settings.get(broker::LOG_RETENTION_CHECK_INTERVAL_MS),
        initial_task_delay: settings.get(broker::LOG_INITIAL_TASK_DELAY_MS),
        cleaner: cleaner_options(settings, plan),
        producer_expiration: settings.get(broker::PRODUCER_ID_EXPIRATION_MS),
        scrub_bytes_per_second: settings.get(broker::MILLRACE_SCRUB_BYTES_PER_SECOND),
        scrub_interval: settings.get(broker::MILLRACE_SCRUB_INTERVAL_MS),
        // A log has these until the metadata are known. Its topic may keep more than the defaults.
        default_settings: LogSettings {
            delete: false,
            compact: false,
            ..log_settings(settings, &TopicOverrides::new())
        },
        ..base
    }
}

/// Applies the settings that may change while the store is open.
pub fn reconfigure_store(store: &Store, settings: &Settings, plan: &BudgetPlan) {
    store.set_cleaner(cleaner_options(settings, plan));
    store.set_move_rate(rate(settings.get(broker::REPLICA_ALTER_LOG_DIRS_IO_MAX_BYTES_PER_SECOND)));
    store.set_scrub_rate(settings.get(broker::MILLRACE_SCRUB_BYTES_PER_SECOND));
    store.set_producer_expiration(settings.get(broker::PRODUCER_ID_EXPIRATION_MS));
}

fn cleaner_options(settings: &Settings, plan: &BudgetPlan) -> CleanerOptions {
    let threads: usize = settings.get(broker::LOG_CLEANER_THREADS);
    let buffer = plan.dedupe_bytes(settings);
    CleanerOptions {
        enabled: settings.get(broker::LOG_CLEANER_ENABLE),
        threads,
        dedupe_buffer_bytes: buffer.max(MIN_DEDUPE_BYTES * threads as u64),
        load_factor: settings.get(broker::LOG_CLEANER_IO_BUFFER_LOAD_FACTOR),
        io_buffer_bytes: settings.get(broker::LOG_CLEANER_IO_BUFFER_SIZE),
        max_bytes_per_second: settings.get(broker::LOG_CLEANER_IO_MAX_BYTES_PER_SECOND),
        backoff: settings.get(broker::LOG_CLEANER_BACKOFF_MS),
    }
}

/// A setting of bytes a second; `None` where it limits nothing.
pub fn rate(setting: i64) -> Option<u64> {
    let limit = u64::try_from(setting).ok().filter(|_| setting < i64::MAX);
    limit.map(|limit| limit.max(1))
}

/// A ratio in millionths. The table of properties keeps the ratio between 0 and 1, so the result
/// fits.
fn parts_per_million(ratio: f64) -> u32 {
    (ratio * 1e6).round() as u32
}

/// When a batch is acknowledged. Kafka's flush settings bound the loss at a power cut. If one is set,
/// each batch is synced, which loses nothing.
fn durability(settings: &Settings, own: &TopicOverrides) -> Durability {
    let flush_messages: i64 = topic::get(settings, own, topic::FLUSH_MESSAGES);
    let flush_ms: i64 = topic::get(settings, own, topic::FLUSH_MS);
    if flush_messages != i64::MAX || flush_ms != i64::MAX {
        return Durability::Fsync;
    }
    topic::text(settings, own, topic::MILLRACE_DURABILITY).parse().unwrap_or_default()
}

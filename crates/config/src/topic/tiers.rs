//! The settings of a tiered topic that depend on each other (Kafka class `LogConfig`).

use millrace_model::{TierSettings, Timestamp};

use super::{TopicOverrides, get, text};
use crate::keys::topic;
use crate::settings::Settings;

/// The value of a local retention that stands for the total one.
const AS_TOTAL: i64 = -2;

/// The value of a copy lag that stands for the local retention.
const AS_LOCAL: i64 = -1;

/// The limits of a tiered topic in one unit, milliseconds or bytes. A negative value is no limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TierLimits {
    /// `retention.*`.
    pub total: i64,
    /// `local.retention.*`.
    pub local: i64,
    /// `remote.copy.lag.*`.
    pub copy_lag: i64,
}

/// The settings of the tier of a topic that has `own` values. Until one retention period after a restore has passed
/// at `now`, the tier has no limit of time.
pub fn tier_settings(broker: &Settings, own: &TopicOverrides, now: Timestamp) -> TierSettings {
    let policies = text(broker, own, topic::CLEANUP_POLICY);
    let deletes = policies.split(',').any(|policy| policy == "delete");
    let ms = TierLimits::ms(broker, own);
    let bytes = TierLimits::bytes(broker, own);
    let restored_ms: i64 = get(broker, own, topic::MILLRACE_RESTORE_TIME_MS);
    let is_newly_restored = restored_ms >= 0 && now.get() <= restored_ms.saturating_add(ms.total);
    TierSettings {
        copy_disabled: get(broker, own, topic::REMOTE_LOG_COPY_DISABLE),
        retention_ms: if deletes && !is_newly_restored { ms.total } else { -1 },
        retention_bytes: if deletes { bytes.total } else { -1 },
        copy_lag_ms: ms.copy_lag,
        copy_lag_bytes: bytes.copy_lag,
    }
}

impl TierLimits {
    /// The limits in milliseconds.
    pub fn ms(broker: &Settings, own: &TopicOverrides) -> TierLimits {
        TierLimits::resolved(
            get(broker, own, topic::RETENTION_MS),
            get(broker, own, topic::LOCAL_RETENTION_MS),
            get(broker, own, topic::REMOTE_COPY_LAG_MS),
        )
    }

    /// The limits in bytes.
    pub fn bytes(broker: &Settings, own: &TopicOverrides) -> TierLimits {
        TierLimits::resolved(
            get(broker, own, topic::RETENTION_BYTES),
            get(broker, own, topic::LOCAL_RETENTION_BYTES),
            get(broker, own, topic::REMOTE_COPY_LAG_BYTES),
        )
    }

    fn resolved(total: i64, local: i64, copy_lag: i64) -> TierLimits {
        let local = if local == AS_TOTAL { total } else { local };
        TierLimits { total, local, copy_lag: if copy_lag == AS_LOCAL { local } else { copy_lag } }
    }

    fn check(self, unit: &str, copy_disabled: bool) -> Result<(), String> {
        let TierLimits { total, local, copy_lag } = self;
        let invalid = format!("Invalid value {local} for configuration local.retention.{unit}");
        Err(if total >= 0 && local == -1 {
            format!("{invalid}: Value must not be -1 as retention.{unit} value is set as {total}.")
        } else if total >= 0 && local > total {
            format!(
                "{invalid}: Value must not be more than retention.{unit} property value: {total}"
            )
        } else if local >= 0 && copy_lag > local {
            format!(
                "Invalid value {copy_lag} for configuration remote.copy.lag.{unit}: Value must not \
                 exceed local.retention.{unit} (effective value: {local})"
            )
        } else if copy_disabled && local != total {
            format!(
                "When `remote.log.copy.disable` is set to true, the `local.retention.{unit}` and \
                 `retention.{unit}` must be set to the identical value because there will be no \
                 more logs copied to the remote storage."
            )
        } else {
            return Ok(());
        })
    }
}

/// Refuses settings that a tiered topic cannot have. The controller's decision knows whether the
/// brokers have a store, and whether the topic had a tier before.
pub(super) fn check(broker: &Settings, own: &TopicOverrides) -> Result<(), String> {
    let is_enabled: bool = get(broker, own, topic::REMOTE_STORAGE_ENABLE);
    if !is_enabled {
        return Ok(());
    }
    if text(broker, own, topic::CLEANUP_POLICY).split(',').any(|policy| policy == "compact") {
        let why = "Remote log storage only supports topics with cleanup.policy=delete or \
                   cleanup.policy being an empty list.";
        return Err(why.to_owned());
    }
    let copy_disabled = get(broker, own, topic::REMOTE_LOG_COPY_DISABLE);
    TierLimits::bytes(broker, own).check("bytes", copy_disabled)?;
    TierLimits::ms(broker, own).check("ms", copy_disabled)
}

//! The bounds of the settings of streams groups, in the words of Kafka's `GroupCoordinatorConfig` and
//! `GroupConfig`.

use std::collections::BTreeMap;

use crate::key::Millis;
use crate::{ConfigError, Key, Settings, broker, one_group, refuse};

/// The only assignor of streams groups.
const ASSIGNOR: &str = "sticky";

/// A setting of the broker, with its value.
type Named = (&'static str, i64);

/// A setting that a group may have of its own, within the broker's bounds.
struct Bounded {
    of_group: &'static str,
    of_broker: Named,
    min: Option<Named>,
    max: Option<Named>,
}

/// The bounded settings; the heartbeat interval and the session timeout come first.
fn bounded(given: &Settings) -> [Bounded; 5] {
    let time = |key: Key<Millis>| (key.name, given.get::<i64>(key));
    let standbys = broker::GROUP_STREAMS_NUM_STANDBY_REPLICAS;
    let max_standbys = broker::GROUP_STREAMS_MAX_STANDBY_REPLICAS;
    [
        Bounded {
            of_group: one_group::STREAMS_HEARTBEAT_INTERVAL_MS.name,
            of_broker: time(broker::GROUP_STREAMS_HEARTBEAT_INTERVAL_MS),
            min: Some(time(broker::GROUP_STREAMS_MIN_HEARTBEAT_INTERVAL_MS)),
            max: Some(time(broker::GROUP_STREAMS_MAX_HEARTBEAT_INTERVAL_MS)),
        },
        Bounded {
            of_group: one_group::STREAMS_SESSION_TIMEOUT_MS.name,
            of_broker: time(broker::GROUP_STREAMS_SESSION_TIMEOUT_MS),
            min: Some(time(broker::GROUP_STREAMS_MIN_SESSION_TIMEOUT_MS)),
            max: Some(time(broker::GROUP_STREAMS_MAX_SESSION_TIMEOUT_MS)),
        },
        Bounded {
            of_group: one_group::STREAMS_ASSIGNMENT_INTERVAL_MS.name,
            of_broker: time(broker::GROUP_STREAMS_ASSIGNMENT_INTERVAL_MS),
            min: Some(time(broker::GROUP_STREAMS_MIN_ASSIGNMENT_INTERVAL_MS)),
            max: Some(time(broker::GROUP_STREAMS_MAX_ASSIGNMENT_INTERVAL_MS)),
        },
        Bounded {
            of_group: one_group::STREAMS_TASK_OFFSET_INTERVAL_MS.name,
            of_broker: time(broker::GROUP_STREAMS_TASK_OFFSET_INTERVAL_MS),
            min: Some(time(broker::GROUP_STREAMS_MIN_TASK_OFFSET_INTERVAL_MS)),
            max: None,
        },
        Bounded {
            of_group: one_group::STREAMS_NUM_STANDBY_REPLICAS.name,
            of_broker: (standbys.name, given.get(standbys)),
            min: None,
            max: Some((max_standbys.name, given.get(max_standbys))),
        },
    ]
}

/// Checks the broker's settings against their bounds.
pub(crate) fn check_broker(given: &Settings) -> Result<(), ConfigError> {
    let settings = bounded(given);
    for &Bounded { of_broker: (name, value), min, max, .. } in &settings {
        if let Some((bound, _)) = min.filter(|(_, min)| value < *min) {
            return refuse(format!("{name} must be greater than or equal to {bound}"));
        }
        if let Some((bound, _)) = max.filter(|(_, max)| value > *max) {
            return refuse(format!("{name} must be less than or equal to {bound}"));
        }
    }
    let [(heartbeat, interval_ms), (session, timeout_ms), ..] = settings.map(|each| each.of_broker);
    if interval_ms >= timeout_ms {
        return refuse(format!("{heartbeat} must be less than {session}"));
    }
    Ok(())
}

/// Checks the settings of one group together. The error is the message of INVALID_CONFIG.
pub(crate) fn check_group(given: &Settings, own: &BTreeMap<String, String>) -> Result<(), String> {
    let value_of = |setting: &Bounded| {
        let set = own.get(setting.of_group).and_then(|value| value.trim().parse().ok());
        set.unwrap_or(setting.of_broker.1)
    };
    let settings = bounded(given);
    for setting in &settings {
        let value = value_of(setting);
        let rule = match (setting.min, setting.max) {
            (Some((_, min)), Some((_, max))) if !(min..=max).contains(&value) => {
                format!("in the range {min} to {max} inclusive.")
            }
            (Some((_, min)), None) if value < min => format!("greater than or equal to {min}"),
            (None, Some((_, max))) if value > max => format!("less than or equal to {max}"),
            _ => continue,
        };
        return Err(format!("{} must be {rule}", setting.of_group));
    }
    let key = one_group::STREAMS_ASSIGNOR_NAME.name;
    if let Some(name) = own.get(key).filter(|name| *name != ASSIGNOR) {
        return Err(format!(
            "{key} '{name}' is not a registered task assignor. Registered assignors are: \
             [{ASSIGNOR}]."
        ));
    }
    let [heartbeat, session, ..] = &settings;
    if value_of(session) <= value_of(heartbeat) {
        return Err(format!("{} must be greater than {}", session.of_group, heartbeat.of_group));
    }
    Ok(())
}

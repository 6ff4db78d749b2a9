//! Settings of a broker that have another unit than those of a topic.

/// Converts a broker's value to a topic's unit: hours and minutes become milliseconds of topics
/// (`ConfigSynonym`).
pub(super) fn in_topics_unit(broker_name: &str, value: &str) -> String {
    let factor: i64 = match broker_name.rsplit('.').next() {
        Some("hours") => 3_600_000,
        Some("minutes") => 60_000,
        _ => return value.to_owned(),
    };
    match value.parse::<i64>() {
        Ok(number) if number < 0 => "-1".to_owned(),
        Ok(number) => number.saturating_mul(factor).to_string(),
        Err(_) => value.to_owned(),
    }
}

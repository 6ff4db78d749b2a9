//! The values of `share.auto.offset.reset`.

use std::time::Duration;

/// The duration in a `share.auto.offset.reset` of the form `by_duration:PnDTnHnMn.nS`; `None` for
/// any other text.
pub fn duration_of_offset_reset(text: &str) -> Option<Duration> {
    let text = text.to_ascii_lowercase();
    let duration = text.strip_prefix("by_duration:p")?;
    let (days, time) = duration.split_once('t').unwrap_or((duration, ""));
    let units = [&[('d', 86_400.0)][..], &[('h', 3_600.0), ('m', 60.0), ('s', 1.0)]];
    let mut seconds = None;
    for (mut rest, units) in [days, time].into_iter().zip(units) {
        for (unit, factor) in units {
            let Some((number, after)) = rest.split_once(*unit) else { continue };
            let is_plain = |char: char| char.is_ascii_digit() || (char == '.' && *unit == 's');
            let number: f64 = number.parse().ok().filter(|_| number.chars().all(is_plain))?;
            *seconds.get_or_insert(0.0) += number * factor;
            rest = after;
        }
        if !rest.is_empty() {
            return None;
        }
    }
    Duration::try_from_secs_f64(seconds?).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_are_read_as_java_writes_them() {
        let millis = |text| {
            duration_of_offset_reset(&format!("by_duration:{text}")).map(|age| age.as_millis())
        };
        assert_eq!(millis("P1DT2H3M4.5S"), Some(93_784_500));
        assert_eq!(millis("pt30m"), Some(1_800_000));
        assert_eq!(millis("P7D"), Some(604_800_000));
        for wrong in ["P", "PT", "P1M", "PT1S1H", "PT-1S", "P1.5D", "PTS", "1D"] {
            assert_eq!(millis(wrong), None, "{wrong}");
        }
    }
}

//! Sizes and durations with units on a command line, such as `50M` or `7d`.
//!
//! [`crate::arguments`] turns them into the plain numbers that options and settings have in Kafka. The placeholder of an
//! option, such as `MS`, gives the unit of its number. So no command reads a unit itself.

/// What a number counts.
#[derive(Clone, Copy, Debug)]
enum Measure {
    /// A size, in multiples of this many bytes.
    Bytes(u64),
    /// A duration, in multiples of this many milliseconds.
    Millis(u64),
}

const SECOND: u64 = 1_000;
const MINUTE: u64 = 60 * SECOND;
const HOUR: u64 = 60 * MINUTE;
const DAY: u64 = 24 * HOUR;

/// Only lower case is accepted, because `1M` could be meant as a month.
const DURATION_UNITS: [(&str, u64); 7] = [
    ("ms", 1),
    ("s", SECOND),
    ("m", MINUTE),
    ("min", MINUTE),
    ("h", HOUR),
    ("d", DAY),
    ("w", 7 * DAY),
];

/// The ends of the names of settings that have a unit.
const SETTING_ENDS: [(&str, Measure); 10] = [
    (".ms", Measure::Millis(1)),
    (".seconds", Measure::Millis(SECOND)),
    (".minutes", Measure::Millis(MINUTE)),
    (".hours", Measure::Millis(HOUR)),
    (".bytes", Measure::Bytes(1)),
    (".bytes.per.second", Measure::Bytes(1)),
    (".throttled.rate", Measure::Bytes(1)),
    ("_byte_rate", Measure::Bytes(1)),
    (".size", Measure::Bytes(1)),
    ("buffer.memory", Measure::Bytes(1)),
];

/// The value of an option without its unit. `None` if the value has no unit that suits the option's `placeholder`.
pub(crate) fn plain_option(placeholder: &str, value: &str) -> Option<String> {
    match placeholder {
        "NAME=VALUE" => {
            let (name, value) = value.split_once('=')?;
            Some(format!("{name}={}", plain_setting(name, value)?))
        }
        // Kafka's tools take the form of ISO 8601 here.
        "DURATION" => Some(format!("PT{}S", Measure::Millis(SECOND).count(value)?)),
        _ => Some(Measure::of_placeholder(placeholder)?.count(value)?.to_string()),
    }
}

/// The value of a setting without its unit. `None` if the value has no unit that suits the setting's `name`.
pub fn plain_setting(name: &str, value: &str) -> Option<String> {
    let (_, measure) = SETTING_ENDS.iter().find(|(end, _)| name.trim().ends_with(end))?;
    Some(measure.count(value)?.to_string())
}

/// Advice for a value that an option with this `placeholder` has refused.
pub(crate) fn advice(placeholder: &str) -> Option<&'static str> {
    Some(match Measure::of_placeholder(placeholder)? {
        Measure::Bytes(_) => {
            "a size can have a unit: K, M, G or T count by 1024, and kB, MB, GB or TB by 1000"
        }
        Measure::Millis(1) => "a duration can have a unit: ms, s, m, h, d or w",
        Measure::Millis(_) => {
            "a duration can have a unit: ms, s, m, h, d or w; most options need a whole number of their own unit"
        }
    })
}

impl Measure {
    fn of_placeholder(placeholder: &str) -> Option<Measure> {
        Some(match placeholder {
            "BYTES" | "BYTES/S" => Measure::Bytes(1),
            "MB" => Measure::Bytes(1_000_000),
            "MIB" => Measure::Bytes(1 << 20),
            "MS" => Measure::Millis(1),
            "SECONDS" => Measure::Millis(SECOND),
            "MINUTES" => Measure::Millis(MINUTE),
            "DAYS" => Measure::Millis(DAY),
            _ => return None,
        })
    }

    /// How many of this measure a number with a unit is. A size is rounded up to a whole number. A duration keeps its
    /// fraction, so that an option for whole seconds refuses `500ms`.
    fn count(self, text: &str) -> Option<f64> {
        let text = text.trim();
        let (number, unit) = text.split_at(text.find(|c: char| !c.is_ascii_digit() && c != '.')?);
        let number: f64 = number.parse().ok()?;
        let unit = unit.trim_start();
        Some(match self {
            Measure::Bytes(own) => ((number * bytes_in(unit)? as f64).round() / own as f64).ceil(),
            Measure::Millis(own) => {
                let (_, millis) = DURATION_UNITS.iter().find(|(name, _)| *name == unit)?;
                // Rounded to microseconds, because 1.1 has no exact binary form.
                (number * *millis as f64 * 1e3).round() / (own as f64 * 1e3)
            }
        })
    }
}

fn bytes_in(unit: &str) -> Option<u64> {
    let unit = unit.strip_suffix("/s").unwrap_or(unit);
    // `Mb` can mean megabits.
    if unit.starts_with(char::is_uppercase) && unit.ends_with('b') {
        return None;
    }
    let unit = unit.to_ascii_uppercase();
    if unit == "B" {
        return Some(1);
    }
    ["K", "M", "G", "T"].into_iter().zip(1..).find_map(|(prefix, power)| {
        match unit.strip_prefix(prefix)? {
            "" | "I" | "IB" => Some(1024_u64.pow(power)),
            "B" => Some(1000_u64.pow(power)),
            _ => None,
        }
    })
}

#[cfg(test)]
mod tests {
    use super::plain_option;

    #[test]
    fn a_value_with_a_unit_becomes_the_number_that_its_option_counts() {
        for (placeholder, value, plain) in [
            ("BYTES/S", "50M", "52428800"),
            ("BYTES/S", "50MB/s", "50000000"),
            ("BYTES", "2k", "2048"),
            ("BYTES", "1.5 GiB", "1610612736"),
            ("BYTES", "1.1MB", "1100000"),
            ("BYTES", "7B", "7"),
            ("MIB", "2G", "2048"),
            ("MB", "1G", "1074"),
            ("MS", "1.1h", "3960000"),
            ("MS", "0.4ms", "0.4"),
            ("SECONDS", "5m", "300"),
            ("SECONDS", "500ms", "0.5"),
            ("DAYS", "2w", "14"),
            ("DURATION", "90min", "PT5400S"),
            ("NAME=VALUE", "retention.ms=30d", "retention.ms=2592000000"),
            ("NAME=VALUE", "log.retention.hours=7d", "log.retention.hours=168"),
            ("NAME=VALUE", "producer_byte_rate=5M", "producer_byte_rate=5242880"),
        ] {
            assert_eq!(plain_option(placeholder, value).as_deref(), Some(plain), "{value}");
        }
    }

    #[test]
    fn any_other_value_stays_as_it_was_typed() {
        for (placeholder, value) in [
            ("MS", "9223372036854775807"),
            ("MS", "-1"),
            ("MS", "1M"),
            ("MS", "1h30m"),
            ("BYTES", "5s"),
            ("BYTES", "M"),
            ("BYTES/S", "100Mb/s"),
            ("BYTES", "1,5M"),
            ("BYTES/S", "-5M"),
            ("SECONDS", "1e3"),
            ("DURATION", "PT1H"),
            ("TOPIC", "5m"),
            ("NAME=VALUE", "client.id=5m"),
            ("NAME=VALUE", "sasl.jaas.config=x wait.ms=5s"),
        ] {
            assert_eq!(plain_option(placeholder, value), None, "{value}");
        }
    }
}

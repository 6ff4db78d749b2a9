//! Times in the REST proxy's messages.

use chrono::NaiveDateTime;
use millrace_model::Timestamp;
use serde::de::Error;
use serde::{Deserialize, Deserializer};

/// A time from 1970 on, which a request gives in the form of RFC 3339.
#[derive(Clone, Copy)]
pub struct Time(pub Timestamp);

impl<'de> Deserialize<'de> for Time {
    fn deserialize<D: Deserializer<'de>>(given: D) -> Result<Time, D::Error> {
        let wrong = || D::Error::custom("write a timestamp as 2024-05-17T09:30:00Z, from 1970 on");
        parse(&String::deserialize(given)?).map(Time).ok_or_else(wrong)
    }
}

/// A time in UTC, to the millisecond.
pub fn text_of(time: Timestamp) -> String {
    time.to_utc().replace('Z', &format!(".{:03}Z", time.get().rem_euclid(1000)))
}

fn parse(text: &str) -> Option<Timestamp> {
    let text = text.to_ascii_uppercase();
    let (local, rest) = text.split_at_checked(19)?;
    let (fraction, zone) = rest.split_at(rest.find(['Z', '+', '-'])?);
    let seconds = local.parse::<NaiveDateTime>().ok()?.and_utc().timestamp();
    // This refuses what chrono tolerates: spaces, short fields and leap seconds.
    if !Timestamp(seconds * 1000).to_utc().starts_with(local) {
        return None;
    }
    let digits = if fraction.is_empty() { "0" } else { fraction.strip_prefix('.')? };
    number(digits)?;
    let time = (seconds - zone_minutes(zone)? * 60) * 1000 + number(&format!("{digits:0<3.3}"))?;
    (time >= 0).then_some(Timestamp(time))
}

fn zone_minutes(zone: &str) -> Option<i64> {
    if zone == "Z" {
        return Some(0);
    }
    let (hours, minutes) = zone.strip_prefix(['+', '-'])?.split_once(':')?;
    let hours = number(hours).filter(|hours| *hours < 24)?;
    let minutes = hours * 60 + number(minutes).filter(|minutes| *minutes < 60)?;
    Some(if zone.starts_with('-') { -minutes } else { minutes })
}

fn number(digits: &str) -> Option<i64> {
    digits.parse().ok().filter(|_| digits.bytes().all(|byte| byte.is_ascii_digit()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_read_with_their_zone_or_refused() {
        for (text, expected) in [
            ("1970-01-01T00:00:00Z", Some(0)),
            ("2000-02-29t01:30:00.5+01:30", Some(951_782_400_500)),
            ("2023-11-14T17:13:20.999999-05:00", Some(1_700_000_000_999)),
            ("2023-02-29T00:00:00Z", None),
            ("2016-12-31T23:59:60Z", None),
            ("2023-01- 1T00:00:00Z", None),
            ("2023-01-01T00:00:00", None),
            ("1969-12-31T23:59:59Z", None),
        ] {
            assert_eq!(parse(text), expected.map(Timestamp), "{text}");
        }
    }
}

//! Times in a pattern of Java's `SimpleDateFormat`, in UTC and in English.

use millrace_command_support::failure::Failure;
use millrace_model::Timestamp;

const LETTERS: &str = "GyMLdDFEuaHkKhmsSzZX";
/// The pattern letters of weeks, which are refused because their meaning depends on the locale.
const WEEK_LETTERS: &str = "YwW";

const MONTHS: [&str; 12] = [
    "January",
    "February",
    "March",
    "April",
    "May",
    "June",
    "July",
    "August",
    "September",
    "October",
    "November",
    "December",
];
const WEEKDAYS: [&str; 7] =
    ["Monday", "Tuesday", "Wednesday", "Thursday", "Friday", "Saturday", "Sunday"];
const DAYS_BEFORE_MONTH: [i64; 12] = [0, 31, 59, 90, 120, 151, 181, 212, 243, 273, 304, 334];
const DAY_MS: i64 = 86_400_000;

/// A pattern such as `yyyy-MM-dd HH:mm:ss,SSS`.
#[derive(Debug)]
pub struct DateFormat(Vec<Part>);

#[derive(Debug)]
enum Part {
    Text(char),
    /// A letter, and how often it is repeated.
    Field(char, usize),
}

impl DateFormat {
    /// Reads a pattern.
    ///
    /// # Errors
    /// For an open quote, an unknown letter, and the letters of weeks.
    pub fn new(pattern: &str) -> Result<DateFormat, Failure> {
        let mut chars = pattern.chars().peekable();
        let mut parts = Vec::new();
        let mut quoted = false;
        while let Some(char) = chars.next() {
            if char == '\'' && chars.next_if_eq(&char).is_none() {
                quoted = !quoted;
            } else if quoted || !char.is_ascii_alphabetic() {
                parts.push(Part::Text(char));
            } else if LETTERS.contains(char) {
                let repeats = std::iter::from_fn(|| chars.next_if_eq(&char)).count();
                parts.push(Part::Field(char, 1 + repeats));
            } else if WEEK_LETTERS.contains(char) {
                return Err(Failure::new(format!(
                    "Pattern character '{char}' counts weeks, which is not supported; the year is 'y'"
                )));
            } else {
                return Err(Failure::new(format!("Illegal pattern character '{char}'")));
            }
        }
        if quoted { Err(Failure::new("Unterminated quote")) } else { Ok(DateFormat(parts)) }
    }

    /// The text of a time.
    pub fn format(&self, time: Timestamp) -> String {
        let texts = self.0.iter().map(|part| match *part {
            Part::Text(char) => char.to_string(),
            Part::Field(letter, width) => field(letter, width, time),
        });
        texts.collect()
    }
}

fn field(letter: char, width: usize, time: Timestamp) -> String {
    let utc = time.to_utc();
    let mut numbers = utc.split(['-', 'T', ':', 'Z']).filter_map(|number| number.parse().ok());
    let [year, month, day, hour, minute, second]: [i64; 6] =
        std::array::from_fn(|_| numbers.next().unwrap_or(1));
    // The first day of 1970 was a Thursday.
    let weekday = (time.get().div_euclid(DAY_MS) + 3).rem_euclid(7);
    let after_leap_day = month > 2 && year % 4 == 0 && (year % 100 != 0 || year % 400 == 0);
    let name = |name: &str| if width > 3 { name } else { &name[..3] }.to_owned();
    let number = match letter {
        'G' => return "AD".to_owned(),
        'M' | 'L' if width > 2 => return name(MONTHS[month as usize - 1]),
        'E' => return name(WEEKDAYS[weekday as usize]),
        'a' => return if hour < 12 { "AM" } else { "PM" }.to_owned(),
        'z' => return "UTC".to_owned(),
        'Z' => return "+0000".to_owned(),
        'X' => return "Z".to_owned(),
        'y' if width == 2 => year % 100,
        'y' => year,
        'M' | 'L' => month,
        'd' => day,
        'D' => DAYS_BEFORE_MONTH[month as usize - 1] + i64::from(after_leap_day) + day,
        'F' => (day + 6) / 7,
        'u' => weekday + 1,
        'H' => hour,
        'k' => (hour + 23) % 24 + 1,
        'K' => hour % 12,
        'h' => (hour + 11) % 12 + 1,
        'm' => minute,
        's' => second,
        _ => time.get().rem_euclid(1000),
    };
    let digits = number.to_string();
    "0".repeat(width.saturating_sub(digits.len())) + &digits
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_mean_what_they_mean_in_java() {
        for (pattern, expected) in [
            ("yyyy-MM-dd HH:mm:ss:SSS", "2023-11-14 22:13:20:007"),
            ("EEE, d MMMM ''yy 'at' h 'o''clock' a z", "Tue, 14 November '23 at 10 o'clock PM UTC"),
            ("D u F k K S Z XXX", "318 2 2 22 10 7 +0000 Z"),
            ("q", "Illegal pattern character 'q'"),
            ("'T", "Unterminated quote"),
        ] {
            let text =
                DateFormat::new(pattern).map(|read| read.format(Timestamp(1_700_000_000_007)));
            assert_eq!(text.unwrap_or_else(|failure| failure.message), expected);
        }
    }
}

//! The types of values and the bounds on them, with the words of Kafka's `ConfigDef`.

use std::str::FromStr;

use millrace_model::{BrokerId, MirrorOf, NodeAddress, Voter, set_of};

/// The type of a property's value (`ConfigDef.Type`), with its number in DescribeConfigs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// true or false.
    Boolean = 1,
    /// Any text.
    String = 2,
    /// An integer of 16 bits.
    Short = 4,
    /// An integer of 32 bits.
    Int = 3,
    /// An integer of 64 bits.
    Long = 5,
    /// A number with a fraction.
    Double = 6,
    /// Texts between commas.
    List = 7,
    /// The name of a Java class.
    Class = 8,
    /// A text that is never shown.
    Password = 9,
}

impl Kind {
    pub(super) fn from_name(name: &str) -> Kind {
        match name {
            "boolean" => Kind::Boolean,
            "string" => Kind::String,
            "short" => Kind::Short,
            "int" => Kind::Int,
            "long" => Kind::Long,
            "double" => Kind::Double,
            "list" => Kind::List,
            "class" => Kind::Class,
            "password" => Kind::Password,
            other => panic!("properties.tsv: unknown type {other}"),
        }
    }

    /// The canonical form of `text`, or the reason why it is not of this type.
    pub(super) fn canonical(self, text: &str) -> Result<String, &'static str> {
        fn reprint<T: FromStr + ToString>(text: &str) -> Option<String> {
            text.parse().ok().as_ref().map(T::to_string)
        }
        match self {
            Kind::Boolean => reprint::<bool>(&text.to_ascii_lowercase())
                .ok_or("Expected value to be either true or false"),
            Kind::String | Kind::Class | Kind::Password => Ok(text.to_owned()),
            Kind::Short => reprint::<i16>(text).ok_or("Not a number of type SHORT"),
            Kind::Int => reprint::<i32>(text).ok_or("Not a number of type INT"),
            Kind::Long => reprint::<i64>(text).ok_or("Not a number of type LONG"),
            Kind::Double => text.parse().ok().map(java_double).ok_or("Not a number of type DOUBLE"),
            Kind::List => Ok(split_list(text).join(",")),
        }
    }
}

/// The elements of a list; empty ones are kept, as Kafka does, so that they can be refused.
pub fn split_list(text: &str) -> Vec<&str> {
    if text.trim().is_empty() { Vec::new() } else { text.split(',').map(str::trim).collect() }
}

/// A number as Java's `Double.toString` writes it.
fn java_double(number: f64) -> String {
    if number == 0.0 || (1e-3..1e7).contains(&number.abs()) || !number.is_finite() {
        return format!("{number:?}");
    }
    let text = format!("{number:E}");
    match text.split_once('E') {
        Some((digits, exponent)) if !digits.contains('.') => format!("{digits}.0E{exponent}"),
        _ => text,
    }
}

/// Kafka's message for a value that it refuses.
pub fn invalid(name: &str, value: &str, why: &str) -> String {
    format!("Invalid value {value} for configuration {name}: {why}")
}

/// Checks a value in canonical form against `rule`, the column `valid` of the property `name`.
pub(super) fn check(rule: &str, name: &str, value: Option<&str>) -> Result<(), String> {
    let require = |holds: bool, why: &str| {
        if holds { Ok(()) } else { Err(invalid(name, value.unwrap_or("null"), why)) }
    };
    let choices = split_list(rule.split(['(', ')']).nth(1).unwrap_or_default());
    match (rule, value) {
        ("not null", _) => require(value.is_some(), "entry must be non null"),
        (_, None) if rule.starts_with("one of") => check_one_of(name, &choices, "null"),
        ("", _) | (_, None) => Ok(()),
        ("non-empty", Some(text)) => require(!text.is_empty(), "String must be non-empty"),
        ("* or empty or list of partition:broker", Some(text)) => check_throttled(name, text),
        ("list of id@host:port", Some(text)) => {
            split_list(text).into_iter().try_for_each(|entry| parse_voter(entry).map(drop))
        }
        ("list of host:port", Some(text)) => check_servers(name, text),
        ("NAME:CLUSTER-ID:TOPIC-ID", Some(text)) => require(
            MirrorOf::parse(text).is_some(),
            "Value must be NAME:CLUSTER-ID:TOPIC-ID; leave this setting to millrace mirror",
        ),
        ("[1,...,9] or -1", Some(text)) => require(
            matches!(text.parse(), Ok(-1 | 1..=9)),
            "Value must be between 1 and 9 or equal to -1",
        ),
        (_, Some(text)) if rule.contains("by_duration") => check_offset_reset(name, text),
        (_, Some(text)) if rule.ends_with("any case") => require(
            choices.iter().any(|choice| choice.eq_ignore_ascii_case(text)),
            &format!("String must be one of (case insensitive): {}", choices.join(", ")),
        ),
        (_, Some(text)) if rule.starts_with("one of") => check_one_of(name, &choices, text),
        (_, Some("")) if rule.contains("may be empty") => Ok(()),
        (_, Some(text)) if rule.starts_with("list") => check_list(name, &choices, text),
        (range, Some(text)) => check_range(range, text).map_err(|why| invalid(name, text, &why)),
    }
}

/// Checks a number against `range`, which is `[lowest,...]` or `[lowest,...,highest]`.
fn check_range(range: &str, text: &str) -> Result<(), String> {
    let number = text.parse().unwrap_or(f64::NAN);
    let bound = |text: &str| text.parse::<f64>().expect("properties.tsv holds numbers as bounds");
    match split_list(range.trim_matches(['[', ']']))[..] {
        [min, ..] if number < bound(min) => Err(format!("Value must be at least {min}")),
        [_, _, max] if number > bound(max) => Err(format!("Value must be no more than {max}")),
        _ => Ok(()),
    }
}

fn check_one_of(name: &str, choices: &[&str], text: &str) -> Result<(), String> {
    if choices.contains(&text) {
        return Ok(());
    }
    Err(invalid(name, text, &format!("String must be one of: {}", choices.join(", "))))
}

/// Requires distinct elements, at least one. Without `choices` an element may be any text.
fn check_list(name: &str, choices: &[&str], text: &str) -> Result<(), String> {
    let refuse = |why: &str| Err(format!("Configuration '{name}' {why}"));
    let parts = split_list(text);
    if parts.is_empty() {
        let listed = format!("[{}]", choices.join(", "));
        let values = if choices.is_empty() { "any non-empty value" } else { &listed };
        return refuse(&format!("must not be empty. Valid values include: {values}"));
    }
    if set_of(&parts).len() != parts.len() {
        return refuse("values must not be duplicated.");
    }
    parts.into_iter().try_for_each(|part| match part {
        "" => refuse("values must not be empty."),
        _ if choices.is_empty() => Ok(()),
        _ => check_one_of(name, choices, part),
    })
}

fn check_throttled(name: &str, text: &str) -> Result<(), String> {
    let parts = split_list(text);
    let is_number = |text: &str| !text.is_empty() && text.bytes().all(|b| b.is_ascii_digit());
    let is_replica = |(partition, broker)| is_number(partition) && is_number(broker);
    if text == "*" || parts.iter().all(|part| part.split_once(':').is_some_and(is_replica)) {
        return Ok(());
    }
    Err(format!(
        "Invalid value [{}] for configuration {name}: {name} must be the literal '*' or a list of \
         replicas in the following format: [partitionId]:[brokerId],[partitionId]:[brokerId],...",
        parts.join(", ")
    ))
}

/// Reads an entry of `controller.quorum.voters`.
pub(super) fn parse_voter(entry: &str) -> Result<Voter, String> {
    let hint = "controller.quorum.voters. Each entry should be in the form `{id}@{host}:{port}`.";
    let (id, address) =
        entry.split_once('@').ok_or_else(|| format!("Invalid configuration value for {hint}"))?;
    let id = id.parse().map_err(|_| format!("Failed to parse voter ID as an integer from {id}"))?;
    let place = parse_place(address).ok_or_else(|| {
        format!("Failed to parse host name from entry {entry} for the configuration {hint}")
    })?;
    Ok(Voter { id: BrokerId(id), place, directory: None })
}

fn check_servers(name: &str, text: &str) -> Result<(), String> {
    match split_list(text).iter().find(|part| parse_place(part).is_none()) {
        None => Ok(()),
        Some(part) => Err(format!(
            "Failed to parse host name from {part} for the configuration {name}. Each entry should \
             be in the form \"{{host}}:{{port}}\""
        )),
    }
}

/// Reads `host:port`. The host may be empty, or an IPv6 address in brackets.
pub fn split_address(text: &str) -> Option<(String, u16)> {
    let (host, port) = text.rsplit_once(':')?;
    let host = host.strip_prefix('[').and_then(|h| h.strip_suffix(']')).unwrap_or(host);
    Some((host.to_owned(), port.parse().ok()?))
}

/// Reads `host:port` with a host that is not empty.
pub fn parse_place(text: &str) -> Option<NodeAddress> {
    split_address(text)
        .filter(|(host, _)| !host.is_empty())
        .map(|(host, port)| NodeAddress { host, port })
}

fn check_offset_reset(name: &str, text: &str) -> Result<(), String> {
    let lower = text.to_ascii_lowercase();
    let is_duration = crate::offset_reset::duration_of_offset_reset(text).is_some();
    if lower == "earliest" || lower == "latest" || is_duration {
        return Ok(());
    }
    Err(format!(
        "Invalid value {text} for configuration {name}: Invalid value `{text}` for configuration \
         {name}. The value must be either 'earliest', 'latest' or of the format \
         'by_duration:<PnDTnHnMn.nS>'."
    ))
}

#[cfg(test)]
mod tests {
    use crate::table::{Scope, property};

    /// Values with what Kafka 4.3.1's own `ConfigDef` makes of them.
    #[test]
    fn values_are_judged_in_kafkas_words() {
        let cases = include_str!("valid/cases.tsv");
        for line in cases.lines().filter(|line| !line.starts_with('#')) {
            let fields: Vec<&str> = line.split('\t').collect();
            let scope = match fields[0] {
                "b" => Scope::Broker,
                "t" => Scope::Topic,
                _ => Scope::Group,
            };
            let row = property(scope, fields[1]).expect(fields[1]);
            let answer = match row.check((fields[2] != "null").then_some(fields[2])) {
                Ok(value) => format!("ok {value}"),
                Err(why) => why,
            };
            assert_eq!(answer, fields[3], "{line}");
        }
    }
}

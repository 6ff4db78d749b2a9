//! The feature levels of each release of Kafka (class `Feature`). Looking them up needs no cluster.

use millrace_command_support::failure::{Failure, refuse_if};
use millrace_command_support::output::Output;
use millrace_model::release;
use serde_json::{Value, json};

pub(super) const METADATA_VERSION: &str = "metadata.version";

/// For each level of a feature from 1 on, the `metadata.version` that made it the default.
const FEATURES: [(&str, &[i16]); 6] = [
    ("kraft.version", &[21]),
    ("transaction.version", &[24, 24]),
    ("group.version", &[22]),
    ("eligible.leader.replicas.version", &[26]),
    ("share.version", &[28, 31]),
    ("streams.version", &[29]),
];

/// Prints the levels of a release, by default of the latest.
pub fn version_mapping(release: Option<&str>, output: Output) -> Result<(), Failure> {
    let release = release.or_else(|| release::NAMES.last().copied()).unwrap_or_default();
    let levels = Vec::from_iter(levels_at(metadata_level(release)?));
    for &(name, level) in &levels {
        let note = if name == METADATA_VERSION { format!(" ({release})") } else { String::new() };
        output.line(format!("{name}={level}{note}"));
    }
    output.json(&Value::from_iter(levels));
    Ok(())
}

/// Prints what each `NAME=LEVEL` requires.
pub fn feature_dependencies(features: &[String], output: Output) -> Result<(), Failure> {
    print_dependencies(features.iter().map(|text| parse_level(text)), output)
}

/// Prints what each `NAME=LEVEL` requires, with the errors of `kafka-storage.sh`.
pub fn feature_dependencies_for_storage(
    features: &[String],
    output: Output,
) -> Result<(), Failure> {
    let levels = features.iter().map(|text| {
        let (name, level) = text.split_once('=').unwrap_or((text, ""));
        let invalid =
            |_| Failure::new(format!("Invalid version format: {level} for feature {name}"));
        let level = level.parse().map_err(invalid)?;
        refuse_if(
            FEATURES.iter().any(|row| row.0 == name) && known_level(name, level).is_err(),
            format!("Feature level {level} is not supported for feature {name}"),
        )?;
        Ok((name, level))
    });
    print_dependencies(levels, output)
}

fn print_dependencies<'a>(
    levels: impl Iterator<Item = Result<(&'a str, i16), Failure>>,
    output: Output,
) -> Result<(), Failure> {
    let mut described = Vec::new();
    for parsed in levels {
        let (name, level) = parsed?;
        let subject = known_level(name, level)?;
        let required = release::required_by(name, level).map(|least| (METADATA_VERSION, least));
        output.line(match required {
            Some((other, least)) => {
                format!("{subject} requires:\n    {}", known_level(other, least)?)
            }
            None => format!("{subject} has no dependencies."),
        });
        let required = Value::from_iter(required);
        described.push(json!({"feature": name, "level": level, "requires": required}));
    }
    output.json(&described.into());
    Ok(())
}

/// The level of `metadata.version` that a name such as `4.1` or `4.1-IV0` means.
pub(super) fn metadata_level(name: &str) -> Result<i16, Failure> {
    release::level_of(name).ok_or_else(|| {
        let known = release::NAMES.join(", ");
        Failure::new(format!(
            "Unknown metadata.version '{name}'. Supported metadata.version are: {known}"
        ))
    })
}

/// The levels of all features in a new Kafka cluster with this `metadata.version`.
pub(super) fn levels_at(metadata_level: i16) -> impl Iterator<Item = (&'static str, i16)> {
    let levels = FEATURES.map(|(name, defaults)| {
        (name, defaults.iter().map(|since| i16::from(*since <= metadata_level)).sum())
    });
    [(METADATA_VERSION, metadata_level)].into_iter().chain(levels)
}

/// Reads `NAME=LEVEL`.
pub(super) fn parse_level(text: &str) -> Result<(&str, i16), Failure> {
    let cannot =
        |why: &str| Failure::new(format!("Can't parse feature=level string {text}: {why}"));
    let (name, level) = text.split_once('=').ok_or_else(|| cannot("equals sign not found."))?;
    let level = level.trim();
    let not_a_short = |_| cannot(&format!("unable to parse {level} as a short."));
    Ok((name.trim(), level.parse().map_err(not_a_short)?))
}

/// Writes `NAME=LEVEL` if Kafka has this level.
fn known_level(name: &str, level: i16) -> Result<String, Failure> {
    if name == METADATA_VERSION {
        let text = release::name_of(level).map(|release| format!("{name}={level} ({release})"));
        return text.ok_or_else(|| Failure::new(format!("Unknown metadata.version {level}")));
    }
    let Some((_, highest)) = levels_at(i16::MAX).find(|(known, _)| *known == name) else {
        return Err(Failure::new(format!("Unknown feature: {name}")));
    };
    refuse_if(
        !(0..=highest).contains(&level),
        format!("No feature:{name} with feature level {level}"),
    )?;
    Ok(format!("{name}={level}"))
}

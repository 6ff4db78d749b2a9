//! The levels of `metadata.version`, their names and what depends on them
//! (Kafka classes `MetadataVersion`, `Feature`).

/// The names of all levels from [`FIRST`] on.
pub const NAMES: &[&str] = &[
    "3.3-IV3", "3.4-IV0", "3.5-IV0", "3.5-IV1", "3.5-IV2", "3.6-IV0", "3.6-IV1", "3.6-IV2",
    "3.7-IV0", "3.7-IV1", "3.7-IV2", "3.7-IV3", "3.7-IV4", "3.8-IV0", "3.9-IV0", "4.0-IV0",
    "4.0-IV1", "4.0-IV2", "4.0-IV3", "4.1-IV0", "4.1-IV1", "4.2-IV0", "4.2-IV1", "4.3-IV0",
    "4.4-IV0", "4.4-IV1", "4.4-IV2",
];

/// The lowest level that this build can run.
pub const FIRST: i16 = 7;

/// The highest level that this build can run, and that of a new cluster.
pub const LATEST: i16 = FIRST + NAMES.len() as i16 - 1;

/// The name of a level; `None` if this build does not know it.
pub fn name_of(level: i16) -> Option<&'static str> {
    NAMES.get(usize::try_from(level.checked_sub(FIRST)?).ok()?).copied()
}

/// The level of a name. `4.1` and `4.1.2` mean the last level of 4.1.
pub fn level_of(release: &str) -> Option<i16> {
    let family = release.split('.').take(2).collect::<Vec<_>>().join(".") + "-";
    let is_meant =
        |name: &&str| *name == release || !release.contains('-') && name.starts_with(&family);
    Some(FIRST + i16::try_from(NAMES.iter().rposition(is_meant)?).ok()?)
}

/// The least `metadata.version` that a level of another feature requires (KIP-1022).
pub fn required_by(feature: &str, level: i16) -> Option<i16> {
    (feature == "eligible.leader.replicas.version" && level >= 1).then_some(23)
}

/// Checks that a feature can have `level` beside this `metadata.version`.
///
/// # Errors
/// The reason, in Kafka's words.
pub fn check_dependency(feature: &str, level: i16, metadata_level: i16) -> Result<(), String> {
    match required_by(feature, level) {
        Some(least) if metadata_level < least => Err(format!(
            "{feature} could not be set to {level} because it depends on metadata.version level \
             {least}"
        )),
        _ => Ok(()),
    }
}

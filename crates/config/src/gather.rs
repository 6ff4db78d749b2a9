//! Checks the settings that the sources of a start give, and turns them into [`Settings`].

use std::collections::BTreeMap;
use std::sync::Arc;

use millrace_host::properties::Properties;
use millrace_security::jaas_file_path;

use crate::names::row_of;
use crate::table::{self, Scope};
use crate::unsupported::Unsupported;
use crate::{ConfigError, Reasons, Settings, Sources, providers};

/// The settings of a start, each checked by itself.
pub(super) struct Gathered {
    /// The well-formed values.
    pub(super) settings: Settings,
    pub(super) warnings: Vec<String>,
    /// The names of the other values.
    pub(super) malformed: Vec<String>,
    /// Whether every required setting is among the well-formed values.
    pub(super) is_complete: bool,
    /// Whether no value is malformed or missing.
    is_whole: bool,
}

impl Gathered {
    /// The settings and the warnings. Fails, with all `reasons`, if a value is malformed or missing.
    pub(super) fn whole(self, reasons: &Reasons) -> Result<(Settings, Vec<String>), ConfigError> {
        if self.is_whole { Ok((self.settings, self.warnings)) } else { Err(reasons.refusal()) }
    }
}

impl Settings {
    /// Checks the settings of a start. Returns with them warnings about those without effect.
    pub fn load(sources: &Sources) -> Result<(Settings, Vec<String>), ConfigError> {
        let mut reasons = Reasons::default();
        let gathered = Settings::gather(sources, &mut reasons)?.whole(&reasons)?;
        reasons.finish(Some(gathered))
    }

    /// Checks each setting of a start. Those that are malformed, missing or cannot be obeyed add to
    /// `reasons`. Fails if a config provider does.
    pub(super) fn gather(
        sources: &Sources,
        reasons: &mut Reasons,
    ) -> Result<Gathered, ConfigError> {
        let mut given = sources.merged();
        let unresolved = providers::resolve(&mut given, &sources.environment.variables)?;
        let mut unsupported = Unsupported::new(sources);
        let mut fixed = BTreeMap::new();
        let mut malformed = Vec::new();
        for name in &sources.environment.malformed {
            reasons.add(format!(
                "In {}, \\u must be followed by four hexadecimal digits; write a backslash twice.",
                sources.spelling(name)
            ));
        }
        for (name, value) in &given {
            let row = row_of(name);
            let value = row.map_or_else(|| Ok(value.clone()), |row| row.check(Some(value)));
            if let Some(value) = reasons.keep(value.map_err(ConfigError)) {
                unsupported.check(name, row, &value);
                fixed.insert(name.clone(), value);
            } else {
                malformed.push(name.clone());
            }
        }
        let needs_zookeeper = unsupported.needs_zookeeper();
        if !needs_zookeeper && let Some(why) = missing_values(&given).next() {
            reasons.add(why);
        }
        let is_whole = reasons.is_empty() && !needs_zookeeper;
        let mut warnings = [sources.warnings.clone(), unsupported.finish(reasons)].concat();
        let is_complete = missing_values(&fixed).next().is_none();
        let options = sources.environment.variables.get("KAFKA_OPTS");
        let jaas_file = options.and_then(|options| jaas_file_path(options)).map(Arc::from);
        let settings = Settings::at_start(fixed, jaas_file);
        warnings.extend(unresolved.into_iter().map(|name| {
            format!("The value of {name} names a provider that config.providers does not have.")
        }));
        Ok(Gathered { settings, warnings, malformed, is_complete, is_whole })
    }
}

/// A reason for each required setting that `given` lacks.
pub(super) fn missing_values(given: &Properties) -> impl Iterator<Item = String> {
    let first = ["process.roles", "node.id"];
    let rest = table::properties(Scope::Broker).filter(|row| row.required).map(|row| row.name);
    let missing = first.into_iter().chain(rest).filter(|name| !given.contains_key(*name));
    missing.map(|name| {
        format!("Missing required configuration \"{name}\" which has no default value.")
    })
}

//! Checks the settings that the sources of a start give, and turns them into [`Settings`].

use std::collections::BTreeMap;
use std::sync::Arc;

use millrace_host::properties::Properties;
use millrace_security::jaas_file_path;

use crate::names::row_of;
use crate::table::{self, Scope};
use crate::unsupported::Unsupported;
use crate::{ConfigError, Reasons, Settings, Sources, providers, refuse};

impl Settings {
    /// Checks the settings of a start. Returns with them warnings about those without effect.
    pub fn load(sources: &Sources) -> Result<(Settings, Vec<String>), ConfigError> {
        let mut reasons = Reasons::default();
        let gathered = Settings::gather(sources, &mut reasons)?;
        reasons.finish(Some(gathered))
    }

    /// Checks the settings of a start, and returns them with warnings. Settings that cannot be
    /// obeyed only add to `reasons`. Fails, with all reasons, if a value is malformed or missing.
    pub(super) fn gather(
        sources: &Sources,
        reasons: &mut Reasons,
    ) -> Result<(Settings, Vec<String>), ConfigError> {
        let mut given = sources.merged();
        let unresolved = providers::resolve(&mut given, &sources.environment.variables)?;
        let mut unsupported = Unsupported::new(sources);
        let mut fixed = BTreeMap::new();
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
            }
        }
        let needs_zookeeper = unsupported.needs_zookeeper();
        if !needs_zookeeper {
            reasons.keep(require_values(&given));
        }
        let is_whole = reasons.is_empty() && !needs_zookeeper;
        let mut warnings = [sources.warnings.clone(), unsupported.finish(reasons)].concat();
        if !is_whole {
            return Err(reasons.refusal());
        }
        let options = sources.environment.variables.get("KAFKA_OPTS");
        let jaas_file = options.and_then(|options| jaas_file_path(options)).map(Arc::from);
        let settings = Settings::at_start(fixed, jaas_file);
        warnings.extend(unresolved.into_iter().map(|name| {
            format!("The value of {name} names a provider that config.providers does not have.")
        }));
        Ok((settings, warnings))
    }
}

fn require_values(given: &Properties) -> Result<(), ConfigError> {
    let first = ["process.roles", "node.id"];
    let rest = table::properties(Scope::Broker).filter(|row| row.required).map(|row| row.name);
    match first.into_iter().chain(rest).find(|name| !given.contains_key(*name)) {
        None => Ok(()),
        Some(name) => {
            refuse(format!("Missing required configuration \"{name}\" which has no default value."))
        }
    }
}

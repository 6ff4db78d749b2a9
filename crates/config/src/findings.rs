//! All that speaks against the settings of a start. A start ends after the malformed values; here
//! their defaults stand in for them, so that the later checks are made too.

use crate::gather::{Gathered, missing_values};
use crate::{Checked, Config, Reasons, Settings, Sources};

/// What the checks of a start have found.
#[derive(Debug, Default)]
pub struct Findings {
    /// Why the node would not start, each one sentence or more.
    pub reasons: Vec<String>,
    /// What the start would warn of.
    pub warnings: Vec<String>,
    /// The well-formed values, if every required setting has one.
    pub settings: Option<Settings>,
    /// The node that these values describe, if they do not contradict each other.
    pub config: Option<Config>,
}

impl Config {
    /// Makes the checks of [`Config::load`], and goes on after each mistake as far as it can.
    pub fn examine(sources: &Sources) -> Findings {
        let mut reasons = Reasons::default();
        let mut findings = Findings::default();
        let gathered = Settings::gather(sources, &mut reasons);
        if let Some(Gathered { settings, warnings, malformed, is_complete, .. }) =
            reasons.keep(gathered)
        {
            findings.warnings = warnings;
            if is_complete {
                let mut later = Reasons::default();
                let checked = Checked::of(&settings, &mut later);
                let config =
                    checked.and_then(|_| later.keep(Config::from_settings(settings.clone())));
                if let Some(config) = &config {
                    findings.warnings.extend(crate::security::check(config, sources, &mut later));
                }
                // A reason that names a malformed setting is about the default that stands in for it.
                let is_own = |why: &&str| !malformed.iter().any(|name| why.contains(name));
                later.refusal().reasons().filter(is_own).for_each(|why| reasons.add(why));
                findings.config = config.map(|config| config.on_machine(sources));
                findings.settings = Some(settings);
            } else {
                missing_values(&sources.merged()).for_each(|why| reasons.add(why));
            }
        }
        findings.reasons = reasons.refusal().reasons().map(str::to_owned).collect();
        findings
    }
}

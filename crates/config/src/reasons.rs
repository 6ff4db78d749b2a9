//! Gathers the reasons against a start, so that the operator can mend all of them in one round.

use crate::ConfigError;

/// What stands between two reasons of one refusal.
const SEPARATOR: &str = " Also: ";

/// The reasons so far, each one sentence or more.
#[derive(Clone, Debug, Default)]
pub struct Reasons(Vec<String>);

impl Reasons {
    /// Adds a reason, unless it is there already.
    pub fn add(&mut self, why: impl Into<String>) {
        let why = why.into();
        if !self.0.contains(&why) {
            self.0.push(why);
        }
    }

    /// The value of a step that has succeeded. The error of a failed step becomes a reason.
    pub fn keep<T>(&mut self, step: Result<T, ConfigError>) -> Option<T> {
        step.map_err(|why| self.add(why.0)).ok()
    }

    /// Whether nothing speaks against the start.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns `value` if there is no reason. `value` may be `None` only if there is a reason.
    pub fn finish<T>(&self, value: Option<T>) -> Result<T, ConfigError> {
        value.filter(|_| self.is_empty()).ok_or_else(|| self.refusal())
    }

    /// A refusal with the first reason alone.
    pub(crate) fn first(&self) -> ConfigError {
        ConfigError(self.0.first().cloned().unwrap_or_default())
    }

    /// All reasons in one line.
    pub fn refusal(&self) -> ConfigError {
        let sentence = |why: &String| format!("{}.", why.trim_end_matches('.'));
        match &self.0[..] {
            [only] => ConfigError(only.clone()),
            all => ConfigError(Vec::from_iter(all.iter().map(sentence)).join(SEPARATOR)),
        }
    }
}

impl ConfigError {
    /// The single reasons of a refusal.
    pub fn reasons(&self) -> impl Iterator<Item = &str> {
        self.0.split(SEPARATOR).filter(|why| !why.is_empty())
    }
}

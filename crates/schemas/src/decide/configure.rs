//! The settings and the mode of a subject, of a context, or of the whole registry.

use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::Draft;
use crate::limits::MAX_ANNOTATION_BYTES;
use crate::record::{Key, Record, RecordValue};
use crate::refusal::{Code, Result};
use crate::schema::entry_bytes;
use crate::settings::{Config, Mode, named, unsupported};
use crate::subject::Subject;

const LEVELS: &str =
    "NONE, BACKWARD, BACKWARD_TRANSITIVE, FORWARD, FORWARD_TRANSITIVE, FULL or FULL_TRANSITIVE";
const MODES: &str = "READWRITE, READONLY, READONLY_OVERRIDE or IMPORT";

impl Draft<'_> {
    pub(super) fn config(&self) -> Result<Value> {
        let subject = &self.route.subject;
        self.check_own(self.registry.configs.contains_key(subject), Code::NoConfig, "level")?;
        Ok(json!(self.registry.config_of(subject)))
    }

    /// Changes the settings that the body names, and answers with those.
    pub(super) fn set_config(&mut self) -> Result<Value> {
        let subject = &self.route.subject;
        let body = self.read_settings(r#"{"compatibility": "FULL"}"#)?;
        if let Some(name) = unsupported(&body).next() {
            return Err(Code::Unsupported
                .because(format!("This registry does not support the setting {name}; omit it.")));
        }
        let level =
            if body["compatibility"].is_null() { "compatibilityLevel" } else { "compatibility" };
        let sent = Config {
            compatibility_level: choice(&body, level, Code::InvalidLevel, LEVELS)?,
            compatibility_policy: choice(
                &body,
                "compatibilityPolicy",
                Code::InvalidLevel,
                "STRICT or LENIENT",
            )?,
            normalize: switch(&body, "normalize")?,
            validate_new_schemas: switch(&body, "validateNewSchemas")?,
            ..Config::default()
        };
        if sent == Config::default() {
            return Err(Code::InvalidLevel
                .because(format!("The body has no setting; send compatibility as {LEVELS}.")));
        }
        self.check_writable()?;
        let known = self.registry.configs.get(subject).copied();
        self.check_room_for_setting(known.is_some())?;
        let config = sent.or(known.unwrap_or_default());
        let mut answer = json!(Config { compatibility_level: None, ..sent });
        if let Some(level) = sent.compatibility_level {
            answer["compatibility"] = json!(level);
        }
        self.records
            .push(Record::new(Key::Config(subject.clone()), Some(RecordValue::Config(config))));
        self.change = Some(format!("set {answer} for {}", self.scope()));
        Ok(answer)
    }

    /// Answers with the settings that were in force.
    pub(super) fn delete_config(&mut self) -> Result<Value> {
        let subject = &self.route.subject;
        self.check_writable()?;
        self.unset(
            self.registry.configs.contains_key(subject),
            Key::Config(subject.clone()),
            "level",
        )?;
        Ok(json!(self.registry.config_of(subject)))
    }

    pub(super) fn mode(&self) -> Result<Value> {
        let subject = &self.route.subject;
        self.check_own(self.registry.modes.contains_key(subject), Code::NoMode, "mode")?;
        Ok(json!({"mode": self.registry.mode_of(subject)}))
    }

    pub(super) fn set_mode(&mut self) -> Result<Value> {
        let subject = &self.route.subject;
        let body = self.read_settings(r#"{"mode": "READONLY"}"#)?;
        let mode = choice(&body, "mode", Code::InvalidMode, MODES)?;
        let mode = mode.ok_or_else(|| {
            Code::InvalidMode.because(format!("The body has no mode; send {MODES}."))
        })?;
        let begins_import = mode == Mode::Import && self.registry.mode_of(subject) != mode;
        let covers = |other: &Subject| {
            other.context == subject.context
                && (subject.name.is_empty() || other.name == subject.name)
        };
        if begins_import
            && !self.route.flag("force")?
            && self.registry.all().any(|version| !version.is_deleted && covers(&version.subject))
        {
            return Err(Code::NotPermitted.because(format!(
                "There are schemas in {} already; to import beside them, add force=true.",
                self.scope()
            )));
        }
        self.check_room_for_setting(self.registry.modes.contains_key(subject))?;
        let answer = json!({"mode": mode});
        self.records.push(Record::new(Key::Mode(subject.clone()), Some(RecordValue::Mode(mode))));
        self.change = Some(format!("set {answer} for {}", self.scope()));
        Ok(answer)
    }

    /// Answers with the mode that was in force.
    pub(super) fn delete_mode(&mut self) -> Result<Value> {
        let subject = &self.route.subject;
        self.unset(self.registry.modes.contains_key(subject), Key::Mode(subject.clone()), "mode")?;
        Ok(json!({"mode": self.registry.mode_of(subject)}))
    }

    fn read_settings(&self, example: &str) -> Result<Value> {
        self.route.subject.check()?;
        if self.body.len() > MAX_ANNOTATION_BYTES {
            return Err(Code::TooLarge
                .because(format!("The settings have more than {MAX_ANNOTATION_BYTES} bytes.")));
        }
        self.read_body(Code::Unsupported, example)
    }

    fn check_room_for_setting(&self, replaces: bool) -> Result<()> {
        if replaces { Ok(()) } else { self.check_room(entry_bytes(&self.route.subject), true) }
    }

    /// Refuses to show what a subject only inherits, unless the query asks for that.
    fn check_own(&self, has_own: bool, code: Code, what: &str) -> Result<()> {
        if has_own || self.route.subject.name.is_empty() || self.route.flag("defaultToGlobal")? {
            return Ok(());
        }
        Err(code.because(format!("The subject '{}' has no {what} of its own; defaultToGlobal=true shows the one in force.", self.route.subject)))
    }

    fn unset(&mut self, has_own: bool, key: Key, what: &str) -> Result<()> {
        self.route.subject.check()?;
        if has_own {
            self.records.push(Record::new(key, None));
            self.change = Some(format!("removed the {what} of {}", self.scope()));
        } else if !self.route.subject.name.is_empty() {
            return Err(self.no_subject());
        }
        Ok(())
    }
}

/// A field of the body that is true or false.
fn switch(body: &Value, name: &str) -> Result<Option<bool>> {
    serde_json::from_value(body[name].clone())
        .map_err(|_| Code::Unsupported.because(format!("{name} must be true or false.")))
}

/// A field of the body that has one of some `words`.
fn choice<T: DeserializeOwned>(
    body: &Value,
    name: &str,
    code: Code,
    words: &str,
) -> Result<Option<T>> {
    let value = &body[name];
    let wrong = || code.because(format!("{name} is {:.60}; write {words}.", value.to_string()));
    (!value.is_null()).then(|| value.as_str().and_then(named).ok_or_else(wrong)).transpose()
}

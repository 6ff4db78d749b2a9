//! JAAS entries, from `sasl.jaas.config` (KIP-85) or from a login configuration file.
//!
//! An entry is data: a class name selects one of four mechanisms, and nothing is ever loaded
//! (CVE-2023-25194). Errors give a position and never a value, which may be a password.

mod syntax;

use std::collections::BTreeMap;

use millrace_model::Secret;

use self::syntax::{FALSE_SPACE, Parser, RawEntry, is_false_space};
use crate::error::shown;
use crate::{LoginModule, SettingError};

/// One entry: `class flag key=value ...;`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JaasEntry {
    /// The class that it names.
    pub module: LoginModule,
    options: BTreeMap<String, Secret>,
}

/// A file of sections: `Name { entry ... };`. Sections of other programs may name any class.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct JaasFile(BTreeMap<String, Vec<RawEntry>>);

impl LoginModule {
    fn of_class(class: &str) -> Result<LoginModule, SettingError> {
        let all = [Self::Plain, Self::Scram, Self::OAuthBearer, Self::Kerberos];
        all.into_iter().find(|module| module.class() == class).ok_or_else(|| {
            let known = all.map(Self::class).join(", ");
            SettingError(format!(
                "the login module {} is not supported; use one of {known}",
                shown(class)
            ))
        })
    }
}

impl JaasEntry {
    /// Reads the value of `sasl.jaas.config`.
    ///
    /// # Errors
    /// If it is not exactly one entry of a [`LoginModule`].
    pub fn parse(text: &str) -> Result<JaasEntry, SettingError> {
        JaasEntry::checked(&Parser::new(text).only_entry()?)
    }

    /// The value of an option. It may be a password.
    pub fn option(&self, name: &str) -> Option<&str> {
        self.options.get(name).map(Secret::expose)
    }

    /// The end of a sentence that says why the option `name` is missing, if an invisible character
    /// hides it; otherwise empty.
    pub(crate) fn why_missing(&self, name: &str) -> String {
        let hides = |given: &String| given != name && given.trim_matches(is_false_space) == name;
        if self.options.keys().any(hides) {
            format!("; {FALSE_SPACE} stands beside {name}: type a plain space")
        } else {
            String::new()
        }
    }

    /// Whether an option is `true`, in any case.
    pub fn is_true(&self, name: &str) -> bool {
        self.option(name).is_some_and(|value| value.eq_ignore_ascii_case("true"))
    }

    /// All options with their values, sorted by name.
    pub fn options(&self) -> impl Iterator<Item = (&str, &str)> {
        self.options.iter().map(|(name, value)| (name.as_str(), value.expose()))
    }

    fn checked(raw: &RawEntry) -> Result<JaasEntry, SettingError> {
        Ok(JaasEntry { module: LoginModule::of_class(&raw.class)?, options: raw.options.clone() })
    }
}

impl JaasFile {
    /// Reads the text of a file.
    ///
    /// # Errors
    /// With the line and column of the first mistake.
    pub fn parse(text: &str) -> Result<JaasFile, SettingError> {
        Parser::new(text).sections().map(JaasFile)
    }

    /// A module's entry in `<listener>.KafkaServer`, or without that section in `KafkaServer`.
    ///
    /// # Errors
    /// If that section names an unknown class or a Java system property.
    pub fn server_entry(
        &self,
        listener: &str,
        module: LoginModule,
    ) -> Result<Option<JaasEntry>, SettingError> {
        let own = format!("{}.KafkaServer", listener.to_lowercase());
        self.entry(if self.0.contains_key(&own) { &own } else { "KafkaServer" }, module)
    }

    /// A module's entry in `KafkaClient`.
    ///
    /// # Errors
    /// As [`JaasFile::server_entry`].
    pub fn client_entry(&self, module: LoginModule) -> Result<Option<JaasEntry>, SettingError> {
        self.entry("KafkaClient", module)
    }

    fn entry(&self, section: &str, module: LoginModule) -> Result<Option<JaasEntry>, SettingError> {
        let mut options = None;
        // In reverse, since the first entry that has an option gives its value.
        for raw in self.0.get(section).into_iter().flatten().rev() {
            let entry = JaasEntry::checked(raw)?;
            // Java would put a system property there. Taken as it is, it would be a weak password.
            let refers =
                |value: &str| value.split_once("${").is_some_and(|(_, rest)| rest.contains('}'));
            if let Some((name, _)) = entry.options().find(|(_, value)| refers(value)) {
                return Err(SettingError(format!(
                    "the option {name} in {section} names a Java system property; write the value itself"
                )));
            }
            if entry.module == module {
                options.get_or_insert_with(BTreeMap::new).extend(entry.options);
            }
        }
        Ok(options.map(|options| JaasEntry { module, options }))
    }
}

/// The file that `-Djava.security.auth.login.config` names in `KAFKA_OPTS`.
pub fn jaas_file_path(kafka_opts: &str) -> Option<&str> {
    let path =
        system_property(kafka_opts, "java.security.auth.login.config")?.trim_start_matches('=');
    Some(path.strip_prefix("file://").or_else(|| path.strip_prefix("file:")).unwrap_or(path))
}

/// The value of the last `-Dname=value` among options for Java.
pub fn system_property<'a>(options: &'a str, name: &str) -> Option<&'a str> {
    const QUOTES: [char; 2] = ['"', '\''];
    let prefix = format!("-D{name}=");
    let mut words = options.split_whitespace().rev();
    Some(
        words
            .find_map(|word| word.trim_matches(QUOTES).strip_prefix(&prefix))?
            .trim_matches(QUOTES),
    )
}

//! Subjects, and the contexts that they are in. `:.eu:orders-value` is `orders-value` in the context `.eu`.

use std::fmt;
use std::sync::Arc;

use crate::limits::MAX_NAME_BYTES;
use crate::refusal::{Code, Result};

/// The name under which each context stores what the registry must remember (SCHEMA-5).
const OWN_NAME: &str = "__millrace";

/// A subject. Without a name it stands for its whole context, and in the default context for the registry.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Subject {
    /// Without its dot, so that of the default context is empty.
    pub context: Arc<str>,
    pub name: Arc<str>,
}

impl Subject {
    /// The subject of a text, which is in `context` unless it names one.
    pub fn within(context: &str, text: &str) -> Subject {
        let named = text.strip_prefix(":.").map(|rest| rest.split_once(':').unwrap_or((rest, "")));
        let (context, name) = named.unwrap_or((context, text));
        Subject { context: context.into(), name: name.into() }
    }

    pub fn of(text: &str) -> Subject {
        Subject::within("", text)
    }

    /// The registry's own subject in a context.
    pub fn own(context: &str) -> Subject {
        Subject::within(context, OWN_NAME)
    }

    /// What stands for the whole context of this subject.
    pub fn whole_context(&self) -> Subject {
        Subject::within(&self.context, "")
    }

    /// The topic whose ACLs hold for the subject (SCHEMA-15).
    pub fn topic(&self) -> &str {
        let topic = self.name.strip_suffix("-value").or_else(|| self.name.strip_suffix("-key"));
        topic.unwrap_or(&self.name)
    }

    /// Whether the subject has the schemas of a topic's keys.
    pub fn is_key(&self) -> bool {
        self.name.ends_with("-key")
    }

    /// Refuses a name under which nothing may be stored.
    pub fn check(&self) -> Result<()> {
        let is_of_context = |char: char| char.is_ascii_alphanumeric() || "._-".contains(char);
        let problem = if self.context.len() + self.name.len() > MAX_NAME_BYTES {
            format!("has more than {MAX_NAME_BYTES} bytes")
        } else if self.name.contains(char::is_control) {
            "has a control character".to_owned()
        } else if [OWN_NAME, "__GLOBAL", "__EMPTY", "*"].contains(&&*self.name)
            || self.name.starts_with(":.")
        {
            "is reserved".to_owned()
        } else if !self.context.chars().all(is_of_context) {
            "has a context with other characters than letters, digits, '.', '_' and '-'".to_owned()
        } else {
            return Ok(());
        };
        let shown = self.to_string();
        Err(Code::InvalidSubject
            .because(format!("The subject '{shown:.100}' {problem}; choose another name.")))
    }
}

impl fmt::Display for Subject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &*self.context {
            "" => f.write_str(&self.name),
            context => write!(f, ":.{context}:{}", self.name),
        }
    }
}

//! Counts work, so that no schema and no record can take a thread for long.

use crate::error::{SchemaError, Stop, shortened};
use crate::limits::{
    BYTES_PER_STEP, FREE_BYTES, FREE_ENCODING_STEPS, MAX_FINDINGS, STEPS_PER_BYTE,
};

/// What a producer learns when the steps of its record are used up.
pub const TOO_MANY_STEPS: &str = "the check takes too many steps for a record of this size";

/// The steps that are left.
pub struct Steps(pub u64);

/// No step is left.
#[derive(Clone, Copy)]
pub struct Exhausted;

impl Steps {
    pub fn to_validate(bytes: usize) -> Steps {
        Steps((bytes as u64 + FREE_BYTES) * STEPS_PER_BYTE)
    }

    pub fn to_encode(bytes: usize) -> Steps {
        Steps(bytes as u64 * STEPS_PER_BYTE + FREE_ENCODING_STEPS)
    }

    #[inline]
    pub fn take(&mut self, count: usize) -> Result<(), Exhausted> {
        self.0 = self.0.saturating_sub(count as u64);
        if self.0 == 0 { Err(Exhausted) } else { Ok(()) }
    }

    /// Takes the steps for one pass over `text`.
    pub fn scan(&mut self, text: &str) -> Result<(), Exhausted> {
        self.take(1 + text.len() / BYTES_PER_STEP)
    }
}

impl From<Exhausted> for Stop {
    fn from(_: Exhausted) -> Stop {
        Stop::Invalid(TOO_MANY_STEPS)
    }
}

impl From<Exhausted> for SchemaError {
    fn from(_: Exhausted) -> SchemaError {
        SchemaError::too_large(
            "the check of compatibility takes too many steps or nests too deeply; simplify the \
             schema, or choose a level that compares fewer versions",
        )
    }
}

/// The reasons why a reader's schema cannot read a writer's records.
#[derive(Default)]
pub struct Findings(pub Vec<String>);

impl Findings {
    /// `code` names the kind of change, and `what` ends with the remedy.
    pub fn add(&mut self, code: &str, path: &[&str], what: std::fmt::Arguments) {
        if self.0.len() < MAX_FINDINGS {
            let path = Vec::from_iter(path.iter().copied().filter(|part| !part.is_empty()));
            let path = if path.is_empty() { "/".to_owned() } else { shortened(&path.join(".")) };
            self.0.push(format!("{code} at {path}: {}", shortened(&what.to_string())));
        }
    }
}

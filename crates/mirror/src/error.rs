//! Why a step of a mirror failed, and whether it may succeed later.

use std::fmt;

use millrace_client::ClientError;
use millrace_command_support::failure::Failure;
use millrace_model::ErrorCode;
use millrace_protocol::batch::BatchError;

/// The outcome of a step.
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// A failed step. It prints as one sentence, or as a list of obstacles.
#[derive(Clone, Debug)]
pub struct Error {
    text: String,
    /// The code of the broker that refused.
    pub code: Option<ErrorCode>,
    /// Whether the step may succeed later without an operator.
    pub is_temporary: bool,
}

/// The reasons for which a command refuses. It names all of them at once, so that an operator does not meet them
/// one after the other while producers are stopped.
#[derive(Default)]
pub struct Obstacles(Vec<String>);

impl Error {
    /// A state that is worth waiting out.
    pub(crate) fn not_yet(text: impl Into<String>) -> Error {
        Error { text: text.into(), code: None, is_temporary: true }
    }

    /// A state that needs an operator.
    pub(crate) fn refusal(text: impl Into<String>) -> Error {
        Error { text: text.into(), code: None, is_temporary: false }
    }

    /// An error of the client, with what was being done.
    pub(crate) fn of(doing: impl fmt::Display, error: &ClientError) -> Error {
        let code = error.code();
        // A log has moved since its offsets were read.
        let is_temporary = error.is_temporary() || code == Some(ErrorCode::OffsetOutOfRange);
        Error { text: format!("cannot {doing}: {error}"), code, is_temporary }
    }

    /// The error after a sentence that says where it comes from.
    pub(crate) fn within(self, context: &str) -> Error {
        Error { text: format!("{context}: {}", self.text), ..self }
    }

    /// The error with a word on what to do.
    pub(crate) fn advise(self, advice: &str) -> Error {
        Error { text: format!("{}; {advice}", self.text.trim_end_matches('.')), ..self }
    }
}

impl Obstacles {
    pub fn add(&mut self, sentence: String) {
        self.0.push(sentence);
    }

    /// The value of a step. A refusal is kept, and gives `None`.
    pub fn take<T>(&mut self, outcome: Result<T>) -> Result<Option<T>> {
        match outcome {
            Err(error) if !error.is_temporary => {
                self.add(error.text);
                Ok(None)
            }
            outcome => outcome.map(Some),
        }
    }

    /// Refuses if there is an obstacle.
    pub fn check(self) -> Result<()> {
        match &self.0[..] {
            [] => Ok(()),
            [only] => Err(Error::refusal(only)),
            all => Err(Error::refusal(format!("{} obstacles:\n- {}", all.len(), all.join("\n- ")))),
        }
    }
}

impl<T: fmt::Display> FromIterator<T> for Obstacles {
    fn from_iter<I: IntoIterator<Item = T>>(sentences: I) -> Obstacles {
        Obstacles(sentences.into_iter().map(|sentence| sentence.to_string()).collect())
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

impl From<BatchError> for Error {
    fn from(error: BatchError) -> Error {
        Error::refusal(format!(
            "a fetched batch is damaged ({error}); let another replica lead its partition"
        ))
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Failure {
        Failure::new(error.text)
    }
}

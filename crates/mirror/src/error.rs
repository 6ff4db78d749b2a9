//! Why a step of a mirror failed, and whether it may succeed later.

use std::fmt;

use millrace_client::ClientError;
use millrace_command_support::failure::Failure;
use millrace_model::ErrorCode;
use millrace_protocol::batch::BatchError;

/// The outcome of a step.
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// A failed step. It prints as one sentence.
#[derive(Clone, Debug)]
pub struct Error {
    text: String,
    /// The code of the broker that refused.
    pub code: Option<ErrorCode>,
    /// Whether the step may succeed later without an operator.
    pub is_temporary: bool,
}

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

    /// The error with a word on what to do.
    pub(crate) fn advise(self, advice: &str) -> Error {
        Error { text: format!("{}; {advice}", self.text.trim_end_matches('.')), ..self }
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

//! Why a call fails, with the error codes of Confluent's interface.

use millrace_decode::SchemaError;
use serde::{Deserialize, Serialize};

/// The result of a call, or of a step in it.
pub(crate) type Result<T> = std::result::Result<T, Refusal>;

/// An `error_code`: an HTTP status, perhaps with two further digits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Code {
    /// The URL or the body cannot be read.
    Malformed = 400,
    /// The caller lacks a right.
    Denied = 40301,
    /// No route has this path.
    NoRoute = 404,
    /// The subject does not exist.
    NoSubject = 40401,
    /// The subject lacks this version.
    NoVersion = 40402,
    /// No schema has this id or this text.
    NoSchema = 40403,
    /// The subject is deleted already.
    SubjectDeleted = 40404,
    /// A permanent deletion came before the soft deletion of the subject.
    SubjectNotDeleted = 40405,
    /// The version is deleted already.
    VersionDeleted = 40406,
    /// A permanent deletion came before the soft deletion of the version.
    VersionNotDeleted = 40407,
    /// The subject has no settings of its own.
    NoConfig = 40408,
    /// The subject has no mode of its own.
    NoMode = 40409,
    /// The route lacks this method.
    NoMethod = 405,
    /// The schema is incompatible with an earlier version.
    Incompatible = 40901,
    /// The body asks for something that the registry lacks.
    Unsupported = 422,
    /// The schema is invalid.
    InvalidSchema = 42201,
    /// The version is no valid number.
    InvalidVersion = 42202,
    /// There is no such compatibility level.
    InvalidLevel = 42203,
    /// There is no such mode.
    InvalidMode = 42204,
    /// The mode forbids the change, or it would overwrite a schema.
    NotPermitted = 42205,
    /// Another schema references what is to be deleted.
    Referenced = 42206,
    /// The subject's name is invalid.
    InvalidSubject = 42208,
    /// A limit is reached.
    TooLarge = 42209,
    /// The context still has subjects.
    ContextNotEmpty = 42211,
    /// The topic cannot be made or written.
    StoreFailed = 50001,
    /// The change may have happened or not.
    TimedOut = 50002,
    /// No leader has answered.
    NoLeader = 50004,
    /// The topic belongs to another registry.
    Foreign = 503,
}

/// A failed call.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Refusal {
    /// What kind of failure.
    pub code: Code,
    /// What is wrong, and what to do.
    pub message: String,
}

impl Code {
    /// A refusal with this code.
    pub fn because(self, message: impl Into<String>) -> Refusal {
        Refusal { code: self, message: message.into() }
    }

    /// The HTTP status.
    pub fn status(self) -> u16 {
        let code = self as u16;
        if code < 1000 { code } else { code / 100 }
    }
}

impl Refusal {
    /// The body of the answer.
    pub fn body(&self) -> String {
        self.json().to_string()
    }

    /// The body with the most bytes that the registry would hold, which an adoption must know beforehand.
    pub fn body_with_limit(&self, max_bytes: usize) -> String {
        let mut json = self.json();
        json["maxBytes"] = max_bytes.into();
        json.to_string()
    }

    fn json(&self) -> serde_json::Value {
        serde_json::json!({"error_code": self.code as u16, "message": self.message})
    }
}

impl From<SchemaError> for Refusal {
    fn from(error: SchemaError) -> Refusal {
        match error {
            SchemaError::Invalid(why) => {
                Code::InvalidSchema.because(format!("Invalid schema: {why}"))
            }
            SchemaError::TooLarge(why) => Code::TooLarge.because(why),
        }
    }
}

//! How a command fails: one sentence on standard error and an exit code.

use std::fmt;

use millrace_client::ClientError;
use millrace_security::SettingError;

/// Why a command did not do what it was asked.
#[derive(Debug)]
pub struct Failure {
    /// The message for the user, in the words of the stock tool where it has some.
    pub message: String,
    /// The exit code of the process.
    pub exit_code: u8,
}

impl Failure {
    /// A failure with exit code 1, which the stock tools use for nearly everything.
    pub fn new(message: impl Into<String>) -> Failure {
        Failure { message: message.into(), exit_code: 1 }
    }

    /// The end of a command that has printed its errors already.
    pub fn silent(exit_code: u8) -> Failure {
        Failure { message: String::new(), exit_code }
    }

    /// A required option is not given (`CommandLineUtils.checkRequiredArgs`).
    pub fn missing(option: &str) -> Failure {
        Failure::new(format!("Missing required argument \"[{option}]\""))
    }

    /// Two options exclude each other (`CommandLineUtils.checkInvalidArgs`).
    pub fn conflict(option: &str, other: &str) -> Failure {
        Failure::new(format!("Option \"[{option}]\" can't be used with option \"[{other}]\""))
    }

    /// Replaces the exit code of the failure.
    #[must_use]
    pub fn with_exit_code(self, exit_code: u8) -> Failure {
        Failure { exit_code, ..self }
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

impl From<ClientError> for Failure {
    fn from(error: ClientError) -> Failure {
        Failure::new(error.to_string())
    }
}

impl From<SettingError> for Failure {
    fn from(error: SettingError) -> Failure {
        Failure::new(error.0)
    }
}

impl From<std::io::Error> for Failure {
    fn from(error: std::io::Error) -> Failure {
        Failure::new(error.to_string())
    }
}

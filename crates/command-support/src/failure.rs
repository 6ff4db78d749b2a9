//! How a command fails: one sentence on standard error and an exit code.
//!
//! Kafka's tools go on after many errors, print them among their results, and end with 0. A verb
//! passes such an error to [`defer`], and [`conclude`] makes a failure of it unless the
//! [`dialect`] is Kafka's.

use std::cell::RefCell;
use std::fmt;

use millrace_client::ClientError;
use millrace_security::SettingError;

use crate::{address, dialect};

/// The most deferred errors that a failure names. It counts the others.
const MAX_NAMED_ERRORS: usize = 20;

thread_local! {
    /// A thread-local is enough, since a command runs on one thread.
    static DEFERRED: RefCell<Deferred> = RefCell::default();
}

/// Why a command did not do what it was asked.
#[derive(Debug)]
pub struct Failure {
    /// The message for the user, in the words of the stock tool where it has some.
    pub message: String,
    /// The exit code of the process.
    pub exit_code: u8,
}

/// The errors after which a command has gone on.
#[derive(Default)]
struct Deferred {
    reasons: Vec<String>,
    unnamed: usize,
}

/// Notes an error after which the command goes on, so that the command fails with `reason` at its
/// end. In Kafka's dialect it only calls `as_stock`, which prints what Kafka's tool prints.
pub fn defer(reason: impl fmt::Display, as_stock: impl FnOnce()) {
    if dialect::is_stock() {
        as_stock();
    } else {
        DEFERRED.with_borrow_mut(|deferred| deferred.add(reason.to_string()));
    }
}

/// How a command ends that has returned `outcome`: with one failure for that and all deferred
/// errors.
pub fn conclude(outcome: Result<(), Failure>) -> Result<(), Failure> {
    let outcome = DEFERRED.take().joined_with(outcome);
    outcome.map_err(|failure| Failure { message: address::explained(failure.message), ..failure })
}

/// Fails with `message` if `is_wrong`.
pub fn refuse_if(is_wrong: bool, message: impl fmt::Display) -> Result<(), Failure> {
    if is_wrong { Err(Failure::new(message.to_string())) } else { Ok(()) }
}

impl Deferred {
    fn add(&mut self, reason: String) {
        if self.reasons.len() < MAX_NAMED_ERRORS {
            self.reasons.push(reason);
        } else {
            self.unnamed += 1;
        }
    }

    fn joined_with(self, outcome: Result<(), Failure>) -> Result<(), Failure> {
        if self.reasons.is_empty() {
            return outcome;
        }
        let last = outcome.err().unwrap_or_else(|| Failure::silent(1));
        let mut lines = self.reasons;
        lines.extend((self.unnamed > 0).then(|| format!("... and {} more", self.unnamed)));
        lines.extend(Some(last.message).filter(|message| !message.is_empty()));
        Err(Failure::new(lines.join("\n")).with_exit_code(last.exit_code.max(1)))
    }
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
        Failure::new(format!("The option --{option} is missing."))
            .or_stock(|_| Failure::new(format!("Missing required argument \"[{option}]\"")))
    }

    /// Two options exclude each other (`CommandLineUtils.checkInvalidArgs`).
    pub fn conflict(option: &str, other: &str) -> Failure {
        Failure::new(format!("The option --{option} cannot be used with --{other}.")).or_stock(
            |_| {
                Failure::new(format!(
                    "Option \"[{option}]\" can't be used with option \"[{other}]\""
                ))
            },
        )
    }

    /// This failure, or in Kafka's dialect the one that `as_stock` makes of it.
    #[must_use]
    pub fn or_stock(self, as_stock: impl FnOnce(Failure) -> Failure) -> Failure {
        if dialect::is_stock() { as_stock(self) } else { self }
    }

    /// This failure, in Kafka's dialect with `prefix` before its message.
    #[must_use]
    pub fn with_stock_prefix(self, prefix: &str) -> Failure {
        self.or_stock(|failure| Failure::new(format!("{prefix}{failure}")))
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn deferred_errors_make_one_failure_of_bounded_length() {
        assert!(Deferred::default().joined_with(Ok(())).is_ok());
        let deferred = |count: usize| {
            let mut deferred = Deferred::default();
            (0..count).for_each(|number| deferred.add(number.to_string()));
            deferred
        };
        let two = deferred(2).joined_with(Ok(())).unwrap_err();
        assert_eq!((two.message.as_str(), two.exit_code), ("0\n1", 1));
        let many =
            deferred(25).joined_with(Err(Failure::new("last").with_exit_code(3))).unwrap_err();
        assert!(many.message.ends_with("\n19\n... and 5 more\nlast"), "{many}");
        assert_eq!(many.exit_code, 3);
    }
}

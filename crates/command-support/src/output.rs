//! `-o json`: a command prints the text of Kafka's tool, or JSON and nothing else.

use std::fmt::Display;

use clap::{Args, ValueEnum};
use serde_json::Value;

use crate::dialect;
use crate::failure::{self, Failure};

/// What a command prints on standard output.
#[derive(Args, Clone, Copy, Debug, Default)]
pub struct Output {
    /// Print text, or JSON with one document per line
    #[arg(short, long, value_enum, default_value = "text", value_name = "FORMAT", global = true)]
    output: Format,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
enum Format {
    #[default]
    Text,
    Json,
}

impl Output {
    /// Whether `-o json` is given.
    pub fn is_json(self) -> bool {
        self.output == Format::Json
    }

    /// Prints a line, unless JSON is wanted.
    pub fn line(self, text: impl Display) {
        if !self.is_json() {
            println!("{text}");
        }
    }

    /// Prints a line about an error that only Kafka's tool has, unless JSON is wanted. The verb
    /// reports the error in another way too.
    pub fn stock_line(self, text: impl Display) {
        if dialect::is_stock() {
            self.line(text);
        }
    }

    /// Prints a document on one line, if JSON is wanted.
    pub fn json(self, document: &Value) {
        if self.is_json() {
            println!("{document}");
        }
    }

    /// Prints the line or the document.
    pub fn print(self, text: impl Display, document: &Value) {
        self.line(text);
        self.json(document);
    }

    /// Prints a warning that Kafka's tool puts on standard output. With JSON it goes to standard
    /// error.
    pub fn note(self, text: impl Display) {
        if self.is_json() { eprintln!("{text}") } else { println!("{text}") }
    }

    /// A failure with this reason. In Kafka's dialect the reason is printed at once, after
    /// `stock_prefix` and as [`Output::note`] does, and the failure adds nothing to it.
    #[must_use]
    pub fn fail(self, stock_prefix: &str, reason: impl Display) -> Failure {
        Failure::new(reason.to_string()).or_stock(|failure| {
            self.note(format!("{stock_prefix}{failure}"));
            Failure::silent(1)
        })
    }

    /// Lets the command go on, and fail with this reason at its end. In Kafka's dialect the reason
    /// is only printed, after `stock_prefix` and as [`Output::note`] does.
    pub fn fail_later(self, stock_prefix: &str, reason: impl Display) {
        failure::defer(&reason, || self.note(format!("{stock_prefix}{reason}")));
    }
}

//! `-o json`: a command prints the text of Kafka's tool, or JSON and nothing else.

use std::fmt::Display;

use clap::{Args, ValueEnum};
use serde_json::Value;

use crate::failure::Failure;

/// What a command prints on standard output.
#[derive(Args, Clone, Copy, Debug, Default)]
pub struct Output {
    /// Print text, or JSON with one document a line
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

    /// Prints an error as [`Output::note`] does, and returns a failure that adds nothing to it.
    #[must_use]
    pub fn fail(self, text: impl Display) -> Failure {
        self.note(text);
        Failure::silent(1)
    }
}

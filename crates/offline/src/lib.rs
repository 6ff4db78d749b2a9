//! The commands that read a node's files and need no cluster: [`dump_log`], [`shell`] and
//! [`directories`]. They read the files of Millrace and those of Kafka.
//!
//! **Only [`convert`] and [`recover`] write or lock a file**, so the others are safe beside a running node.
//! Millrace's metadata records get the names and fields of Kafka's in `metadata_record`, and all
//! that prints them knows only this one form.

#![allow(clippy::print_stdout, reason = "what a command prints is what it is for")]

/// An object with these fields, in this order.
macro_rules! object {
    ($($name:literal: $value:expr),* $(,)?) => {
        millrace_protocol::values::Value::Object(vec![$(($name, $value.into())),*])
    };
}

pub mod convert;
pub mod directories;
pub mod dump_log;
mod files;
pub mod keys;
mod metadata_record;
pub mod recover;
pub mod shell;

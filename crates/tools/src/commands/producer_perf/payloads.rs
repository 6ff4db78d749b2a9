//! The keys and values that the producer's perf test writes.

use std::path::{Path, PathBuf};

use bytes::Bytes;
use clap::{Args, ValueEnum};
use millrace_client::ProducerRecord;
use millrace_command_support::failure::Failure;
use millrace_command_support::output::Output;
use millrace_host::Random;
use regex::Regex;

use crate::measure::Pool;
use crate::text_file;

#[derive(Args, Debug)]
pub(super) struct PayloadArgs {
    /// Use random letters as values, with this size in bytes
    #[arg(long, value_name = "BYTES", group = "values")]
    record_size: Option<i32>,
    /// Values are drawn at random from this text file
    #[arg(long, value_name = "FILE", group = "values")]
    payload_file: Option<PathBuf>,
    /// Use increasing numbers from 0 as values
    #[arg(long, group = "values")]
    payload_monotonic: bool,
    /// What separates the values in the file
    #[arg(long, value_name = "REGEX", default_value = r"\r?\n")]
    payload_delimiter: String,
    /// Keys are the numbers below N
    #[arg(long, value_name = "N")]
    record_key_range: Option<i32>,
    /// How keys are chosen: no keys, the key range in order, or at random
    #[arg(long, value_enum, default_value = "none", value_name = "KIND", ignore_case = true)]
    key_distribution: KeyDistribution,
    /// The seed of random keys and values
    #[arg(long, value_name = "SEED", default_value_t = 0)]
    random_seed: i64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum KeyDistribution {
    None,
    Range,
    Random,
}

impl PayloadArgs {
    pub(super) fn mistake(&self) -> Option<&'static str> {
        let has_values =
            self.record_size.is_some() || self.payload_file.is_some() || self.payload_monotonic;
        Some(match (self.key_distribution, self.record_key_range) {
            _ if !has_values => {
                "one of the arguments --record-size --payload-file --payload-monotonic is required"
            }
            _ if self.record_size.is_some_and(|bytes| bytes <= 0) => {
                "--record-size should be greater than zero."
            }
            (_, Some(..=0)) => "--record-key-range should be greater than zero.",
            (KeyDistribution::None, Some(_)) => {
                "--key-distribution must be 'range' or 'random' when --record-key-range is specified."
            }
            (KeyDistribution::Range | KeyDistribution::Random, None) => {
                "--record-key-range is required when --key-distribution is 'range' or 'random'."
            }
            _ => return None,
        })
    }
}

/// Makes the records.
pub(super) struct Payloads {
    values: Values,
    key_distribution: KeyDistribution,
    key_range: u64,
    random: Random,
}

enum Values {
    Letters {
        pool: Pool,
        bytes: usize,
        seed: u64,
    },
    /// The values of `--payload-file`; at least one.
    Listed(Vec<Bytes>),
    Numbers,
}

impl Payloads {
    /// Prepares the keys and values. `args` must be free of mistakes.
    pub(super) fn new(args: &PayloadArgs, output: Output) -> Result<Payloads, Failure> {
        let random = Random::from_seed(args.random_seed.cast_unsigned());
        let values = match (args.record_size.map(|bytes| bytes as usize), &args.payload_file) {
            (Some(bytes), _) => {
                Values::Letters { pool: Pool::new(bytes), bytes, seed: random.u64() }
            }
            (None, Some(file)) => Values::Listed(read(file, &args.payload_delimiter, output)?),
            (None, None) => Values::Numbers,
        };
        let key_range = args.record_key_range.map_or(1, |range| range as u64);
        Ok(Payloads { values, key_distribution: args.key_distribution, key_range, random })
    }

    pub(super) fn record(&self, number: u64) -> ProducerRecord {
        let digits = |number: u64| Bytes::from(number.to_string());
        let value = match &self.values {
            Values::Letters { pool, bytes, seed } => pool.piece(seed.wrapping_add(number), *bytes),
            Values::Listed(all) => all[self.random.range(0..all.len() as u64) as usize].clone(),
            Values::Numbers => digits(number),
        };
        let key = match self.key_distribution {
            KeyDistribution::None => None,
            KeyDistribution::Range => Some(number % self.key_range),
            KeyDistribution::Random => Some(self.random.range(0..self.key_range)),
        };
        ProducerRecord { key: key.map(digits), value: Some(value), ..ProducerRecord::default() }
    }
}

fn read(file: &Path, delimiter: &str, output: Output) -> Result<Vec<Bytes>, Failure> {
    output.line(format_args!("Reading payloads from: {}", std::path::absolute(file)?.display()));
    let text = if file.exists() { text_file::read(file)? } else { String::new() };
    let values = split(&text, delimiter)?;
    if values.is_empty() {
        return Err(Failure::new("File does not exist or empty file provided."));
    }
    output.line(format_args!("Number of records read: {}", values.len()));
    Ok(values)
}

/// Splits `text` as Java's `Scanner` does: a delimiter at either end makes no empty value.
fn split(text: &str, delimiter: &str) -> Result<Vec<Bytes>, Failure> {
    let refuse = |_| Failure::new(format!("--payload-delimiter {delimiter} is an invalid regex."));
    let delimiter = Regex::new(delimiter).map_err(refuse)?;
    let mut pieces = delimiter.split(text).peekable();
    pieces.next_if_eq(&"");
    let mut values = Vec::from_iter(pieces.map(|piece| Bytes::copy_from_slice(piece.as_bytes())));
    values.pop_if(|last| last.is_empty());
    Ok(values)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_inner_values_may_be_empty() {
        assert_eq!(split("\na\r\n\nb\n", r"\r?\n").unwrap(), ["a", "", "b"]);
        assert!(split(";", ";").unwrap().is_empty());
        assert!(split("a", "(").is_err());
    }

    #[test]
    fn a_seed_repeats_keys_and_values() {
        let records = |seed: u8| {
            let line = format!(
                "--record-size 9 --record-key-range 5 --key-distribution random --random-seed {seed}"
            );
            let payloads = Payloads::new(
                &millrace_command_support::arguments::parse_args(&line),
                Output::default(),
            )
            .unwrap();
            Vec::from_iter((0..20).map(|number| payloads.record(number)))
        };
        assert_eq!(records(1), records(1));
        assert_ne!(records(1), records(2));
    }
}

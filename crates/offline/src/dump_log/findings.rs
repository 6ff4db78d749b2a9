//! Contradictions within and between files. They are printed after all files, on standard error.

use std::collections::BTreeMap;
use std::path::Path;

use millrace_command_support::java;
use millrace_command_support::output::Output;
use serde_json::json;

/// A kind of contradiction between two numbers, in the order of the report.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Finding {
    OffsetMismatch,
    TimestampMismatch,
    TimestampOutOfOrder,
    OffsetNotFound,
    OffsetGap,
}

/// A file, and the pairs of numbers that were found in it.
type OfFile = (String, Vec<(i64, i64)>);

#[derive(Default)]
pub struct Findings(BTreeMap<Finding, Vec<OfFile>>);

impl Findings {
    pub fn add(&mut self, finding: Finding, path: &Path, first: i64, second: i64) {
        let files = self.0.entry(finding).or_default();
        let path = absolute(path);
        match files.last_mut() {
            Some((last, pairs)) if *last == path => pairs.push((first, second)),
            _ => files.push((path, vec![(first, second)])),
        }
    }

    pub fn print(self, output: Output) {
        for (finding, mut files) in self.0 {
            // Java's `computeIfAbsent` puts a new key before the others of its bucket.
            files.reverse();
            java::sort_as_hash_map(&mut files, |(path, _)| java::string_hash(path));
            for (path, mut pairs) in files {
                if finding == Finding::OffsetMismatch {
                    pairs.sort_by(|one, other| other.cmp(one));
                }
                if output.is_json() {
                    let name = format!("{finding:?}");
                    output.json(
                        &json!({"kind": "finding", "finding": name, "path": path, "pairs": pairs}),
                    );
                } else {
                    eprintln!("{}", finding.title(&path));
                    pairs
                        .into_iter()
                        .for_each(|(first, second)| eprintln!("{}", finding.line(first, second)));
                }
            }
        }
    }
}

impl Finding {
    fn title(self, path: &str) -> String {
        match self {
            Self::OffsetMismatch => format!("Mismatches in :{path}"),
            Self::TimestampMismatch => format!("Found timestamp mismatch in :{path}"),
            Self::TimestampOutOfOrder => format!("Found out of order timestamp in :{path}"),
            Self::OffsetNotFound => {
                format!("The following indexed offsets are not found in :{path}")
            }
            Self::OffsetGap => format!("Non-consecutive offsets in {path}"),
        }
    }

    fn line(self, first: i64, second: i64) -> String {
        match self {
            Self::OffsetMismatch => format!("  Index offset: {first}, log offset: {second}"),
            Self::TimestampMismatch => {
                format!("  Index timestamp: {first}, log timestamp: {second}")
            }
            Self::TimestampOutOfOrder => {
                format!("  Index timestamp: {first}, Previously indexed timestamp: {second}")
            }
            Self::OffsetNotFound => format!("Indexed offset: {first}, found log offset: {second}"),
            Self::OffsetGap => format!("  {first} is followed by {second}"),
        }
    }
}

pub fn absolute(path: &Path) -> String {
    std::path::absolute(path).as_deref().unwrap_or(path).display().to_string()
}

//! `millrace records`: deletes the oldest records of partitions, with the options and the output of
//! `kafka-delete-records.sh`.

use std::collections::BTreeSet;
use std::path::PathBuf;

use clap::Args;
use millrace_command_support::connect::Bootstrap;
use millrace_command_support::failure::{self, Failure};
use millrace_command_support::java;
use millrace_command_support::output::Output;
use millrace_command_support::progress::Progress;
use millrace_model::Offset;
use serde::Deserialize;
use serde_json::{Value, json};

use crate::text_file;

/// Delete records.
#[derive(Args, Debug)]
pub struct RecordsArgs {
    /// Delete the records of partitions before an offset; this word is optional
    #[arg(value_parser = ["delete"])]
    action: Option<String>,
    #[command(flatten)]
    bootstrap: Bootstrap,
    /// A JSON file with an offset for each partition; -1 deletes all that is committed:
    /// {"partitions": [{"topic": "foo", "partition": 1, "offset": 1}], "version": 1}
    #[arg(long, value_name = "FILE")]
    offset_json_file: PathBuf,
    #[command(flatten)]
    output: Output,
}

/// Runs `millrace records`.
pub async fn run(args: RecordsArgs) -> Result<(), Failure> {
    let file = &args.offset_json_file;
    let mut wanted = parse(&text_file::read(file)?).map_err(|failure| {
        Failure::new(format!("{}: {failure}", file.display())).or_stock(|_| failure)
    })?;
    java::sort_as_hash_map(&mut wanted, |(topic, index, _)| java::partition_hash(topic, *index));
    let cluster = args.bootstrap.cluster("records")?;
    args.output.line("Executing records delete operation");
    let progress = Progress::new("partitions", Some(wanted.len() as u64));
    let mut text = "Records delete operation completed:".to_owned();
    let mut documents = Vec::new();
    for (topic, partition, offset) in wanted {
        let low = cluster.delete_records(&topic, partition, offset).await;
        let low = low.map(Offset::get).map_err(|error| java::exception(&error));
        let name = format!("{topic}-{partition}");
        match &low {
            Ok(low) => text += &format!("\npartition: {name}\tlow_watermark: {low}"),
            Err(error) => {
                failure::defer(format!("Cannot delete records of {name}: {error}"), || {
                    text += &format!("\npartition: {name}\terror: {error}");
                })
            }
        }
        documents.push(json!({
            "topic": topic,
            "partition": partition,
            "lowWatermark": low.as_ref().ok(),
            "error": low.as_ref().err(),
        }));
        progress.advance(1);
    }
    drop(progress);
    args.output.print(text, &documents.into());
    Ok(())
}

type Wanted = Vec<(String, i32, Offset)>;

/// The file, without its version.
#[derive(Deserialize)]
struct Listed {
    partitions: Vec<Entry>,
}

#[derive(Deserialize)]
struct Entry {
    topic: String,
    partition: i32,
    offset: i64,
}

/// Reads the file's text; each partition may be named once.
fn parse(text: &str) -> Result<Wanted, Failure> {
    let malformed =
        |what: &str| Failure::new(format!("The input string is not a valid JSON: {what}"));
    // As in Kafka, text behind the JSON does not count.
    let root = Value::deserialize(&mut serde_json::Deserializer::from_str(text));
    let root = root.map_err(|error| malformed(&error.to_string()))?;
    let version = root.get("version").map_or(Some(1), Value::as_i64);
    if version != Some(1) {
        let given = root.get("version").map(Value::to_string).unwrap_or_default();
        return Err(Failure::new(format!("Not supported version field value {given}")));
    }
    if !root.get("partitions").is_some_and(Value::is_array) {
        return Err(Failure::new("Missing partitions field"));
    }
    let listed = Listed::deserialize(&root).map_err(|error| {
        // Only an error in reading the text has a line.
        let placed = Listed::deserialize(&mut serde_json::Deserializer::from_str(text)).err();
        let why = placed.unwrap_or(error);
        let needs = "a partition needs a topic, a partition and an offset";
        Failure::new(format!("{why}; {needs}")).or_stock(|_| malformed(&format!("{needs}: {why}")))
    })?;
    let mut wanted = Wanted::new();
    let mut once = BTreeSet::new();
    let mut twice = BTreeSet::new();
    for Entry { topic, partition, offset } in listed.partitions {
        if !once.insert((topic.clone(), partition)) {
            twice.insert(format!("{topic}-{partition}"));
        }
        wanted.push((topic, partition, Offset(offset)));
    }
    if !twice.is_empty() {
        let twice = twice.into_iter().collect::<Vec<_>>().join(",");
        return Err(Failure::new(format!(
            "Offset json file contains duplicate topic partitions: {twice}"
        )));
    }
    Ok(wanted)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_stock_format_is_understood() {
        let text = r#"{"partitions": [{"topic": "a", "partition": 1, "offset": -1},
            {"topic": "b", "partition": 0, "offset": 7}], "version": 1}"#;
        let wanted = parse(text).expect("it is well formed");
        let expected = [("a", 1, -1), ("b", 0, 7)];
        let expected = expected.map(|(topic, index, to)| (topic.to_owned(), index, Offset(to)));
        assert_eq!(wanted, expected);
        assert_eq!(parse(&format!("{text} EOF")).expect("text may follow"), expected);
        let again = r#"{"partitions": [{"topic": "a", "partition": 1, "offset": 1},
            {"topic": "a", "partition": 1, "offset": 2}]}"#;
        let refused = parse(again).expect_err("it names a partition twice");
        assert!(refused.message.ends_with("duplicate topic partitions: a-1"));
        assert!(parse(r#"{"partitions": [{"topic": "a"}]}"#).is_err());
        let misspelt = "{\"partitions\": [\n{\"topic\": \"a\", \"partition\": 1, \"ofset\": 1}]}";
        let refused = parse(misspelt).expect_err("it lacks the offset");
        assert!(refused.message.contains("missing field `offset` at line 2"), "{refused}");
        assert!(parse(r#"{"version": 2, "partitions": []}"#).is_err());
    }
}

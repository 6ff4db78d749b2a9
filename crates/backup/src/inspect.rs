//! Lists and verifies snapshots, without a cluster.

use std::collections::BTreeMap;

use millrace_command_support::failure::Failure;
use millrace_command_support::output::Output;
use millrace_command_support::progress::Progress;
use millrace_command_support::table::Table;
use millrace_model::Timestamp;
use serde_json::json;

use crate::archive::Archive;
use crate::manifest::Loss;
use crate::retry::concurrently;

/// Prints a row for each snapshot.
pub async fn list(archive: &Archive, output: Output) -> Result<(), Failure> {
    let mut table = Table::new(&["SNAPSHOT", "BEGAN", "CLUSTER", "TOPICS", "GROUPS", "BYTES"]);
    let mut verdict = Ok(());
    let mut notes = Vec::new();
    for number in archive.choose(None).await? {
        let Ok(saved) = archive.manifest(number).await.inspect_err(|why| eprintln!("{why}")) else {
            verdict = Err(Failure::silent(1));
            continue;
        };
        let began = Timestamp(saved.began_ms).to_utc();
        let lacks = Vec::from_iter(saved.losses.iter().flatten().map(Loss::to_string));
        let topics = saved.topics.len();
        let groups = saved.groups.len();
        let bytes = saved.bytes();
        output.json(&json!({
            "snapshot": number, "began": began, "cluster_id": saved.cluster_id,
            "topics": topics, "groups": groups, "bytes": bytes, "not_saved": saved.not_saved,
            "lacks": lacks,
        }));
        notes = lacks.iter().map(|lost| format!("Snapshot {number} lacks {lost}.")).collect();
        let counts = [topics.to_string(), groups.to_string(), bytes.to_string()];
        table.row([number.to_string(), began, saved.cluster_id].into_iter().chain(counts));
    }
    output.line(table.spaced(&[]).trim_end());
    notes.iter().for_each(|note| output.line(note));
    verdict
}

/// Prints a row for each partition of a snapshot.
pub async fn describe(archive: &Archive, snapshot: u32, output: Output) -> Result<(), Failure> {
    archive.choose(Some(snapshot)).await?;
    let mut table = Table::new(&["TOPIC", "PARTITION", "START", "END", "BYTES"]);
    for (topic, index, saved) in archive.manifest(snapshot).await?.partitions() {
        let bytes: i64 = saved.files.iter().map(|file| i64::from(file.bytes)).sum();
        output.json(&json!({
            "topic": topic, "partition": index, "start": saved.start, "end": saved.end,
            "bytes": bytes,
        }));
        let numbers =
            [index.into(), saved.start, saved.end, bytes].map(|number| number.to_string());
        table.row([topic.to_owned()].into_iter().chain(numbers));
    }
    output.line(table.spaced(&[]).trim_end());
    Ok(())
}

/// Reads every file of one snapshot or of all, and names each file that is missing or damaged.
pub async fn verify(archive: &Archive, wanted: Option<u32>, output: Output) -> Result<(), Failure> {
    let mut files = BTreeMap::new();
    let mut faults = Vec::new();
    let snapshots = archive.choose(wanted).await?;
    for &number in &snapshots {
        let manifest = archive.manifest(number).await;
        let Ok(manifest) = manifest.map_err(|why| faults.push(why.message)) else { continue };
        for (topic, index, saved) in manifest.partitions() {
            for file in &saved.files {
                let first_use =
                    || (file.clone(), format!("{topic}-{index}, since snapshot {number}"));
                files.entry(file.key.clone()).or_insert_with(first_use);
            }
        }
    }
    let bytes: u64 = files.values().map(|(file, _)| u64::from(file.bytes)).sum();
    let progress = Progress::bytes("verifying", Some(bytes));
    let checks = files.values().map(async |(file, owner)| {
        let fault = archive.batches(file).await.err();
        progress.advance(file.bytes.into());
        Ok(fault.map(|why| format!("{why} ({owner})")))
    });
    faults.extend(concurrently(checks).await?.into_iter().flatten());
    drop(progress);
    let snapshots = snapshots.len();
    let files = files.len();
    output
        .json(&json!({ "snapshots": snapshots, "files": files, "bytes": bytes, "faults": faults }));
    if faults.is_empty() {
        output.line(format!("Intact: {snapshots} snapshot(s), {files} file(s), {bytes} bytes."));
        return Ok(());
    }
    output.line(faults.join("\n"));
    Err(Failure::new("the backup is not intact; `millrace backup --full` writes all files again"))
}

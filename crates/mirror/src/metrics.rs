//! The metrics of one process. Each process reports its own partitions, by topic.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use millrace_command_support::mirror_notes::State;

use crate::copier::Job;
use crate::manager::Report;
use crate::mirror::Mirror;

/// The name of each metric behind `millrace_mirror_`, and its meaning.
const METRICS: [(&str, &str); 10] = [
    ("lag_records", "Last known lag behind the source, in offsets."),
    ("lag_seconds", "The longest time since a partition was last caught up with the source."),
    ("bytes_total", "Bytes of batches appended to the target."),
    ("skipped_offsets_total", "Offsets that the source deleted before they were copied."),
    ("partitions", "Partitions by state."),
    ("stale_partitions", "Compacted partitions that may lack a tombstone."),
    (
        "stranded_records",
        "Offsets written to the source after a promotion, or to this cluster after a return.",
    ),
    (
        "group_offsets_age_seconds",
        "Time since a group's offsets here last matched its offsets at the source.",
    ),
    ("failed_rounds_total", "Rounds in which topics, offsets, ACLs or quotas were not all copied."),
    ("fetched_bytes", "Fetched bytes that are not appended yet."),
];

/// The page in the text format of Prometheus. Names of mirrors and topics need no escapes.
pub fn page(mirror: &Mirror, jobs: &[Arc<Job>], report: &Report, fetched_bytes: usize) -> String {
    let now = mirror.host().clock.wall();
    let mut series: BTreeMap<&str, BTreeMap<String, f64>> = BTreeMap::new();
    let mut add = |name: &'static str, labels: &str, value: f64| {
        let known = series.entry(name).or_default().entry(labels.to_owned()).or_default();
        *known = if name == "lag_seconds" { known.max(value) } else { *known + value };
    };
    for job in jobs {
        let note = job.note();
        let topic = format!(",topic=\"{}\"", job.topic.name);
        add("lag_records", &topic, note.lag_records() as f64);
        add("lag_seconds", &topic, note.lag_ms(now) as f64 / 1e3);
        add("bytes_total", &topic, job.bytes.load(Ordering::Relaxed) as f64);
        add("skipped_offsets_total", &topic, note.skipped as f64);
        add("stale_partitions", &topic, note.is_stale.into());
        for state in [State::Following, State::Copying, State::Waiting, State::Stopped] {
            add(
                "partitions",
                &format!("{topic},state=\"{}\"", state.name()),
                (note.state == state).into(),
            );
        }
    }
    for (topic, count) in &report.stranded {
        add("stranded_records", &format!(",topic=\"{topic}\""), *count as f64);
    }
    for (group, time_ms) in &report.group_times_ms {
        let group = group.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n");
        let age = (now.get() - time_ms).max(0) as f64 / 1e3;
        add("group_offsets_age_seconds", &format!(",group=\"{group}\""), age);
    }
    add("failed_rounds_total", "", report.failed_rounds as f64);
    add("fetched_bytes", "", fetched_bytes as f64);
    let mut page = String::new();
    for (name, meaning) in METRICS {
        let kind = if name.ends_with("_total") { "counter" } else { "gauge" };
        page += &format!(
            "# HELP millrace_mirror_{name} {meaning}\n# TYPE millrace_mirror_{name} {kind}\n"
        );
        for (labels, value) in series.get(name).into_iter().flatten() {
            page += &format!(
                "millrace_mirror_{name}{{mirror=\"{}\"{labels}}} {value}\n",
                mirror.settings.name
            );
        }
    }
    page
}

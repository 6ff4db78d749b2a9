//! Transcripts of tools that print times and rates. A measured number is written as `#`, with one
//! more for each decimal; counts and offsets stay.

use std::fs;

use millrace_testkit::{Process, wait};

use crate::bench::{Bench, MINUTE};
use crate::gist::gist;
use crate::tools::Printed;

/// The metrics that our commands have. Kafka's clients have many more.
const METRICS: &[&str] = &[
    "producer-metrics:batch-size-avg:",
    "producer-metrics:record-error-",
    "producer-metrics:record-send-",
    "producer-metrics:records-per-request-avg:",
    "producer-metrics:request-latency-avg:",
    "producer-metrics:request-rate:",
    "producer-metrics:request-total:",
    "consumer-fetch-manager-metrics:bytes-consumed-",
    "consumer-fetch-manager-metrics:records-consumed-",
];

/// The commands of one golden file. In their arguments, `<servers>` and `<folder>` are filled in.
pub struct Measured<'a> {
    pub bench: &'a mut Bench,
    text: String,
}

impl<'a> Measured<'a> {
    pub fn new(bench: &'a mut Bench) -> Measured<'a> {
        Measured { bench, text: String::new() }
    }

    /// Writes a file into `<folder>`.
    pub fn file(&self, name: &str, text: &str) {
        fs::write(self.bench.cluster.folder().join(name), text).expect("the folder is ours");
    }

    /// Runs `start` once with each of `endings`.
    pub fn run_all(&mut self, start: &str, endings: &[&str]) {
        for ending in endings {
            let line = format!("{start} {ending}");
            let filled = fill_in(self.bench, &line);
            let words = Vec::from_iter(filled.split_whitespace());
            // These tools end the JVM themselves, or print from a shutdown hook.
            let printed = if words[0].contains("verifiable") {
                Printed::by(self.bench.own_jvm(words[0], &words[1..]))
            } else {
                self.bench.run_bare(words[0], &words[1..])
            };
            self.note(&line, &printed);
        }
    }

    /// Runs a command until it has printed `awaited`, then sends SIGTERM. Reports of the lag before
    /// that are left out.
    pub fn run_until(&mut self, line: &str, awaited: &str) {
        let mut process = start(self.bench, line);
        wait_printed(&mut process, awaited);
        let status = process.terminate(MINUTE).code().unwrap_or(-1);
        let all = process.output();
        let kept = all.split_inclusive('\n').filter(|line| {
            let is_log = line.starts_with("[20") || line.starts_with("WARN");
            !is_log && (line.contains(awaited) || !line.contains("max lag"))
        });
        let printed = Printed { status, output: kept.collect(), errors: String::new() };
        self.note(&format!("{line} # until SIGTERM"), &printed);
    }

    /// Compares with what Kafka's tools printed.
    pub fn finish(self, case: &str) {
        let text =
            self.text.replace(&self.bench.cluster.folder().display().to_string(), "<folder>");
        self.bench.golden().check_text(case, &gist(&text));
    }

    fn note(&mut self, line: &str, printed: &Printed) {
        let mut output = Vec::from_iter(printed.output.lines().filter_map(masked));
        // Kafka's share consumer has this event since 4.4, and 4.3 wrote the golden files.
        output.retain(|event| !line.contains("-share-") || !event.contains("shutdown_requested"));
        // The number of reports depends on the time that a run takes.
        output.dedup_by(|line, before| line == before && line.starts_with('#'));
        // argparse4j breaks its sentence into lines and pads them.
        let errors = match printed.errors.split_once("error:") {
            Some((before, sentence)) if !before.contains("Exception") => {
                let program = before.lines().last().unwrap_or_default();
                let sentence = sentence.split("\nTry").next().unwrap_or_default();
                squeezed(&format!("{program}error:{}", sentence.replace("-\n", "-")))
            }
            _ => printed.errors.clone(),
        };
        output.extend(errors.lines().map(|line| format!("2> {}", line.trim_end())));
        output.push(format!("exit status {}", printed.status));
        self.text += &format!("$ {}\n{}\n\n", line.trim_end(), output.join("\n"));
    }
}

/// Starts a command line in a process of its own.
pub fn start(bench: &Bench, line: &str) -> Process {
    let filled = fill_in(bench, line);
    let words = Vec::from_iter(filled.split_whitespace());
    let log = tempfile::NamedTempFile::new_in(bench.cluster.folder()).expect("the folder is ours");
    let (_, log) = log.keep().expect("the folder is ours");
    Process::start(bench.own_jvm(words[0], &words[1..]), &log)
}

/// Waits until a running process has printed these words.
pub fn wait_printed(process: &mut Process, awaited: &str) {
    wait::until(awaited, MINUTE, || {
        let is_running = process.is_running();
        let output = process.output();
        assert!(is_running || output.contains(awaited), "no {awaited} in {output}");
        if output.contains(awaited) { Ok(()) } else { Err(output) }
    });
}

fn fill_in(bench: &Bench, line: &str) -> String {
    let folder = bench.cluster.folder().display().to_string();
    line.replace("<servers>", &bench.bootstrap()).replace("<folder>", &folder)
}

fn masked(line: &str) -> Option<String> {
    let columns = Vec::from_iter(line.split(", "));
    Some(if line.starts_with('{') {
        event(line)?
    } else if line.contains(":{") {
        let is_ours = METRICS.iter().any(|name| line.starts_with(name)) && columns.len() == 1;
        is_ours.then(|| numbers(&squeezed(line)))?
    } else if line.starts_with("Metric Name") {
        squeezed(line)
    } else if line.ends_with("99.9th.") {
        format!("{}, {}", columns[0], numbers(&columns[1..].join(", ")))
    } else if columns.len() == 10 && columns[1] != "0" {
        let column = |at: usize| {
            if at == 2 || at == 4 { columns[at].to_owned() } else { numbers(columns[at]) }
        };
        Vec::from_iter((0..10).map(column)).join(", ")
    } else if columns.len() == 7 && !line.starts_with("start.time") {
        let column = |at: usize| {
            if at == 2 || at == 5 { columns[at].to_owned() } else { numbers(columns[at]) }
        };
        Vec::from_iter((0..7).map(column)).join(", ")
    } else if columns.len() == 10
        || ["latency", "Percentiles"].iter().any(|word| line.contains(word))
    {
        numbers(line)
    } else if let Some((number, ms)) = line.split_once('\t')
        && ms.parse::<f64>().is_ok()
    {
        format!("{number}\t#")
    } else if let Some((time, report)) = line.split_once(": ")
        && time.starts_with("20")
    {
        format!("{}: {report}", numbers(time))
    } else {
        line.to_owned()
    })
}

/// Jackson orders some fields by chance, so those of the producer's events are sorted. Whether a
/// member is first assigned nothing depends on timing.
fn event(line: &str) -> Option<String> {
    let line = &with_sorted_offsets(line);
    let mut fields =
        Vec::from_iter(line[1..line.len() - 1].split(",\"").map(
            |field| match field.split_once(':') {
                Some((name @ ("\"timestamp\"" | "avg_throughput\""), _)) => format!("{name}:#"),
                _ => field.to_owned(),
            },
        ));
    if line.contains("producer_send") {
        fields[2..].sort_unstable();
    }
    (!line.ends_with(":[]}")).then(|| format!("{{{}}}", fields.join(",\"")))
}

/// The share consumer prints its acknowledged offsets from a set, in any order.
fn with_sorted_offsets(line: &str) -> String {
    const START: &str = "\"offsets\":[";
    let parts = line.split_once(START).filter(|_| line.contains("offsets_acknowledged"));
    let Some((before, rest)) = parts else { return line.to_owned() };
    let (list, after) = rest.split_once(']').expect("the list ends");
    let mut offsets = Vec::from_iter(list.split(','));
    offsets.sort_unstable();
    format!("{before}{START}{}]{after}", offsets.join(","))
}

/// Masks every number but ordinals such as `99.9th`.
fn numbers(text: &str) -> String {
    let mut masked = String::new();
    for word in text.split_inclusive(' ') {
        let mut in_decimals = false;
        for char in word.chars() {
            if !char.is_ascii_digit() || word.contains("th") {
                in_decimals = char == '.';
                masked.push(char);
            } else if in_decimals || !masked.ends_with('#') {
                masked.push('#');
            }
        }
    }
    masked
}

fn squeezed(text: &str) -> String {
    Vec::from_iter(text.split_whitespace()).join(" ")
}

//! `millrace dump-log`: prints and checks segments, indexes, producer snapshots, manifests, tiers and the metadata log
//! (Kafka class `DumpLogSegments`). As with Kafka's tool, findings in a file leave the exit code at 0.

mod batches;
mod decoder;
mod findings;
mod indexes;
mod metadata_log;
mod printer;
mod producers;
mod state_files;
mod tier;

use std::io::IsTerminal;
use std::path::{Path, PathBuf};

use clap::Args;
use millrace_command_support::failure::Failure;
use millrace_command_support::output::Output;
use millrace_command_support::progress::Progress;
use millrace_storage::inspect;

use self::decoder::{Decoder, DecoderArgs};
use self::findings::Findings;
use self::printer::Printer;
use crate::files;
use crate::keys::NodeKeys;

/// Print and check the files of a partition, of its tier, or of the metadata log.
#[derive(Args, Debug)]
pub struct DumpLogArgs {
    /// A comma-separated list of files
    #[arg(long, required = true, value_delimiter = ',', value_name = "LIST")]
    files: Vec<String>,
    /// Print each record, not only each batch
    #[arg(long)]
    deep_iteration: bool,
    /// Leave out offset, time and sizes of records, and the content of control records
    #[arg(long)]
    skip_record_metadata: bool,
    /// Compare an index with its segment, and print only the differences
    #[arg(long)]
    verify_index_only: bool,
    /// Check only the size and the last entry of an index
    #[arg(long)]
    index_sanity_check: bool,
    /// The largest batch to which an index may point
    #[arg(long, value_name = "BYTES", default_value_t = 5 << 20)]
    max_message_size: u64,
    /// Read only this many bytes of each segment
    #[arg(long, value_name = "BYTES")]
    max_bytes: Option<u64>,
    #[command(flatten)]
    decoder: DecoderArgs,
    #[command(flatten)]
    output: Output,
}

/// One run of the command.
struct Dump<'a> {
    args: &'a DumpLogArgs,
    keys: &'a NodeKeys,
    /// Without a decoder, keys and values are not printed.
    decoder: Option<Decoder>,
    out: Printer,
    findings: Findings,
    /// The position in the current segment, unless the printed lines show it.
    progress: Option<Progress>,
}

/// Runs the command.
///
/// # Errors
/// At the first file that cannot be read.
pub fn run(args: &DumpLogArgs, keys: &NodeKeys) -> Result<(), Failure> {
    let decoder = args.decoder.chosen()?;
    let out = Printer::new(args.output);
    let mut dump = Dump { args, keys, decoder, out, findings: Findings::default(), progress: None };
    for file in args.files.iter().filter(|file| !file.is_empty()) {
        dump.file(&PathBuf::from_iter(Path::new(file).components()))?;
        dump.progress = None;
        dump.out.flush()?;
    }
    dump.findings.print(args.output);
    Ok(())
}

impl Dump<'_> {
    fn file(&mut self, path: &Path) -> Result<(), Failure> {
        let name = path.display().to_string();
        self.out.say("file", format!("Dumping {name}"), object! {"path": name.as_str()})?;
        self.out.flush()?;
        if let Some(object) = millrace_tier::parse_key(files::name(path)) {
            return self.object(path, object);
        }
        match name.rsplit('.').next().unwrap_or_default() {
            _ if files::name(path) == inspect::MANIFEST => self.log_manifest(path),
            _ if inspect::JOURNAL_FILES.contains(&files::name(path)) => self.journal(path),
            "replicas" => self.replica_table(path),
            "runs" => self.runs(path),
            "log" => self.log(path),
            "entries" => self.own_log(path),
            "checkpoint" if files::is_own_checkpoint(path) => self.own_checkpoint(path),
            "checkpoint" => self.kafka_checkpoint(path),
            "index" => self.offset_index(path),
            "timeindex" => self.time_index(path),
            "txnindex" => self.transaction_index(path),
            "snapshot" => self.producer_snapshot(path),
            _ => {
                eprintln!("Ignoring unknown file {name}");
                Ok(())
            }
        }
    }

    fn open_segment(&mut self, path: &Path) -> Result<files::Segment, Failure> {
        let segment = files::Segment::open(&*self.keys.disk, path)?;
        if self.args.verify_index_only || !std::io::stdout().is_terminal() {
            self.progress = Some(Progress::bytes(files::name(path), Some(segment.bytes)));
        }
        Ok(segment)
    }

    fn reached(&self, position: u64) {
        if let Some(progress) = &self.progress {
            progress.set(position);
        }
    }

    fn prints_records(&self) -> bool {
        self.args.deep_iteration || self.decoder.is_some()
    }

    fn log_start(&mut self, path: &Path) -> Result<(), Failure> {
        let start = files::base_offset(path)?;
        self.out.say("log", format!("Log starting offset: {start}"), object! {"startOffset": start})
    }

    fn snapshot_end(&mut self, offset: i64, epoch: i64) -> Result<(), Failure> {
        let text = format!("Snapshot end offset: {offset}, epoch: {epoch}");
        self.out.say("snapshot", text, object! {"endOffset": offset, "epoch": epoch})
    }

    fn invalid_end(&mut self, path: &Path, bytes: u64) -> Result<(), Failure> {
        if bytes == 0 || self.args.max_bytes.is_some() {
            return Ok(());
        }
        let text = format!("Found {bytes} invalid bytes at the end of {}", files::name(path));
        self.out.say("invalidEnd", text, object! {"bytes": bytes.cast_signed()})
    }
}

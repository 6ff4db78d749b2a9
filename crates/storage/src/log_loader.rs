//! Opens the folder of one partition, in three steps.
//!
//! 1. `survey` compares the segments with the manifest, and scans what a crash may have torn. It only reads.
//! 2. [`verdict::judge`] decides what the log is worth. For a log that is not whole, `rebuild` describes the files as
//!    they are, so that all intact batches can be read and set aside. The file `manifest` stays as it is.
//! 3. `tidy` removes what does not belong to the log, and writes the indexes of the scanned segments.

mod producers;
pub(crate) mod progress;
mod rebuild;
mod survey;
mod tidy;

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;

use millrace_host::disk::OpenMode;
use millrace_host::log_grouped;
use millrace_model::{LeaderEpoch, Offset, PartitionId};

use crate::directory::Directory;
use crate::epochs::Epochs;
use crate::error::{IfExists, StorageError};
use crate::files::Folder;
use crate::legacy;
use crate::log::LogState;
use crate::losses::{Loss, LossCause};
use crate::manifest::file::ManifestFile;
use crate::manifest::{Growth, LogFacts, Manifest};
use crate::names::{self, ACCEPT_LOSS, FileKind, LogName};
use crate::segment::Segment;
use crate::segment_files::SegmentFiles;
use crate::settings::LogSettings;
use crate::table::TableRow;
use crate::verdict::{self, Foreign, Verdict};
pub(crate) use producers::{LoadedProducers, load_producers};
use progress::RecoveryProgress;
use survey::Survey;

/// What all logs of one directory are opened with.
pub(crate) struct LoadParams {
    pub(crate) directory: Arc<Directory>,
    /// All files were complete and synced, by a clean shutdown or because the log fell asleep.
    pub(crate) clean: bool,
    pub(crate) settings: Arc<LogSettings>,
    pub(crate) progress: RecoveryProgress,
}

pub(crate) struct LoadedLog {
    pub(crate) id: PartitionId,
    pub(crate) state: LogState,
    pub(crate) manifest: ManifestFile,
    pub(crate) verdict: Verdict,
    /// Number of scanned segments.
    pub(crate) scanned: usize,
    /// Bytes that were truncated.
    pub(crate) cut_bytes: u64,
    /// The bases of the segments that may have damaged batches. They must be verified.
    pub(crate) suspects: Vec<Offset>,
}

/// Opens one log.
struct LogLoader<'a> {
    folder: &'a Arc<Folder>,
    name: &'a LogName,
    id: PartitionId,
    params: &'a LoadParams,
    row: Option<TableRow>,
    /// The files in the folder.
    names: BTreeSet<String>,
}

/// A log after its judgement.
struct Judged {
    /// The manifest that `survey` was made with.
    manifest: Manifest,
    survey: Survey,
    verdict: Verdict,
    /// The log had the records before this offset.
    former_end: Offset,
}

impl LoadParams {
    /// The parameters for one directory and its number of logs.
    pub(crate) fn new(directory: Arc<Directory>, clean: bool, logs: usize) -> LoadParams {
        let settings = Arc::new(directory.context.options.default_settings.clone());
        let progress = RecoveryProgress::new(&directory.context.host, &directory.path, logs);
        LoadParams { directory, clean, settings, progress }
    }
}

/// Opens the folder of the partition `id`, whose manifest was read into `file`.
pub(crate) fn open(
    folder: &Arc<Folder>,
    name: &LogName,
    id: PartitionId,
    params: &LoadParams,
    mut file: ManifestFile,
) -> Result<LoadedLog, StorageError> {
    let row = params.directory.table.lock().get(id).filter(|row| row.topic == name.0).cloned();
    let run = params.directory.context.options.runs.current;
    let imported = match file.stored() {
        Some(_) => None,
        None => legacy::import::read(folder, id, row.as_ref(), params.clean, run)?,
    };
    let names = folder.list()?.into_iter().collect();
    let mut loader = LogLoader { folder, name, id, params, row, names };
    let imported = imported.map(|known| loader.describe_files(known)).transpose()?;
    let is_imported = imported.is_some();
    let mut judged = loader.judge(imported.or_else(|| file.stored().cloned()))?;
    let has_orders = loader.accept_gaps(&mut judged)?;
    let cut_bytes = loader.tidy(&mut judged)?;

    let verdict = judged.verdict;
    if verdict == Verdict::Foreign(Foreign::OtherRun) {
        file.disown();
    }
    let scanned = judged.survey.scanned.len();
    let must_announce =
        file.stored().is_none_or(|stored| *stored != judged.manifest || stored.run != run);
    let (mut state, suspects) = loader.state_of(judged)?;
    state.must_announce =
        must_announce || scanned > 0 || state.active().entry.growth != Growth::Open;
    if (has_orders && !state.is_loss_accepted) || is_imported {
        loader.store_manifest(&mut file, &mut state)?;
    }
    if file.stored().is_some() {
        legacy::import::remove_files(folder, &loader.names)?;
    }
    Ok(LoadedLog { id, state, manifest: file, verdict, scanned, cut_bytes, suspects })
}

impl LogLoader<'_> {
    /// Judges the log. Writes nothing.
    fn judge(&self, manifest: Option<Manifest>) -> Result<Judged, StorageError> {
        let context = &self.params.directory.context;
        let row = self.row.as_ref();
        // The manifest may be an older one, and deleted records must not come back.
        let row_start = row.map_or(Offset::ZERO, |row| row.log_start);
        let surveyed = manifest.map(|mut manifest| {
            manifest.facts.start = manifest.facts.start.max(row_start);
            let mut survey = self.survey(&manifest, self.params.clean)?;
            self.look_beyond_end(&mut survey, &manifest)?;
            Ok::<_, StorageError>((manifest, survey))
        });
        let surveyed = surveyed.transpose()?;
        let log = surveyed.as_ref().map(|(manifest, survey)| (manifest, survey.findings()));
        let runs = &context.options.runs;
        let verdict = verdict::judge(log, row, runs, context.erasures.required(self.id));
        let (known, vouched_end) = match surveyed {
            Some((manifest, survey)) if verdict == Verdict::Whole => {
                return Ok(Judged { manifest, survey, verdict, former_end: Offset::ZERO });
            }
            Some((manifest, survey)) => (manifest, survey.end),
            None => (Manifest::empty(self.id, runs.current, row_start), Offset::ZERO),
        };
        let former_end = known.synced_end().max(row.map_or(Offset::ZERO, TableRow::known_end));
        let mut manifest = self.describe_files(self.known_from(known, vouched_end))?;
        let survey = self.survey(&manifest, false)?;
        if let Some(base) = survey.findings().mismatch {
            let why = format!("segment {base} contradicts the segments beside it");
            return Err(StorageError::corrupt(&self.folder.path, why));
        }
        if verdict == Verdict::Foreign(Foreign::OtherRun) {
            // These tell what another replica has been through.
            manifest.facts = LogFacts { matched: None, erasure: 0, ..manifest.facts };
        }
        match verdict {
            Verdict::Foreign(_) => manifest.facts.doubt(Offset::ZERO),
            Verdict::Damaged(base) => manifest.facts.doubt(base.min(survey.end)),
            Verdict::Short if survey.end > vouched_end => manifest.facts.doubt(vouched_end),
            Verdict::Short | Verdict::Whole => {}
        }
        Ok(Judged { manifest, survey, verdict, former_end })
    }

    /// Accepts the gaps between segments that an operator's files name. Returns whether there are such files.
    fn accept_gaps(&self, judged: &mut Judged) -> Result<bool, StorageError> {
        let accepts_all = self.names.contains(ACCEPT_LOSS);
        let Survey { segments, suspects, .. } = &mut judged.survey;
        let next_bases = Vec::from_iter(segments.iter().skip(1).map(|next| next.base));
        for (segment, next) in segments.iter_mut().zip(next_bases) {
            let from = segment.batches.end;
            let is_accepted = accepts_all || self.names.contains(&names::accepted_gap(from));
            if from < next && !segment.entry.ends_early && is_accepted {
                tracing::warn!(path = %self.folder.path.display(), %from, to = %next, "accepting that these offsets are lost, as an operator has requested");
                self.note_loss(from..next)?;
                segment.entry.ends_early = true;
                suspects.retain(|base| *base != segment.base);
                // Another replica may still have the records.
                judged.manifest.facts.doubt(segment.base);
            }
        }
        Ok(self.names.iter().any(|name| names::is_order(name)))
    }

    fn note_loss(&self, offsets: Range<Offset>) -> Result<(), StorageError> {
        let directory = &self.params.directory;
        let found = directory.context.host.clock.wall();
        let topic = self.name.0.clone();
        let cause = LossCause::Missing;
        match directory.losses.add(Loss { found, id: self.id, topic, offsets, cause, unlisted: 0 })
        {
            Err(StorageError::NoSpace) => Ok(()),
            added => added,
        }
    }

    /// The state of a log whose folder is tidy, and the bases of the segments that must be verified.
    fn state_of(&self, judged: Judged) -> Result<(LogState, Vec<Offset>), StorageError> {
        let Judged { manifest, survey, verdict, former_end } = judged;
        let Survey { mut segments, end, scanned, transactional, mut suspects, .. } = survey;
        segments.iter_mut().rev().skip(1).for_each(|closed| closed.is_complete = true);
        segments.last_mut().map_or(Ok(()), Segment::check_appends)?;
        let start = manifest.facts.start;
        let mut state = LogState::new(self.params.settings.clone(), segments, start, end);
        state.epochs = Epochs::of(&manifest.epochs);
        state.epochs.truncate_from_end(if start < end { end } else { Offset::ZERO });
        state.epochs.truncate_from_start(start);
        state.facts = manifest.facts;
        state.facts.truncate(state.active().base, end);
        state.facts.unproven_from = manifest.facts.unproven_from;
        state.durable_match = manifest.facts.matched;
        state.keeps_evidence = verdict != Verdict::Whole && state.facts.unproven_from.is_some();
        let active = state.active().base;
        state.unsynced_closed_segments.extend(scanned.iter().filter(|base| **base < active));

        let is_other = |row: &TableRow| verdict::contradicts(row, &state.epochs, end);
        let has_other_record = self.row.as_ref().is_some_and(is_other);
        let committed = self.row.as_ref().filter(|_| !has_other_record);
        state.high_watermark = committed.map_or(start, |row| row.high_watermark.clamp(start, end));
        state.may_lack_more =
            !self.params.clean || self.params.directory.losses.has_outdated_rows();
        // The row shows no records after the log start, but a folder without files may have had newer ones.
        let may_lack_all = state.may_lack_more
            && verdict == Verdict::Foreign(Foreign::NoManifest)
            && self.bases().is_empty();
        let lacks_records =
            end < former_end || ((has_other_record || may_lack_all) && former_end > Offset::ZERO);
        state.missing_records_end = lacks_records.then_some(former_end);
        state.is_loss_accepted = lacks_records && self.names.contains(ACCEPT_LOSS);
        let ends_with_gap = matches!(&state.segments[..], [.., before, last] if before.entry.ends_early && last.size == 0);
        state.lacks_loss_marker = ends_with_gap && self.params.directory.losses.has(self.id);
        suspects.extend(self.read_producers(&mut state, &scanned, &transactional)?);
        suspects.sort_unstable();
        suspects.dedup();
        if verdict != Verdict::Whole {
            log_grouped!(
                warn,
                self.folder.path.display(),
                "a log is not as this broker left it; it is fetched again from another replica, or serves what is intact if there is none",
                %verdict,
                %end,
                %former_end
            );
        }
        Ok((state, suspects))
    }

    /// Stores the manifest of an imported log, or of one whose loss an operator has accepted. The operator's files
    /// go last, so a crash repeats this. On a full disk the log opens all the same, so that retention can make room.
    fn store_manifest(
        &self,
        file: &mut ManifestFile,
        state: &mut LogState,
    ) -> Result<(), StorageError> {
        let directory = &self.params.directory;
        let unsynced = state.unsynced_closed_segments.iter().copied().chain([state.active().base]);
        for base in unsynced.filter(|_| !self.params.clean) {
            self.folder.sync_files(base, &[FileKind::Log])?;
        }
        let wanted = state.manifest(self.id, directory.context.options.runs.current);
        let stored = file.rewrite(self.folder, wanted).and_then(|()| {
            state.keeps_evidence = false;
            if state.is_loss_accepted {
                // The row and the file stay until the log continues above its former end.
                return Ok(());
            }
            if self.names.contains(ACCEPT_LOSS) && self.row.is_some() {
                directory.table.lock().lower(self.id, state.log_end, LeaderEpoch::NONE);
                directory.flush_table()?;
            }
            self.folder.remove_orders(&self.names)
        });
        match stored {
            Err(StorageError::NoSpace) => Ok(()),
            stored => stored,
        }
    }

    fn files(&self, base: Offset) -> Arc<SegmentFiles> {
        let cache = self.params.directory.context.handles.clone();
        SegmentFiles::new(base, self.folder.clone(), cache)
    }

    /// An empty segment.
    fn segment(&self, base: Offset) -> Segment {
        Segment::active(
            self.files(base),
            &self.params.settings,
            &self.params.directory.context.host,
        )
    }

    /// The bases of the segment files.
    fn bases(&self) -> Vec<Offset> {
        names::bases(&self.names, FileKind::Log)
    }

    /// The size of a segment's file; 0 if it is missing.
    fn size(&self, files: &SegmentFiles) -> Result<u64, StorageError> {
        let open = files.open_uncached(FileKind::Log, OpenMode::Read);
        let Some(file) = open.if_exists()? else { return Ok(0) };
        files.checked(FileKind::Log, file.len())
    }
}

/// The names of the segments that a crash may have torn: all from the one that holds `synced_end` on.
pub(crate) fn unflushed_segments(names: &[String], synced_end: Offset) -> Vec<String> {
    let bases = names::bases(names, FileKind::Log);
    let unflushed = bases.iter().skip(floor(&bases, synced_end));
    unflushed.map(|base| names::file(*base, FileKind::Log)).collect()
}

/// The index in `bases` of the segment that holds `offset`.
fn floor(bases: &[Offset], offset: Offset) -> usize {
    bases.partition_point(|base| *base <= offset).saturating_sub(1)
}

//! The state machine: applies committed batches to the image and publishes it.
//!
//! The image's maps are persistent, so a snapshot of it is a pointer, encoded in the background. openraft
//! calls the machine on the control thread, which only passes images on: the metadata thread makes them,
//! publishes them and frees the old ones.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures::{Stream, StreamExt};
use millrace_host::{Disk, Host, Tasks, log_limited};
use millrace_metadata::{Batch, Image};
use millrace_model::ImageVersion;
use millrace_model::limits::METADATA_CATCH_UP_BYTES;
use openraft::OptionalSend;
use openraft::storage::{EntryResponder, RaftSnapshotBuilder, RaftStateMachine};
use tokio::sync::watch;

use crate::checkpoint::{self, Source};
use crate::error::is_full;
use crate::lost_terms;
use crate::types::{
    Applied, AppliedState, LogId, Payload, Proposal, Snapshot, SnapshotMeta, StoredMembership,
    TypeConfig,
};
use crate::wire::invalid_data;

/// How long a checkpoint that found no space waits before it is tried again.
const SPACE_PAUSE: Duration = Duration::from_secs(1);

/// How the rest of the node learns what was applied.
#[derive(Clone, Default)]
pub(crate) struct Published {
    pub(crate) images: watch::Sender<Arc<Image>>,
    /// Follows `images`: by the time an entry counts as applied, its image is published.
    pub(crate) applied: watch::Sender<AppliedState>,
    pub(crate) checkpoints: Arc<CheckpointCounts>,
    /// How many records were applied since the start.
    pub(crate) records: Arc<AtomicU64>,
}

/// Counts of checkpoints, for metrics.
#[derive(Default)]
pub(crate) struct CheckpointCounts {
    /// The size of the newest checkpoint.
    pub(crate) bytes: AtomicU64,
    pub(crate) loaded: AtomicU64,
}

impl Published {
    pub(crate) fn new() -> Published {
        Published::default()
    }

    /// The old image is freed after the lock that readers take is released.
    fn publish(&self, mut image: Arc<Image>) {
        self.images.send_if_modified(|published| {
            std::mem::swap(published, &mut image);
            published.version() != image.version()
        });
    }
}

pub(crate) struct Machine {
    host: Host,
    files: Files,
    state: AppliedState,
    published: Published,
}

#[derive(Clone)]
struct Files {
    disk: Arc<dyn Disk>,
    directory: PathBuf,
    tasks: Tasks,
    /// Whether a checkpoint was loaded or saved.
    any: Arc<AtomicBool>,
    /// The index of the last entry in the newest such checkpoint.
    newest_index: Arc<AtomicU64>,
    counts: Arc<CheckpointCounts>,
}

impl Machine {
    /// Loads the newest checkpoint. The log begins after `purged`, so the metadata is damaged if the
    /// checkpoint ends before that.
    pub(crate) async fn open(
        host: &Host,
        directory: PathBuf,
        purged: Option<LogId>,
        published: Published,
    ) -> io::Result<Machine> {
        let disk = host.disk.clone();
        let tasks = host.metadata.clone();
        let counts = published.checkpoints.clone();
        let files = Files {
            disk,
            directory,
            tasks,
            any: Arc::default(),
            newest_index: Arc::default(),
            counts,
        };
        let mut machine =
            Machine { host: host.clone(), files, state: AppliedState::default(), published };
        let found = machine.files.read().await?;
        if purged > found.as_ref().and_then(|found| found.meta.last_log_id) {
            return Err(invalid_data(format!(
                "the metadata log in {} begins after entry {}, and no checkpoint that can be read \
                 holds what came before",
                machine.files.directory.display(),
                purged.map_or(0, |purged| purged.index)
            )));
        }
        if let Some(Snapshot { meta, snapshot }) = found {
            let image = machine.files.decode(snapshot).await?;
            machine.files.note_stored(&meta);
            machine.install(image, &meta).await;
        }
        Ok(machine)
    }

    /// See [`checkpoint::keep_spare`]. The node has all that it needs, so a failure is only logged.
    pub(crate) async fn keep_spare(&self, purged: Option<LogId>) {
        let kept = self.files.on_disk(move |disk, path| checkpoint::keep_spare(disk, path, purged));
        if let Err(error) = kept.await {
            let path = self.files.directory.display();
            tracing::warn!(%error, "cannot keep a second checkpoint in {path}; check the disk and its free space");
        }
    }

    async fn install(&mut self, image: Image, meta: &SnapshotMeta) {
        let published = self.published.clone();
        self.host.metadata.run(async move { published.publish(Arc::new(image)) }).await;
        self.state = AppliedState {
            last: meta.last_log_id,
            membership: meta.last_membership.clone(),
            follows_gap: false,
        };
        self.published.applied.send_replace(self.state.clone());
    }
}

/// Entries that are applied together, and published as one image.
struct Application {
    host: Host,
    published: Published,
    image: Arc<Image>,
    /// The result of each entry so far.
    results: Vec<Applied>,
}

/// An entry, with its batch if it has one.
type Committed = (LogId, Option<Proposal>);

impl Application {
    async fn apply(mut self, entries: Vec<Committed>) -> io::Result<Application> {
        for (id, proposal) in entries {
            let accepted = match proposal {
                Some(proposal) => self.apply_batch(proposal, id).await?,
                None => true,
            };
            self.results.push(Applied { version: self.image.version(), accepted });
        }
        Ok(self)
    }

    /// Applies the last entries and publishes the image. Returns the results of all entries.
    async fn finish(self, entries: Vec<Committed>) -> io::Result<Vec<Applied>> {
        let Application { published, image, results, .. } = self.apply(entries).await?;
        published.publish(image);
        Ok(results)
    }

    /// Applies one batch, or returns false if it is stale. Every node gets the same result.
    async fn apply_batch(&mut self, proposal: Proposal, id: LogId) -> io::Result<bool> {
        let stop = |why: String| {
            invalid_data(format!("cannot apply entry {} of the metadata log: {why}", id.index))
        };
        let batch = Batch::decode(proposal.0).map_err(|error| stop(error.to_string()))?;
        let records = batch.records.len() as u64;
        self.host.spend_on_records(records).await;
        match self.image.apply(&batch, ImageVersion(id.index + 1)) {
            Ok(image) => {
                self.image = Arc::new(image);
                self.published.records.fetch_add(records, Ordering::Relaxed);
                Ok(true)
            }
            Err(error) if error.is_harmless() => {
                tracing::info!(entry = id.index, %error, "skipped a former controller's batch");
                Ok(false)
            }
            Err(error) => Err(stop(error.to_string())),
        }
    }
}

impl Files {
    /// Runs `work` with the directory, on a thread that may wait for the disk.
    async fn on_disk<T: Send + 'static>(
        &self,
        work: impl FnOnce(&dyn Disk, &Path) -> T + Send + 'static,
    ) -> T {
        let disk = self.disk.clone();
        let directory = self.directory.clone();
        self.tasks.blocking(move || work(&*disk, &directory)).await
    }

    async fn read(&self) -> io::Result<Option<Snapshot>> {
        self.on_disk(checkpoint::newest).await
    }

    /// Waits while the disk is full. The log keeps the checkpoint's entries until it is saved.
    async fn save(&self, checkpoint: &Snapshot, source: Source) -> io::Result<()> {
        self.counts.bytes.store(checkpoint.snapshot.len() as u64, Ordering::Relaxed);
        loop {
            let saved = checkpoint.clone();
            let saving =
                self.on_disk(move |disk, path| checkpoint::save(disk, path, &saved, source));
            match saving.await {
                Err(error) if is_full(&error) => {
                    let path = self.directory.display();
                    log_limited!(
                        warn,
                        path,
                        "no space is left for a checkpoint; free some in {path}"
                    );
                    tokio::time::sleep(SPACE_PAUSE).await;
                }
                outcome => return outcome.map(|()| self.note_stored(&checkpoint.meta)),
            }
        }
    }

    fn note_stored(&self, meta: &SnapshotMeta) {
        self.newest_index.fetch_max(last_index(meta), Ordering::AcqRel);
        self.any.store(true, Ordering::Release);
    }

    async fn decode(&self, encoded: Bytes) -> io::Result<Image> {
        self.counts.bytes.store(encoded.len() as u64, Ordering::Relaxed);
        self.counts.loaded.fetch_add(1, Ordering::Relaxed);
        let decoding = self.tasks.blocking(move || Image::decode_snapshot(encoded));
        // The checksum has matched, so this is no damage: a newer release wrote the image.
        decoding.await.map_err(io::Error::other)
    }
}

fn last_index(meta: &SnapshotMeta) -> u64 {
    meta.last_log_id.map_or(0, |last| last.index)
}

impl RaftStateMachine<TypeConfig> for Machine {
    type SnapshotData = Bytes;
    type SnapshotBuilder = Builder;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, StoredMembership)> {
        Ok((self.state.last, self.state.membership.clone()))
    }

    async fn apply<S>(&mut self, mut entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<TypeConfig>>> + Unpin + OptionalSend,
    {
        let mut application = Application {
            host: self.host.clone(),
            published: self.published.clone(),
            image: self.published.images.borrow().clone(),
            results: Vec::new(),
        };
        let mut responders = Vec::new();
        let mut piece = Vec::new();
        let mut piece_bytes = 0;
        while let Some(entry) = entries.next().await {
            // A start replays the whole log in one call. Only a piece of it is in memory at a time.
            if piece_bytes >= METADATA_CATCH_UP_BYTES {
                let applying = application.apply(std::mem::take(&mut piece));
                application = self.host.metadata.run(applying).await?;
                piece_bytes = 0;
            }
            let (entry, responder) = entry?;
            self.state.follows_gap |=
                lost_terms::is_gap(self.state.last, entry.log_id.leader_id.term);
            self.state.follows_gap &= !matches!(entry.payload, Payload::Normal(_));
            let proposal = match entry.payload {
                Payload::Blank => None,
                Payload::Normal(proposal) => Some(proposal),
                Payload::Membership(membership) => {
                    self.state.membership = StoredMembership::new(Some(entry.log_id), membership);
                    None
                }
            };
            self.state.last = Some(entry.log_id);
            piece_bytes += proposal.as_ref().map_or(0, |proposal| proposal.0.len());
            piece.push((entry.log_id, proposal));
            responders.push(responder);
        }
        // Publish first, so that a caller sees its own change when it gets the reply.
        let results = self.host.metadata.run(application.finish(piece)).await?;
        self.published.applied.send_replace(self.state.clone());
        for (responder, applied) in responders.into_iter().zip(results) {
            if let Some(responder) = responder {
                responder.send(applied);
            }
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> Builder {
        let AppliedState { last, membership, .. } = self.state.clone();
        let meta = SnapshotMeta { last_log_id: last, last_membership: membership };
        Builder {
            files: self.files.clone(),
            image: Some(self.published.images.borrow().clone()),
            meta,
        }
    }

    async fn install_snapshot(&mut self, meta: &SnapshotMeta, encoded: Bytes) -> io::Result<()> {
        let image = self.files.decode(encoded.clone()).await?;
        self.files
            .save(&Snapshot { meta: meta.clone(), snapshot: encoded }, Source::Leader)
            .await?;
        self.install(image, meta).await;
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<Snapshot>> {
        if !self.files.any.load(Ordering::Acquire) {
            return Ok(None);
        }
        let expected = self.files.newest_index.load(Ordering::Acquire);
        let found = self.files.read().await?;
        if found.as_ref().is_none_or(|found| last_index(&found.meta) >= expected) {
            return Ok(found);
        }
        // The log may begin behind an older checkpoint, so a node that got that one could never catch up.
        let path = self.files.directory.display();
        tracing::warn!(
            "the newest checkpoint in {path} is missing or damaged, so it is written again; check \
             the disk, and do not restore files while the node runs"
        );
        self.get_snapshot_builder().await.build_snapshot().await.map(Some)
    }
}

/// Makes a checkpoint of one image while newer ones are applied.
pub(crate) struct Builder {
    files: Files,
    /// The thread that encodes the image takes it, since it may be the last to hold it.
    image: Option<Arc<Image>>,
    meta: SnapshotMeta,
}

impl RaftSnapshotBuilder<TypeConfig> for Builder {
    type SnapshotData = Bytes;

    async fn build_snapshot(&mut self) -> io::Result<Snapshot> {
        let image =
            self.image.take().ok_or_else(|| io::Error::other("a checkpoint is built once"))?;
        let image = self.files.tasks.blocking(move || image.encode_snapshot()).await;
        let checkpoint = Snapshot { meta: self.meta.clone(), snapshot: image };
        self.files.save(&checkpoint, Source::OwnLog).await?;
        Ok(checkpoint)
    }
}

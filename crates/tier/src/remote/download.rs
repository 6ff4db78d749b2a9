//! Downloads into the cache. Each is a task of its own, and outlives the reader that began it
//! (TIER-14).

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use millrace_host::log_limited;
use millrace_model::{ObjectName, Planted};
use tokio::sync::{OwnedSemaphorePermit, watch};
use tokio::time::Instant;

use super::Remote;
use crate::cache::{Cache, Failure, Item, Purpose, State, Value};
use crate::codec;
use crate::error::TierError;
use crate::health::Sort;
use crate::index::SegmentIndex;
use crate::limits::{MANIFEST_RESERVATION_BYTES, MAX_DESCRIPTION_BYTES, MEMORY_RETRY};
use crate::manifest::{Manifest, RemoteSegment};
use crate::names::{Object, ObjectKind, TierRef, key_tag, object_key};
use crate::segment::within;
use crate::store::count;

/// What one request gets.
pub(super) enum Download {
    Manifest(ObjectName),
    Index(RemoteSegment),
    /// Blocks of one part.
    Blocks(RemoteSegment, Arc<SegmentIndex>, Range<usize>),
    /// Pieces of the attached object.
    Pieces(RemoteSegment, Range<usize>),
}

/// When a reader should look into the cache again.
#[derive(Clone, Debug)]
pub enum Pending {
    /// When this channel of a download closes.
    Download(watch::Receiver<()>),
    /// At this time.
    Until(Instant),
}

impl Pending {
    /// Returns at that moment.
    pub async fn wait(self) {
        match self {
            Pending::Download(mut done) => _ = done.changed().await,
            Pending::Until(time) => tokio::time::sleep_until(time).await,
        }
    }
}

/// Why the cache has not given an item.
pub(super) enum Miss {
    /// A download runs, or there is no memory for it. It may repeat one that has failed.
    Waiting(Pending, Option<Failure>),
    /// The download has failed, and is not repeated yet.
    Failed(Failure),
}

impl Download {
    /// The items with their sizes.
    fn items(&self, tier: &TierRef) -> Vec<(Item, usize)> {
        let item = |name, kind, number| Item::of(tier, name, kind, number);
        match self {
            Download::Manifest(name) => {
                vec![(item(*name, ObjectKind::Manifest, 0), MANIFEST_RESERVATION_BYTES)]
            }
            Download::Index(segment) => {
                vec![(item(segment.index, ObjectKind::Index, 0), segment.index_bytes as usize)]
            }
            Download::Blocks(segment, index, numbers) => {
                Vec::from_iter(numbers.clone().map(|at| {
                    (item(segment.index, ObjectKind::Part, at), index.blocks[at].bytes as usize)
                }))
            }
            Download::Pieces(segment, numbers) => Vec::from_iter(numbers.clone().map(|at| {
                let place = segment.place_of_piece(at);
                (item(segment.index, ObjectKind::Attached, at), (place.end - place.start) as usize)
            })),
        }
    }

    fn object(&self) -> Object {
        match self {
            Download::Manifest(name) => (*name, ObjectKind::Manifest),
            Download::Index(segment) => (segment.index, ObjectKind::Index),
            Download::Blocks(segment, index, numbers) => {
                segment.part_of(&index.blocks[numbers.start])
            }
            Download::Pieces(segment, _) => (segment.index, ObjectKind::Attached),
        }
    }
}

/// A download whose memory is reserved.
pub(super) struct Reserved {
    download: Download,
    items: Vec<(Item, usize)>,
    running: watch::Sender<()>,
    /// A prefetch has its turn already; a miss waits for it.
    turn: Option<OwnedSemaphorePermit>,
}

impl Remote {
    /// The item, which then counts as read if `is_read`. If it is absent, the `download` begins.
    pub(super) fn look(
        &self,
        tier: &TierRef,
        item: Item,
        is_read: bool,
        download: &dyn Fn(&Cache, Instant) -> Download,
    ) -> Result<Value, Miss> {
        let now = self.0.host.clock.now();
        let soon = Pending::Until(now + MEMORY_RETRY);
        let mut cache = self.0.cache.lock();
        let mut reserved = None;
        if cache.state(&item, now).is_none() {
            let download = download(&cache, now);
            reserved = self.reserve(&mut cache, tier, download, Purpose::Miss, now);
        }
        let state = cache.state(&item, now).cloned();
        if is_read {
            cache.touch(&item, now);
        }
        drop(cache);
        if let Some(reserved) = reserved {
            count(&self.0.store.counters.cache_misses, 1);
            self.start(tier, reserved);
        }
        match state {
            Some(State::Ready(value)) => Ok(value),
            Some(State::Failed(failure)) => Err(Miss::Failed(failure)),
            // If the channel is closed, the download has just ended, or the broker stops.
            Some(State::Loading { done, earlier }) if done.has_changed().is_ok() => {
                Err(Miss::Waiting(Pending::Download(done), earlier))
            }
            Some(State::Loading { .. }) | None => Err(Miss::Waiting(soon, None)),
        }
    }

    /// `None` if there is no memory, or if a prefetch would have to wait or make a miss wait.
    pub(super) fn reserve(
        &self,
        cache: &mut Cache,
        tier: &TierRef,
        download: Download,
        purpose: Purpose,
        now: Instant,
    ) -> Option<Reserved> {
        let turn = match purpose {
            Purpose::Miss => None,
            Purpose::Prefetch if self.0.misses.is_full() => return None,
            Purpose::Prefetch => Some(self.0.prefetches.try_enter()?),
        };
        let items = download.items(tier);
        let running = cache.reserve(&items, purpose, now)?;
        Some(Reserved { download, items, running, turn })
    }

    pub(super) fn start(&self, tier: &TierRef, reserved: Reserved) {
        let remote = self.clone();
        let tier = tier.clone();
        let host = &self.0.host;
        host.spawn_essential(&host.tasks, "download", async move {
            let Reserved { download, items, running, turn } = reserved;
            let _turn = match turn {
                Some(turn) => turn,
                None => remote.0.misses.enter().await,
            };
            let values = remote.download(&tier, &download).await;
            let values = values.unwrap_or_else(|error| vec![Err(error); items.len()]);
            for ((item, _), value) in items.iter().zip(&values) {
                remote.0.store.health.note_piece(
                    &tier,
                    download.object(),
                    Some(item.number),
                    value.as_ref().err(),
                );
            }
            let now = remote.0.host.clock.now();
            let mut cache = remote.0.cache.lock();
            for ((item, _), value) in items.into_iter().zip(values) {
                cache.fill(&running, item, value, remote.0.options.retry_pause, now);
            }
        });
    }

    /// The outer error is that of the request, the inner ones are those of its items.
    async fn download(
        &self,
        tier: &TierRef,
        download: &Download,
    ) -> Result<Vec<Result<Value, TierError>>, TierError> {
        let (name, kind) = download.object();
        let key = object_key(&tier.prefix, name, kind);
        let store = &self.0.store;
        let whole = 0..MAX_DESCRIPTION_BYTES as u64;
        Ok(match download {
            Download::Manifest(_) => {
                vec![Ok(Value::Manifest(self.download_manifest(tier, name).await?))]
            }
            Download::Index(segment) => {
                let index = segment.open_index(&tier.prefix, &store.read(&key, whole).await?)?;
                vec![Ok(Value::Index(Arc::new(index)))]
            }
            Download::Blocks(segment, index, numbers) => {
                let blocks = self.download_blocks(tier, segment, index, numbers.clone()).await?;
                blocks.into_iter().map(|block| block.map(Value::Bytes)).collect()
            }
            Download::Pieces(segment, numbers) => {
                let start = segment.place_of_piece(numbers.start).start;
                let end = segment.place_of_piece(numbers.end - 1).end;
                store.fetch_rate.admit(end - start).await;
                let read = store.read(&key, start..end).await?;
                Vec::from_iter(numbers.clone().map(|number| {
                    let stored = within(&read, start, segment.place_of_piece(number));
                    segment.open_piece(&tier.prefix, number, stored).map(Value::Bytes)
                }))
            }
        })
    }

    /// Some blocks of one part, past the cache.
    pub(crate) async fn download_blocks(
        &self,
        tier: &TierRef,
        segment: &RemoteSegment,
        index: &SegmentIndex,
        numbers: Range<usize>,
    ) -> Result<Vec<Result<Bytes, TierError>>, TierError> {
        let place = |number: usize| segment.place_of(&index.blocks[number]);
        let start = place(numbers.start).start;
        let end = place(numbers.end - 1).end;
        let (name, kind) = segment.part_of(&index.blocks[numbers.start]);
        self.0.store.fetch_rate.admit(end - start).await;
        let read = self.0.store.read(&object_key(&tier.prefix, name, kind), start..end).await?;
        Ok(Vec::from_iter(numbers.map(|number| {
            segment.open_block(&tier.prefix, index, number, within(&read, start, place(number)))
        })))
    }

    /// The manifest, or its spare if it is missing or damaged (TIER-21).
    async fn download_manifest(
        &self,
        tier: &TierRef,
        name: ObjectName,
    ) -> Result<Arc<Manifest>, TierError> {
        let read = |kind| async move {
            let key = object_key(&tier.prefix, name, kind);
            let content = self.0.store.read(&key, 0..MAX_DESCRIPTION_BYTES as u64).await?;
            self.open_manifest(tier, &key, &content)
        };
        let error = match read(ObjectKind::Manifest).await {
            Err(error) if error.is_of_object() => error,
            read => return read,
        };
        if Planted::SpareNotRead.is_here() {
            return Err(error);
        }
        match read(ObjectKind::Spare).await {
            Ok(manifest) => {
                let prefix = &*tier.prefix;
                log_limited!(warn, prefix, prefix, manifest = %name,
                    "a manifest is missing or damaged; reading its spare");
                Ok(manifest)
            }
            Err(of_spare) => Err(if of_spare.is_of_object() { error } else { of_spare }),
        }
    }

    fn open_manifest(
        &self,
        tier: &TierRef,
        key: &str,
        content: &[u8],
    ) -> Result<Arc<Manifest>, TierError> {
        if codec::checksum_of(content) != Some(tier.pointer.checksum) {
            return Err(TierError::damaged(key, "the pointer names another checksum"));
        }
        let health = &self.0.store.health;
        let manifest = Manifest::decode(content, key, self.0.host.keys.as_ref());
        match &manifest {
            // A writer of the store can forge a checksum, but no seal.
            Ok(manifest)
                if manifest.master_key.as_deref().map_or(0, key_tag) != tier.pointer.key =>
            {
                return Err(TierError::damaged(key, "the pointer names another master key"));
            }
            Ok(manifest) => health.note_manifest(tier.id, manifest),
            Err(error @ TierError::NoKey(_)) => health.note(Sort::Unseal, Some(error)),
            Err(_) => {}
        }
        manifest.map(Arc::new)
    }

    pub(super) fn look_at_manifest(&self, tier: &TierRef) -> Result<Arc<Manifest>, Miss> {
        let Some(name) = tier.pointer.manifest else { return Ok(Arc::new(Manifest::none())) };
        let item = Item::of(tier, name, ObjectKind::Manifest, 0);
        match self.look(tier, item, true, &|_, _| Download::Manifest(name))? {
            Value::Manifest(manifest) => Ok(manifest),
            _ => unreachable!("an item's kind decides its value"),
        }
    }

    pub(super) fn look_at_index(
        &self,
        tier: &TierRef,
        segment: &RemoteSegment,
    ) -> Result<Arc<SegmentIndex>, Miss> {
        let item = Item::of(tier, segment.index, ObjectKind::Index, 0);
        match self.look(tier, item, true, &|_, _| Download::Index(segment.clone()))? {
            Value::Index(index) => Ok(index),
            _ => unreachable!("an item's kind decides its value"),
        }
    }
}

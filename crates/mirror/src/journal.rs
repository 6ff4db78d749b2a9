//! Writes the notes of a mirror (MIRROR-10). A write states the offset behind the notes that it was decided
//! on, so it fails if another one came first, and a request that arrives late changes nothing.

use bytes::BytesMut;
use futures::future::BoxFuture;
use millrace_client::{Compression, NewTopic};
use millrace_command_support::mirror_notes::{Notes, TOPIC_PREFIX};
pub use millrace_command_support::mirror_notes::{TOPICS, TopicNote};
use millrace_model::{ErrorCode, Offset, Timestamp};
use millrace_protocol::batch::{BatchBuilder, BatchError, BatchOptions, restored};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::sync::{Mutex, MutexGuard};

use crate::error::{Error, Result};
use crate::limits::{NOTE_ATTEMPTS, NOTE_BATCH_BYTES, PAUSE};
use crate::settings::Settings;
use crate::side::Side;

/// The keys of the notes of copied ACLs begin with this.
pub const ACLS: &str = "acl/";
/// The keys of the notes of copied quotas begin with this.
pub const QUOTAS: &str = "quota/";
/// The key of the note which says that ACLs and quotas no longer follow.
pub const RIGHTS_ENDED: &str = "rights-ended";
/// The key of the note with sentences on chosen topics that are not copied.
pub const LEFT_OUT: &str = "left-out";

/// The key of a share group's copied settings has this before the group's id.
pub const QUEUES: &str = "queue/";
/// The key of a topic's last search for erased records has this before the topic's id.
pub const ERASURES: &str = "erasure/";
/// The key of a topic's check of schema ids has this before the topic's id.
pub const SCHEMA_CHECKS: &str = "schema-check/";
/// The key of the note with the `replication.factor` of the mirror's file, for a `demote` at the source.
pub const STATED_FACTOR: &str = "replication-factor";

/// Small segments keep the notes quick to read, whatever the cluster's defaults are.
const TOPIC_SETTINGS: [(&str, &str); 5] = [
    ("cleanup.policy", "compact"),
    ("segment.bytes", "1048576"),
    ("min.compaction.lag.ms", "0"),
    ("millrace.durability", "fsync"),
    ("unclean.leader.election.enable", "false"),
];

/// New values of notes. A note without a value is removed.
#[derive(Default)]
pub struct Changes(Vec<(String, Option<Vec<u8>>)>);

/// The notes of one mirror.
pub struct Journal {
    pub topic: String,
    /// It has its own connections, so that no slow request delays a sign of life.
    side: Side,
    notes: Mutex<Notes>,
    read_at: millrace_host::Mutex<Timestamp>,
}

impl Changes {
    pub fn put(&mut self, key: String, note: &impl Serialize) {
        self.0.push((key, Some(serde_json::to_vec(note).expect("a note is plain data"))));
    }

    /// Like [`Changes::put`], unless the notes already have this value. A missing note counts as the default.
    pub fn put_if_changed<T>(&mut self, notes: &Notes, key: &str, note: &T)
    where
        T: Serialize + DeserializeOwned + Default + PartialEq,
    {
        if notes.get::<T>(key).unwrap_or_default() != *note {
            self.put(key.to_owned(), note);
        }
    }

    pub fn remove(&mut self, key: &str) {
        self.0.push((key.to_owned(), None));
    }

    fn batches(&self, mut base_offset: Offset, now: Timestamp) -> Result<BytesMut, BatchError> {
        let mut batches = BytesMut::new();
        let mut rest = self.0.iter().peekable();
        while rest.peek().is_some() {
            let options =
                BatchOptions { base_offset, compression: Compression::Lz4, ..Default::default() };
            let mut batch = BatchBuilder::new(options);
            while let Some((key, value)) = rest.next_if(|_| batch.size() < NOTE_BATCH_BYTES) {
                batch.push(now, Some(key.as_bytes()), value.as_deref(), &[]);
                base_offset = base_offset.next();
            }
            batches.extend_from_slice(&batch.build()?);
        }
        Ok(batches)
    }
}

impl Journal {
    pub fn new(name: &str, here: &Side) -> Journal {
        let side = Side::new(here.client.with_own_connections(), here.label);
        Journal {
            topic: format!("{TOPIC_PREFIX}{name}"),
            side,
            notes: Mutex::new(Notes::new(name)),
            read_at: Default::default(),
        }
    }

    /// The topic of the notes, as it is created.
    pub fn new_topic(&self, settings: &Settings) -> NewTopic {
        NewTopic {
            name: self.topic.clone(),
            partitions: Some(1),
            replication_factor: settings.replication_factor,
            configs: TOPIC_SETTINGS.map(|(key, value)| (key.to_owned(), value.to_owned())).into(),
            ..NewTopic::default()
        }
    }

    /// A name for requests that only validate the creation of a topic.
    pub fn unused_name(&self) -> String {
        format!("{}-check", self.topic)
    }

    /// Whether the topic of the notes exists.
    pub async fn exists(&self) -> Result<bool> {
        self.side.look_up(&[&self.topic]).await?;
        Ok(self.side.client.cached_topic(&self.topic).is_some())
    }

    /// The notes as they were last read.
    pub async fn known(&self) -> MutexGuard<'_, Notes> {
        self.notes.lock().await
    }

    /// When the notes were last read. Their signs of life are judged by this time, however slow the caller is.
    pub fn read_at(&self) -> Timestamp {
        *self.read_at.lock()
    }

    /// The notes as they are now.
    pub async fn read(&self) -> Result<MutexGuard<'_, Notes>> {
        let mut notes = self.notes.lock().await;
        let began = self.side.client.host().clock.wall();
        if let Err(error) = notes.catch_up(&self.side.client).await {
            self.side.client.forget_topics();
            return Err(self.side.failed(format_args!("read {}", self.topic), &error));
        }
        *self.read_at.lock() = began;
        Ok(notes)
    }

    /// Writes what `decide` makes of the newest notes. It is called again if they change meanwhile.
    pub fn update<'a>(
        &'a self,
        decide: &'a mut (dyn FnMut(&Notes, &mut Changes) + Send),
    ) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            let host = self.side.client.host();
            for _ in 0..NOTE_ATTEMPTS {
                let mut notes = self.read().await?;
                let mut changes = Changes::default();
                decide(&notes, &mut changes);
                if changes.0.is_empty() {
                    return Ok(());
                }
                let batches = changes.batches(notes.end(), host.clock.wall())?;
                match self
                    .side
                    .append(&self.side.place(&self.topic, 0)?, restored::ACKS, &batches)
                    .await
                {
                    Ok(()) => return Ok(notes.apply(&batches)?),
                    Err(error) if error.code == Some(ErrorCode::OffsetOutOfRange) => {}
                    Err(error) => {
                        self.side.client.forget_topics();
                        return Err(error);
                    }
                }
                tokio::time::sleep(PAUSE * host.random.range(1..50) as u32 / 100).await;
            }
            Err(Error::not_yet(format!(
                "concurrent writes to {} keep conflicting with this one",
                self.topic
            )))
        })
    }
}

//! The shard of `_schemas`. It parses no schema, so none can stop a load (SCHEMA-4).

use std::collections::BTreeMap;
use std::convert::Infallible;

use bytes::Bytes;
use millrace_coordinator::{Effects, Input, Now, RecordOrigin, Shard, TransactionMarker};
use millrace_model::{Planted, Timestamp};

use crate::record::{Key, Record};
use crate::registry::{Registry, Size};

/// What the shard is asked. It answers with its state before the request, once that and the request's records
/// are committed; or with `None` if it refuses a change.
#[derive(Debug)]
pub enum Request {
    /// Changes nothing.
    Read,
    /// Appends a NOOP record, which a deposed leader cannot commit (SCHEMA-7).
    Confirm,
    /// Appends a change as one batch, unless another has come first.
    Change {
        /// The revision on which the change was decided.
        revision: i64,
        /// The change.
        records: Vec<Record>,
    },
}

/// The state of the one partition of `_schemas`.
#[derive(Default)]
pub struct RegistryShard {
    registry: Registry,
    spellings: BTreeMap<Key, Spellings>,
}

/// The spellings of one key whose last record has a value (SCHEMA-6).
#[derive(Default)]
struct Spellings {
    live: Vec<Bytes>,
    /// Whether a tombstone in another spelling has followed them.
    are_outdated: bool,
}

impl Request {
    /// Whether the request stores anything, and removes nothing.
    pub fn only_adds(&self) -> bool {
        matches!(self, Request::Change { records, .. } if records.iter().all(Record::adds))
    }
}

impl RegistryShard {
    /// How much the registry holds.
    pub fn size(&self) -> Size {
        self.registry.size()
    }

    /// The records of a change; `None` if it was decided on another state.
    fn admit(&self, revision: i64, records: Vec<Record>) -> Option<Vec<Record>> {
        if Planted::CheckedAgainstOldVersion.is_here() {
            return Some(records);
        }
        if revision != self.registry.revision {
            return None;
        }
        if Planted::OneTombstone.is_here() {
            return Some(records);
        }
        let spelled = records.into_iter().flat_map(|record| match record.entry {
            Some(_) => vec![record],
            None => self.tombstones(&record.key),
        });
        Some(spelled.collect())
    }

    fn tombstones(&self, key: &Key) -> Vec<Record> {
        let live = self.spellings.get(key).into_iter().flat_map(|known| &known.live);
        live.map(|spelling| Record { key: key.clone(), spelling: spelling.clone(), entry: None })
            .collect()
    }

    /// Completes the deletions of another registry, before compaction undoes them.
    fn repairs(&self) -> Vec<Record> {
        let outdated = self.spellings.iter().filter(|(_, known)| known.are_outdated);
        let tombstones = outdated.flat_map(|(key, _)| self.tombstones(key));
        self.registry.unrecorded_highest_ids().chain(tombstones).collect()
    }
}

impl Shard for RegistryShard {
    type Request = Request;
    type Response = Option<Registry>;
    type Record = Record;
    type Event = Infallible;
    type Work = Infallible;
    type ClusterView<'a> = ();

    fn handle(
        &mut self,
        input: Input<Request, Infallible>,
        _: Now,
        (): (),
    ) -> Effects<Record, Option<Registry>> {
        let (reply_to, request) = match input {
            Input::Request { reply_to, request } => (reply_to, request),
            Input::Loaded => {
                return Effects { records: self.repairs(), atomic: false, ..Effects::default() };
            }
            Input::Tick => return Effects::default(),
        };
        let records = match request {
            Request::Read => Some(Vec::new()),
            Request::Confirm => Some(vec![Record::new(Key::Noop, None)]),
            Request::Change { revision, records } => self.admit(revision, records),
        };
        match records {
            Some(records) => {
                Effects { records, ..Effects::reply(reply_to, Some(self.registry.clone())) }
            }
            None => Effects::reply(reply_to, None),
        }
    }

    fn replay(&mut self, record: Record, origin: RecordOrigin) {
        if record.key == Key::Noop {
            return;
        }
        let known = self.spellings.entry(record.key.clone()).or_default();
        known.live.retain(|spelling| *spelling != record.spelling);
        known.are_outdated = record.entry.is_none();
        if record.entry.is_some() {
            known.live.reserve_exact(1);
            known.live.push(record.spelling.clone());
        } else if known.live.is_empty() {
            self.spellings.remove(&record.key);
        }
        self.registry.revision = origin.offset.next().get();
        self.registry.apply(record);
    }

    /// Other registries read their topic without regard to transactions, too.
    fn replay_marker(&mut self, _: TransactionMarker) {}

    fn next_deadline(&self) -> Option<Timestamp> {
        None
    }
}

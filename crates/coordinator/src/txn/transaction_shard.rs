//! The shard of one partition of `__transaction_state`: dispatches inputs, applies records, and
//! keeps the deadlines in order, so that idle ids cost no time.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use millrace_model::limits::SHORT_TRANSACTIONAL_ID_EXPIRATION_MS;
use millrace_model::{ErrorCode, Timestamp};

use super::decision::{Decision, SoftState};
use super::describe::describe;
use super::{
    Event, Record, Request, Response, Settings, State, Transaction, TransactionCounts, Work, expire,
};
use crate::shard::{Input, Now, RecordOrigin, Shard, TransactionMarker};

type Effects = crate::shard::Effects<Record, Response, Work>;

/// The transactional ids of one partition. A tick handles one id.
#[derive(Debug, Default)]
pub struct TransactionShard {
    entries: BTreeMap<Arc<str>, Entry>,
    /// [`Entry::due`] of all entries.
    timers: BTreeSet<(Timestamp, Arc<str>)>,
    /// Time and settings of the newest decision; `None` while the log is being loaded.
    context: Option<(Now, Settings)>,
}

/// A shard may hold many thousand idle ids, so an entry is small.
#[derive(Debug)]
struct Entry {
    transaction: Arc<Transaction>,
    /// [`SoftState::deadline`].
    deadline: Option<Timestamp>,
    /// The whole soft state, while it has more than a deadline.
    ending: Option<Box<SoftState>>,
}

impl Entry {
    fn new(transaction: Arc<Transaction>, soft: SoftState) -> Entry {
        let is_ending = !soft.unconfirmed.is_empty() || !soft.waiters.is_empty();
        Entry { transaction, deadline: soft.deadline, ending: is_ending.then(|| Box::new(soft)) }
    }

    fn into_parts(self) -> (Arc<Transaction>, SoftState) {
        let soft = self.ending.map(|soft| *soft).unwrap_or_default();
        (self.transaction, SoftState { deadline: self.deadline, ..soft })
    }

    /// When the id needs a tick.
    fn due(&self) -> Option<Timestamp> {
        let waiter = self.ending.as_ref().and_then(|soft| soft.waiters.front());
        waiter.map(|waiter| waiter.until).into_iter().chain(self.deadline).min()
    }
}

impl Shard for TransactionShard {
    type Request = Request;
    type Response = Response;
    type Record = Record;
    type Event = Event;
    type Work = Work;
    type ClusterView<'a> = Settings;

    fn handle(&mut self, input: Input<Request, Event>, now: Now, view: Settings) -> Effects {
        let before = self.context.replace((now, view));
        if before.is_some_and(|(_, old)| old.id_expiration_ms != view.id_expiration_ms) {
            self.reschedule_idle(now, view);
        }
        match input {
            Input::Request { reply_to, request: Request::Change(id, change) } => {
                self.decide(&id, |decision| decision.request(reply_to, change))
            }
            Input::Request { reply_to, request: Request::Describe(id) } => {
                let response = match self.entries.get(&id) {
                    Some(one) => {
                        Response::Described(describe(&id, &one.transaction, one.ending.as_deref()))
                    }
                    None => Response::Refused(ErrorCode::TransactionalIdNotFound),
                };
                Effects::reply(reply_to, response)
            }
            Input::Request { reply_to, request: Request::List(filter) } => {
                let all = self.entries.iter();
                let lines = all.filter_map(|(id, one)| filter.list(id, &one.transaction, now.wall));
                Effects::reply(reply_to, Response::Listed(lines.collect()))
            }
            Input::Event(Event::SettingsChanged) => Effects::default(),
            Input::Event(Event::Confirmed(confirmed)) => {
                self.decide(&confirmed.id, |decision| decision.confirm(&confirmed))
            }
            Input::Loaded => self.resume(now, view),
            Input::Tick => match self.timers.first().cloned() {
                Some((_, id)) => self.decide(&id, |decision| decision.tick()),
                None => Effects::default(),
            },
        }
    }

    fn replay(&mut self, Record { id, transaction }: Record, _: RecordOrigin) {
        let before = self.take(&id);
        let Some(transaction) = transaction else { return };
        let goes_on = transaction.state == State::Ongoing
            && before.as_ref().is_some_and(|before| before.transaction.state == State::Ongoing);
        let mut soft = before.map(|before| before.into_parts().1).unwrap_or_default();
        if let Some((now, settings)) = self.context.filter(|_| !goes_on) {
            soft.deadline = expire::deadline(&transaction, now, settings);
        }
        soft.unconfirmed = match transaction.state {
            State::Prepare(_) => transaction.partitions.clone(),
            _ => BTreeSet::new(),
        };
        self.put(id, Entry::new(transaction, soft));
    }

    /// `__transaction_state` takes part in no transaction, so a marker there ends nothing.
    fn replay_marker(&mut self, _: TransactionMarker) {}

    fn next_deadline(&self) -> Option<Timestamp> {
        self.timers.first().map(|(due, _)| *due)
    }
}

impl TransactionShard {
    /// Counts for metrics. Goes through all ids.
    pub fn counts(&self) -> TransactionCounts {
        let transactions = self.entries.values().map(|entry| &*entry.transaction);
        transactions.fold(TransactionCounts::default(), TransactionCounts::add)
    }

    /// Tombstones for the ids that may expire early when memory is short, the oldest first (TXN-10).
    pub fn oldest_idle(&self, now: Now) -> impl Iterator<Item = Record> {
        let newest = now.trusted.get().saturating_sub(SHORT_TRANSACTIONAL_ID_EXPIRATION_MS);
        let by_deadline = self.timers.iter().filter_map(|(_, id)| self.entries.get_key_value(id));
        by_deadline
            .filter(|(_, entry)| !entry.transaction.state.is_open())
            .take_while(move |(_, entry)| entry.transaction.updated.get() <= newest)
            .map(|(id, _)| Record { id: id.clone(), transaction: None })
    }

    /// After the log was loaded: sets the deadlines, and sends the markers of all decided
    /// transactions again, since confirmations are not in the log.
    fn resume(&mut self, now: Now, settings: Settings) -> Effects {
        let mut effects = Effects::default();
        for (id, mut entry) in std::mem::take(&mut self.entries) {
            entry.deadline = expire::deadline(&entry.transaction, now, settings);
            self.put(id.clone(), entry);
            let resent = self.decide(&id, |decision| decision.send_markers());
            effects.after_commit.extend(resent.after_commit);
        }
        effects
    }

    /// Lets the idle ids expire by a new `transactional.id.expiration.ms`.
    fn reschedule_idle(&mut self, now: Now, settings: Settings) {
        for entry in self.entries.values_mut().filter(|entry| !entry.transaction.state.is_open()) {
            entry.deadline = expire::deadline(&entry.transaction, now, settings);
        }
        let timers = self.entries.iter().filter_map(|(id, entry)| Some((entry.due()?, id.clone())));
        self.timers = timers.collect();
    }

    /// Runs a decision about one id. It changes only the id's soft state.
    fn decide(&mut self, id: &Arc<str>, verb: impl FnOnce(&mut Decision<'_>)) -> Effects {
        let (now, settings) = self.context.expect("every input sets it");
        let (applied, soft) = self.take(id).map(Entry::into_parts).unzip();
        let mut soft = soft.unwrap_or_default();
        let current = applied.clone();
        let effects = Effects::default();
        let mut decision = Decision { id, current, soft: &mut soft, now, settings, effects };
        verb(&mut decision);
        let effects = decision.effects;
        if let Some(transaction) = applied {
            self.put(id.clone(), Entry::new(transaction, soft));
        }
        effects
    }

    /// Removes an entry with its timer.
    fn take(&mut self, id: &str) -> Option<Entry> {
        let (id, entry) = self.entries.remove_entry(id)?;
        if let Some(due) = entry.due() {
            self.timers.remove(&(due, id));
        }
        Some(entry)
    }

    /// Inserts an entry with its timer.
    fn put(&mut self, id: Arc<str>, entry: Entry) {
        self.timers.extend(entry.due().map(|due| (due, id.clone())));
        self.entries.insert(id, entry);
    }
}

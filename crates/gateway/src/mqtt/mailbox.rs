//! The messages that wait for one subscriber. A mailbox that overflows drops its oldest live messages
//! of QoS 0. It never drops one of QoS 1 and goes on: it ends the connection instead.
//!
//! Live messages wait in a queue. The retained messages of a subscription are a *series*, which is looked
//! up as the subscriber takes it. Both leave in the order of their arrival. But later live messages pass
//! a series that waits for the log, and any series while memory is short.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::task::Poll;

use millrace_host::{Budget, Mutex, Reservation};
use tokio::sync::Notify;
use tokio::time::Instant;

use super::filter::has_wildcard;
use super::limits::{
    DELIVERY_OVERHEAD_BYTES, DRAINING_GAP, FIRST_PAGE_PATIENCE, MAILBOX_BYTES, NEXT_PAGE_PATIENCE,
    OUTPUT_BYTES,
};
use super::publication::{Delivery, Publication};
use super::reason::Reason;
use super::retained::Cursor;

/// See the module.
pub struct Mailbox {
    /// Signalled when a message may have become ready, and at the end. Only the connection waits here.
    pub changed: Arc<Notify>,
    state: Mutex<State>,
}

struct State {
    queue: VecDeque<Queued>,
    /// By their turns. A subscription has at most one for each topic, so its memory covers them.
    series: BTreeMap<u64, Series>,
    /// The turn of each series, by its filter and topic.
    turns: BTreeMap<(Arc<str>, Arc<str>), u64>,
    last_turn: u64,
    /// Until then, live messages do not pass a series that waits for the log.
    held_until: Option<Instant>,
    /// The weight of the queue.
    bytes: usize,
    /// Covers the entries. Their publications have reservations of their own.
    memory: Reservation,
    /// When the large live message came that the connection is sending from the shared copy.
    sending_since: Option<Instant>,
    /// When the first message came that was dropped since the subscriber last caught up.
    dropping_since: Option<Instant>,
    /// When the connection last took a message, or the queue ceased to be empty.
    moved_at: Option<Instant>,
    end: Option<Reason>,
}

/// The retained messages of one subscription in one topic.
pub struct Series {
    pub topic: Arc<str>,
    pub filter: Arc<str>,
    pub came_at: Instant,
    pub cursor: Cursor,
    pub prepare: Prepare,
}

/// Returns `None` for a message that the subscription leaves out.
type Prepare = Box<dyn Fn(&Arc<Publication>) -> Option<Delivery> + Send>;

struct Queued {
    delivery: Delivery,
    /// The last series that came before it.
    turn: u64,
    came_at: Instant,
    shared_bytes: usize,
}

/// What goes next.
enum Head {
    Live,
    Retained(Delivery),
}

/// The first message of a mailbox.
#[derive(PartialEq, Eq)]
pub struct Next {
    pub topic: Arc<str>,
    pub came_at: Instant,
    pub is_acknowledged: bool,
}

impl Mailbox {
    /// An empty mailbox, which may fill a part of `budget`.
    pub fn new(budget: &Arc<Budget>) -> Mailbox {
        let state = State {
            queue: VecDeque::new(),
            series: BTreeMap::new(),
            turns: BTreeMap::new(),
            last_turn: 0,
            held_until: None,
            bytes: 0,
            memory: Reservation::empty(budget),
            sending_since: None,
            dropping_since: None,
            moved_at: None,
            end: None,
        };
        Mailbox { changed: Arc::default(), state: Mutex::new(state) }
    }

    /// Adds a message that keeps `shared_bytes` alive. Returns how many older ones were dropped for it.
    pub fn push(&self, delivery: Delivery, shared_bytes: usize, now: Instant) -> usize {
        let mut state = self.state.lock();
        if state.end.is_some() {
            return 0;
        }
        let limit = state.limit();
        let mut dropped = 0;
        if state.bytes > limit {
            // Each pass over the queue frees an eighth, so that passes are rare.
            dropped = state.drop_down_to(limit / 8 * 7);
            if state.bytes > limit / 8 * 7 {
                drop(state);
                self.end(Reason::TooSlow);
                return 0;
            }
        }
        if state.queue.is_empty() {
            state.moved_at = Some(now);
        }
        if state.queue.is_empty() || !state.series.is_empty() {
            self.changed.notify_one();
        }
        let queued = Queued { delivery, turn: state.last_turn, came_at: now, shared_bytes };
        // The entries of one message may overrun the budget, since the feeds then wait and make room.
        let reserved = state.memory.amount() + queued.own_bytes();
        state.memory.grow_to(reserved);
        state.bytes += queued.own_bytes() + shared_bytes;
        state.queue.push_back(queued);
        dropped
    }

    /// Drops the queued live messages of QoS 0, and returns their number. If most of the memory is held by
    /// messages of QoS 1, it ends the connection instead.
    pub fn drop_queue(&self) -> usize {
        let mut state = self.state.lock();
        let before = state.bytes;
        let dropped = state.drop_down_to(0);
        if state.bytes > before / 2 {
            drop(state);
            self.end(Reason::TooSlow);
            return 0;
        }
        dropped
    }

    /// Adds a series, in place of an unfinished one of the same filter and topic.
    pub fn push_series(&self, series: Series) {
        let state = &mut *self.state.lock();
        if state.end.is_some() {
            return;
        }
        state.remove_series(&series.filter, &series.topic);
        if has_wildcard(&series.filter) {
            state.held_until = state.held_until.max(Some(series.came_at + FIRST_PAGE_PATIENCE));
        }
        state.last_turn += 1;
        state.turns.insert((series.filter.clone(), series.topic.clone()), state.last_turn);
        state.series.insert(state.last_turn, series);
        self.changed.notify_one();
    }

    /// Drops the series of a subscription that has ended.
    pub fn remove_series(&self, filter: &Arc<str>, topic: &Arc<str>) {
        self.state.lock().remove_series(filter, topic);
    }

    /// Whether the mailbox is nearly full although its subscriber is taking messages. A subscriber that
    /// has lost messages is slower than the stream, and a pause would not help it.
    pub fn needs_pause(&self, now: Instant) -> bool {
        let state = self.state.lock();
        state.bytes > state.limit() / 4 * 3
            && state.dropping_since.is_none()
            && state.moved_at.is_some_and(|time| now < time + DRAINING_GAP)
    }

    /// When the oldest queued live message of `topic` came.
    pub fn oldest_of(&self, topic: &str) -> Option<Instant> {
        let state = self.state.lock();
        let mut queue = state.queue.iter();
        queue.find(|queued| *queued.delivery.publication.topic == *topic).map(|found| found.came_at)
    }

    /// The message that may be sent now.
    pub fn peek(&self, now: Instant) -> Option<Next> {
        self.state.lock().head(now).map(|(_, next)| next)
    }

    /// When the live messages that a series holds back will pass it.
    pub fn held_until(&self, now: Instant) -> Option<Instant> {
        let state = self.state.lock();
        state.held_until.filter(|until| now < *until && !state.queue.is_empty())
    }

    /// Takes the first message, if `next` still describes it. A large live message counts as
    /// being sent until [`Mailbox::note_sent`].
    pub fn pop(&self, next: &Next, now: Instant) -> Option<Delivery> {
        let state = &mut *self.state.lock();
        let (head, _) = state.head(now).filter(|(_, first)| first == next)?;
        state.moved_at = Some(now);
        if let Head::Retained(delivery) = head {
            let series = state.series.values().next()?;
            series.cursor.pass(&delivery.publication.name);
            if has_wildcard(&series.filter) {
                state.held_until = Some(now + NEXT_PAGE_PATIENCE);
            }
            return Some(delivery);
        }
        let first = state.pop_live()?;
        state.sending_since = (first.shared_bytes > OUTPUT_BYTES).then_some(first.came_at);
        if state.queue.is_empty() {
            state.dropping_since = None;
        }
        Some(first.delivery)
    }

    /// Notes that the connection holds no message.
    pub fn note_sent(&self) {
        self.state.lock().sending_since = None;
    }

    /// Since when the subscriber is behind, if live messages are queued.
    pub fn behind_since(&self) -> Option<Instant> {
        let state = self.state.lock();
        state.queue.front().map(|first| state.dropping_since.unwrap_or(first.came_at))
    }

    /// When the large live message came that the connection is sending.
    pub fn sending_since(&self) -> Option<Instant> {
        self.state.lock().sending_since
    }

    /// Drops all messages, and has the connection end. The first reason stays.
    pub fn end(&self, reason: Reason) {
        let mut state = self.state.lock();
        state.end.get_or_insert(reason);
        state.queue = VecDeque::new();
        state.series.clear();
        state.turns.clear();
        state.bytes = 0;
        state.sending_since = None;
        state.memory.shrink_to(0);
        self.changed.notify_one();
    }

    /// Why the connection must end, if it must.
    pub fn ended(&self) -> Option<Reason> {
        self.state.lock().end
    }
}

impl State {
    fn limit(&self) -> usize {
        MAILBOX_BYTES.min(self.memory.budget().limit() / 3)
    }

    /// Drops the oldest messages of QoS 0 until the queue weighs at most `bytes`, or has none left.
    fn drop_down_to(&mut self, bytes: usize) -> usize {
        let length = self.queue.len();
        let mut kept = Vec::new();
        while self.bytes > bytes
            && let Some(first) = self.queue.pop_front()
        {
            if first.delivery.is_acknowledged {
                kept.push(first);
            } else {
                self.release(&first);
                self.dropping_since.get_or_insert(first.came_at);
            }
        }
        kept.into_iter().rev().for_each(|queued| self.queue.push_front(queued));
        length - self.queue.len()
    }

    fn pop_live(&mut self) -> Option<Queued> {
        let first = self.queue.pop_front()?;
        self.release(&first);
        Some(first)
    }

    /// Gives back the memory of a message that has left the queue.
    fn release(&mut self, queued: &Queued) {
        self.memory.shrink_to(self.memory.amount() - queued.own_bytes());
        self.bytes -= queued.own_bytes() + queued.shared_bytes;
        let length = self.queue.len();
        if length < self.queue.capacity() / 3 {
            self.queue.shrink_to(2 * length + 4);
        }
    }

    fn head(&mut self, now: Instant) -> Option<(Head, Next)> {
        while let Some((turn, series)) = self.series.first_key_value() {
            let is_short = || self.bytes > self.limit() / 2 || self.memory.budget().is_short();
            if self.queue.front().is_some_and(|live| live.turn < *turn || is_short()) {
                break;
            }
            match series.cursor.peek() {
                Poll::Ready(Some(publication)) => match (series.prepare)(&publication) {
                    Some(delivery) => {
                        let next = Next::of(&delivery, series.came_at);
                        return Some((Head::Retained(delivery), next));
                    }
                    None => series.cursor.pass(&publication.name),
                },
                Poll::Ready(None) => {
                    self.remove_series(&series.filter.clone(), &series.topic.clone())
                }
                Poll::Pending if self.held_until > Some(now) => return None,
                Poll::Pending => break,
            }
        }
        self.queue.front().map(|live| (Head::Live, Next::of(&live.delivery, live.came_at)))
    }

    fn remove_series(&mut self, filter: &Arc<str>, topic: &Arc<str>) {
        if let Some(turn) = self.turns.remove(&(filter.clone(), topic.clone())) {
            self.series.remove(&turn);
        }
        self.held_until.take_if(|_| self.series.is_empty());
    }
}

impl Next {
    fn of(delivery: &Delivery, came_at: Instant) -> Next {
        let topic = delivery.publication.topic.clone();
        Next { topic, came_at, is_acknowledged: delivery.is_acknowledged }
    }
}

impl Queued {
    fn own_bytes(&self) -> usize {
        DELIVERY_OVERHEAD_BYTES + self.delivery.subscription_ids.capacity() * size_of::<u32>()
    }
}

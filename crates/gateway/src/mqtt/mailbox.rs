//! The messages that wait for one subscriber. A mailbox that overflows is emptied, and its connection ends.

use std::collections::VecDeque;
use std::sync::Arc;

use millrace_host::{Budget, Mutex, Reservation};
use tokio::sync::Notify;
use tokio::time::Instant;

use super::limits::{CURSOR_BYTES, DELIVERY_OVERHEAD_BYTES, DRAINING_GAP, MAILBOX_BYTES};
use super::publication::Delivery;
use super::reason::Reason;

/// See the module.
pub struct Mailbox {
    /// Signalled when the first message comes, and at the end. Only the connection waits here.
    pub changed: Notify,
    state: Mutex<State>,
}

struct State {
    queue: VecDeque<Queued>,
    /// The weight of the queue.
    bytes: usize,
    /// Covers the entries. Their publications have reservations of their own.
    memory: Reservation,
    /// When the message came that the connection is sending.
    sending_since: Option<Instant>,
    /// When the connection last took a message, or the queue ceased to be empty.
    moved_at: Option<Instant>,
    end: Option<Reason>,
}

/// Retained messages that are looked up when their turn comes.
type Series = Box<dyn Iterator<Item = Delivery> + Send>;

struct Queued {
    delivery: Delivery,
    rest: Option<Series>,
    came_at: Instant,
    shared_bytes: usize,
}

/// The first message of a mailbox.
pub struct Next {
    pub topic: Arc<str>,
    pub came_at: Instant,
    pub is_acknowledged: bool,
}

impl Mailbox {
    /// An empty mailbox, which may fill a part of `budget`.
    pub fn new(budget: &Arc<Budget>) -> Mailbox {
        let memory = Reservation::empty(budget);
        let state = State {
            queue: VecDeque::new(),
            bytes: 0,
            memory,
            sending_since: None,
            moved_at: None,
            end: None,
        };
        Mailbox { changed: Notify::new(), state: Mutex::new(state) }
    }

    /// Adds a message that keeps `shared_bytes` alive.
    pub fn push(&self, delivery: Delivery, shared_bytes: usize, now: Instant) {
        self.add(Queued { delivery, rest: None, came_at: now, shared_bytes });
    }

    /// Adds messages that take one entry together.
    pub fn push_series(&self, mut series: Series, now: Instant) {
        if let Some(delivery) = series.next() {
            self.add(Queued { delivery, rest: Some(series), came_at: now, shared_bytes: 0 });
        }
    }

    fn add(&self, queued: Queued) {
        let mut state = self.state.lock();
        if state.bytes > state.limit() || state.end.is_some() {
            drop(state);
            return self.end(Reason::TooSlow);
        }
        if state.queue.is_empty() {
            state.moved_at = Some(queued.came_at);
            self.changed.notify_one();
        }
        state.charge(&queued);
        state.queue.push_back(queued);
    }

    /// Whether the mailbox is nearly full although its subscriber is taking messages.
    pub fn needs_pause(&self, now: Instant) -> bool {
        let state = self.state.lock();
        state.bytes > state.limit() / 4 * 3
            && state.moved_at.is_some_and(|time| now < time + DRAINING_GAP)
    }

    /// Whether a series of `topic` is unfinished.
    pub fn has_series(&self, topic: &str) -> bool {
        self.state.lock().queue.iter().any(|queued| queued.rest.is_some() && queued.is_of(topic))
    }

    /// When the oldest queued message of `topic` came.
    pub fn oldest_of(&self, topic: &str) -> Option<Instant> {
        self.state
            .lock()
            .queue
            .iter()
            .find(|queued| queued.is_of(topic))
            .map(|queued| queued.came_at)
    }

    /// What [`Mailbox::pop`] would return.
    pub fn peek(&self) -> Option<Next> {
        self.state.lock().queue.front().map(|first| Next {
            topic: first.delivery.publication.topic.clone(),
            came_at: first.came_at,
            is_acknowledged: first.delivery.is_acknowledged,
        })
    }

    /// Takes the first message. It counts as waiting until [`Mailbox::note_sent`].
    pub fn pop(&self, now: Instant) -> Option<Delivery> {
        let mut state = self.state.lock();
        let first = state.queue.pop_front()?;
        let reserved = state.memory.amount() - first.own_bytes();
        state.memory.shrink_to(reserved);
        state.bytes -= first.own_bytes() + first.shared_bytes;
        let Queued { delivery, mut rest, came_at, shared_bytes } = first;
        if let Some(delivery) = rest.as_mut().and_then(Iterator::next) {
            let next = Queued { delivery, rest, came_at, shared_bytes };
            state.charge(&next);
            state.queue.push_front(next);
        }
        state.moved_at = Some(now);
        state.sending_since = Some(came_at);
        let length = state.queue.len();
        if length < state.queue.capacity() / 3 {
            state.queue.shrink_to(2 * length + 4);
        }
        Some(delivery)
    }

    /// Notes that the connection holds no message.
    pub fn note_sent(&self) {
        self.state.lock().sending_since = None;
    }

    /// When the oldest message came that is not sent.
    pub fn oldest(&self) -> Option<Instant> {
        let state = self.state.lock();
        state.sending_since.or_else(|| Some(state.queue.front()?.came_at))
    }

    /// Drops all messages, and has the connection end. The first reason stays.
    pub fn end(&self, reason: Reason) {
        let mut state = self.state.lock();
        state.end.get_or_insert(reason);
        state.queue = VecDeque::new();
        state.bytes = 0;
        state.sending_since = None;
        state.memory.shrink_to(0);
        self.changed.notify_one();
    }

    /// Why the connection must end, if it must.
    pub fn ended(&self) -> Option<Reason> {
        self.state.lock().end
    }

    /// Returns when the connection must end.
    pub async fn until_ended(&self) {
        while self.ended().is_none() {
            self.changed.notified().await;
        }
    }
}

impl State {
    fn limit(&self) -> usize {
        MAILBOX_BYTES.min(self.memory.budget().limit() / 3)
    }

    /// The entries of one message may overrun the budget, since the feeds then wait and make room.
    fn charge(&mut self, queued: &Queued) {
        self.memory.grow_to(self.memory.amount() + queued.own_bytes());
        self.bytes += queued.own_bytes() + queued.shared_bytes;
    }
}

impl Queued {
    fn own_bytes(&self) -> usize {
        let cursor_bytes = if self.rest.is_some() { CURSOR_BYTES } else { 0 };
        DELIVERY_OVERHEAD_BYTES
            + cursor_bytes
            + self.delivery.subscription_ids.capacity() * size_of::<u32>()
    }

    fn is_of(&self, topic: &str) -> bool {
        *self.delivery.publication.topic == *topic
    }
}

//! The messages that wait for one subscriber. A feed never waits for a mailbox: one that overflows is
//! emptied, and its connection ends.

use std::collections::VecDeque;
use std::sync::Arc;

use millrace_host::{Budget, Mutex, Reservation};
use tokio::sync::Notify;
use tokio::time::Instant;

use super::limits::{DELIVERY_OVERHEAD_BYTES, MAILBOX_BYTES};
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
    end: Option<Reason>,
}

struct Queued {
    delivery: Delivery,
    came_at: Instant,
    bytes: usize,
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
        let state =
            State { queue: VecDeque::new(), bytes: 0, memory, sending_since: None, end: None };
        Mailbox { changed: Notify::new(), state: Mutex::new(state) }
    }

    /// Adds a message that keeps `shared_bytes` alive.
    pub fn push(&self, delivery: Delivery, shared_bytes: usize, now: Instant) {
        let mut state = self.state.lock();
        let budget = state.memory.budget();
        // Entries may overrun the budget, since the feeds then wait and make room.
        let is_full = state.bytes > MAILBOX_BYTES.min(budget.limit() / 3)
            || (budget.used() / 2 > budget.limit() && !state.queue.is_empty());
        if is_full || state.end.is_some() {
            drop(state);
            return self.end(Reason::TooSlow);
        }
        if state.queue.is_empty() {
            self.changed.notify_one();
        }
        let own_bytes = own_bytes(&delivery);
        let reserved = state.memory.amount() + own_bytes;
        state.memory.grow_to(reserved);
        state.bytes += own_bytes + shared_bytes;
        state.queue.push_back(Queued { delivery, came_at: now, bytes: own_bytes + shared_bytes });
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
    pub fn pop(&self) -> Option<Delivery> {
        let mut state = self.state.lock();
        let Queued { delivery, came_at, bytes } = state.queue.pop_front()?;
        let reserved = state.memory.amount() - own_bytes(&delivery);
        state.memory.shrink_to(reserved);
        state.bytes -= bytes;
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

fn own_bytes(delivery: &Delivery) -> usize {
    DELIVERY_OVERHEAD_BYTES + delivery.subscription_ids.capacity() * size_of::<u32>()
}

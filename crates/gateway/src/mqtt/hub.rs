//! All subscribers of one gateway, and their memory.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use millrace_host::{Budget, Clock, Mutex, Reservation};
use tokio::time::{Instant, sleep};

use super::audience::Member;
use super::limits::{MEMORY_PAUSE, SHORT_MAILBOX_AGE};
use super::mailbox::Mailbox;
use super::reason::Reason;
use crate::counters::Counters;
use crate::logins::{Caller, Logins};

/// See the module.
pub struct Hub {
    pub filter_memory: Arc<Budget>,
    /// The caches of retained messages.
    pub retained_memory: Arc<Budget>,
    /// The retained messages beyond the caches that are on their way to subscribers.
    pub page_memory: Arc<Budget>,
    mailbox_memory: Arc<Budget>,
    members: Mutex<BTreeMap<u64, Arc<Member>>>,
    next_number: AtomicU64,
    counters: Arc<Counters>,
    clock: Clock,
}

impl Hub {
    /// Filters and retained messages stay for long. Together they get less than half of the readers'
    /// memory, from which on it counts as short.
    pub fn new(logins: &Logins) -> Hub {
        let readers = &logins.room.readers;
        Hub {
            filter_memory: readers.part(readers.limit() / 8),
            retained_memory: readers.part(readers.limit() / 4),
            page_memory: readers.part(readers.limit() / 8),
            mailbox_memory: logins.reader_memory.answers.clone(),
            members: Mutex::default(),
            next_number: AtomicU64::new(0),
            counters: logins.counters.clone(),
            clock: logins.host.clock.clone(),
        }
    }

    /// Adds a member without subscriptions.
    pub fn enter(&self, caller: Arc<Caller>, client_id: Arc<str>) -> Arc<Member> {
        let number = self.next_number.fetch_add(1, Ordering::Relaxed);
        let mailbox = Mailbox::new(&self.mailbox_memory);
        let counters = self.counters.clone();
        let member = Arc::new(Member { number, caller, client_id, mailbox, counters });
        self.members.lock().insert(number, member.clone());
        member
    }

    /// Forgets a member whose connection has ended.
    pub fn remove(&self, member: &Member) {
        member.mailbox.end(Reason::Silent);
        self.members.lock().remove(&member.number);
    }

    /// Memory for a message. While there is none, the subscribers that are furthest behind lose their
    /// messages of QoS 0, or are disconnected.
    pub async fn reserve(&self, bytes: usize) -> Reservation {
        loop {
            if let Some(memory) = self.mailbox_memory.admit(bytes) {
                return memory;
            }
            make_room(&self.members.lock(), self.clock.now());
            sleep(MEMORY_PAUSE).await;
        }
    }

    /// Makes each subscriber look at the routes again.
    pub fn wake_all(&self) {
        self.members.lock().values().for_each(|member| member.mailbox.changed.notify_one());
    }

    /// Ends the members whose mailboxes have messages that must not be sent any more.
    pub fn end_outdated(&self, is_outdated: impl Fn(&Mailbox) -> bool) {
        for member in self.members.lock().values().filter(|member| is_outdated(&member.mailbox)) {
            member.mailbox.end(Reason::Outdated);
        }
    }
}

/// Drops the queues of the slowest members. Without any queue, the memory is held by large messages that
/// are half sent, and only the end of their connections frees it.
fn make_room(members: &BTreeMap<u64, Arc<Member>>, now: Instant) {
    if let Some(slowest) = slowest_by(Mailbox::behind_since, members, now) {
        slowest.iter().for_each(|member| member.note_dropped(member.mailbox.drop_queue()));
    } else if let Some(slowest) = slowest_by(Mailbox::sending_since, members, now) {
        slowest.iter().for_each(|member| member.mailbox.end(Reason::TooSlow));
    }
}

/// The members that have waited longest, and long enough. `None` if no member has a time `since`.
fn slowest_by(
    since: fn(&Mailbox) -> Option<Instant>,
    members: &BTreeMap<u64, Arc<Member>>,
    now: Instant,
) -> Option<Vec<&Arc<Member>>> {
    let ages = members.values().filter_map(|member| Some((now - since(&member.mailbox)?, member)));
    let longest = ages.clone().map(|(age, _)| age).max()?;
    let slowest = ages.filter(|(age, _)| *age >= SHORT_MAILBOX_AGE.max(longest / 2));
    Some(slowest.map(|(_, member)| member).collect())
}

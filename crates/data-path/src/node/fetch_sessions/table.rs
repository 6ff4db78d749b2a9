//! The sessions of a broker by id, and which of them gives way to a new one.
//!
//! The id chooses one of several parts, each with its own lock. The slots and the choice of an
//! eviction belong to all parts together, so clients see one cache.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use millrace_host::{Mutex, Random, RwLock};
use tokio::time::Instant;

use super::{FetchSession, SAFE_FROM_EVICTION};

/// The number of parts: enough that the threads of a large machine seldom meet.
const PARTS: usize = 16;

pub(super) type SharedSession = Arc<Mutex<FetchSession>>;

/// Some of the sessions. Each part has its own cache line, since readers write to the lock.
#[derive(Default)]
#[repr(align(128))]
struct Part(RwLock<BTreeMap<i32, SharedSession>>);

/// All sessions of a broker.
pub(super) struct SessionTable {
    slots: usize,
    parts: Vec<Part>,
    /// The sessions in all parts. It changes under the lock of a part.
    len: AtomicUsize,
    /// Draws the ids. It is held while a session is added, so that two cannot take the same slot.
    admission: Mutex<Random>,
}

/// The slot that a new session gets.
enum Room {
    Free,
    InPlaceOf(i32),
}

impl SessionTable {
    pub(super) fn new(slots: usize, random: Random) -> SessionTable {
        let parts = (0..PARTS).map(|_| Part::default()).collect();
        SessionTable { slots, parts, len: AtomicUsize::new(0), admission: Mutex::new(random) }
    }

    pub(super) fn get(&self, id: i32) -> Option<SharedSession> {
        self.part(id).read().get(&id).cloned()
    }

    /// Returns the session, so that its watches end outside of the table's locks.
    pub(super) fn remove(&self, id: i32) -> Option<SharedSession> {
        let mut part = self.part(id).write();
        let removed = part.remove(&id)?;
        self.len.fetch_sub(1, Ordering::Relaxed);
        Some(removed)
    }

    /// Removes all sessions that were idle for `SAFE_FROM_EVICTION`.
    pub(super) fn remove_stale(&self, now: Instant) {
        for Part(sessions) in &self.parts {
            let mut stale = Vec::new();
            for (id, session) in sessions.read().iter() {
                stale.extend((now - session.lock().last_used > SAFE_FROM_EVICTION).then_some(*id));
            }
            stale.into_iter().for_each(|id| drop(self.remove(id)));
        }
    }

    /// Whether a session with so many partitions would get a slot now.
    pub(super) fn has_room(&self, partitions: usize, now: Instant) -> bool {
        self.find_room(partitions, now).is_some()
    }

    /// Adds a session and returns its id; `None` if there is no room.
    pub(super) fn add(&self, session: FetchSession, now: Instant) -> Option<i32> {
        let random = self.admission.lock();
        let evicted = match self.find_room(session.partitions.len(), now)? {
            Room::Free => None,
            Room::InPlaceOf(id) => self.remove(id),
        };
        let id = loop {
            let drawn = random.range(1..u64::from(i32::MAX.unsigned_abs()));
            let id = i32::try_from(drawn).unwrap_or(1);
            if let Entry::Vacant(slot) = self.part(id).write().entry(id) {
                slot.insert(Arc::new(Mutex::new(session)));
                self.len.fetch_add(1, Ordering::Relaxed);
                break id;
            }
        };
        drop(random);
        drop(evicted);
        Some(id)
    }

    fn part(&self, id: i32) -> &RwLock<BTreeMap<i32, SharedSession>> {
        &self.parts[id.unsigned_abs() as usize % PARTS].0
    }

    /// Finds room for a session with `partitions` partitions. Evicts the least recently used session if
    /// it was idle for `SAFE_FROM_EVICTION`. Otherwise evicts the smallest session older than that, if
    /// it is smaller than the new one.
    fn find_room(&self, partitions: usize, now: Instant) -> Option<Room> {
        if self.len.load(Ordering::Relaxed) < self.slots {
            return Some(Room::Free);
        }
        let mut stale = Vec::new();
        let mut smaller = Vec::new();
        for Part(sessions) in &self.parts {
            for (id, session) in sessions.read().iter() {
                let session = session.lock();
                let size = session.partitions.len();
                if now - session.last_used > SAFE_FROM_EVICTION {
                    stale.push((session.last_used, *id));
                } else if now - session.created > SAFE_FROM_EVICTION && size < partitions {
                    smaller.push((size, *id));
                }
            }
        }
        let stalest = stale.into_iter().min().map(|(_, id)| id);
        stalest.or_else(|| smaller.into_iter().min().map(|(_, id)| id)).map(Room::InPlaceOf)
    }
}

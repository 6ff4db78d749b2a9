//! Which processes of a mirror live, and which of them copies a partition (MIRROR-10).

use std::collections::BTreeMap;
use std::time::Duration;

use millrace_model::TopicId;
use millrace_protocol::hash::key_fingerprint;
use tokio::time::Instant;

/// The signs of life that one process has seen. It times them by its own clock.
#[derive(Default)]
pub struct Members(BTreeMap<String, Sign>);

struct Sign {
    expires_ms: i64,
    /// When the note was seen to change. `None` if it had expired at the first look.
    seen: Option<Instant>,
}

impl Members {
    /// Takes the expiry time in each process's note.
    pub fn observe(&mut self, notes: BTreeMap<String, i64>, now: Instant, wall_ms: i64) {
        let signs = notes.into_iter().map(|(id, expires_ms)| {
            let seen = match self.0.get(&id) {
                Some(known) if known.expires_ms == expires_ms => known.seen,
                None if expires_ms < wall_ms => None,
                _ => Some(now),
            };
            (id, Sign { expires_ms, seen })
        });
        self.0 = signs.collect();
    }

    /// The processes that live, in the order of their ids.
    pub fn living(&self, now: Instant, session: Duration) -> Vec<String> {
        let living =
            self.0.iter().filter(|(_, sign)| sign.seen.is_some_and(|seen| now < seen + session));
        living.map(|(id, _)| id.clone()).collect()
    }
}

/// A number for each partition. Those of one topic follow each other, so they spread evenly.
pub fn turn(topic: TopicId, index: i32) -> u64 {
    (key_fingerprint(topic.0, &[]) >> 1) + u64::from(index.unsigned_abs())
}

/// The process that copies a partition.
pub fn owner(living: &[String], topic: TopicId, index: i32) -> Option<&String> {
    living.get(turn(topic, index).checked_rem(living.len() as u64)? as usize)
}

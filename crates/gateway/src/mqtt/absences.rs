//! Since when the topics of routes are missing. A broker may not know a new topic for a moment. Pure.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use millrace_host::Mutex;
use tokio::time::Instant;

use super::limits::{ABSENCE_LIFETIME, ABSENCE_PATIENCE};

/// The times of the first and the last answer that a topic does not exist. The routes bound them.
#[derive(Default)]
pub struct Absences(Mutex<BTreeMap<Arc<str>, Range<Instant>>>);

impl Absences {
    /// Notes that a broker does not know the topic. Returns whether that has lasted.
    pub fn note(&self, topic: &Arc<str>, now: Instant) -> bool {
        let mut topics = self.0.lock();
        let known = topics.get(topic).filter(|span| now < span.end + ABSENCE_LIFETIME);
        let since = known.map_or(now, |span| span.start);
        topics.insert(topic.clone(), since..now);
        since + ABSENCE_PATIENCE <= now
    }

    /// Notes that the topic may exist.
    pub fn forget(&self, topic: &str) {
        self.0.lock().remove(topic);
    }
}

//! The topics that a client may describe. A regular expression matches only these.

use std::fmt;
use std::sync::Arc;

type Check = dyn Fn(&str) -> Option<bool> + Send + Sync;

/// Tells whether the client of a request may describe a topic. By default it may describe all.
#[derive(Clone, Default)]
pub struct VisibleTopics(Option<Arc<Check>>);

impl VisibleTopics {
    /// `check` gets a topic's name and must not block. It returns `None` if it has no verdict yet.
    pub fn new(check: impl Fn(&str) -> Option<bool> + Send + Sync + 'static) -> VisibleTopics {
        VisibleTopics(Some(Arc::new(check)))
    }

    /// Whether the client may describe this topic; `None` if that is not known yet.
    pub fn contains(&self, topic: &str) -> Option<bool> {
        self.0.as_ref().map_or(Some(true), |check| check(topic))
    }
}

impl fmt::Debug for VisibleTopics {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.0.is_some() { "authorized topics" } else { "all topics" })
    }
}

impl PartialEq for VisibleTopics {
    fn eq(&self, other: &VisibleTopics) -> bool {
        match (&self.0, &other.0) {
            (Some(own), Some(other)) => Arc::ptr_eq(own, other),
            (own, other) => own.is_none() && other.is_none(),
        }
    }
}

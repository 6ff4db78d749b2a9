//! A bucket in memory that delays, fails and loses answers. All its choices come from the `Random` and
//! the clock of the host that asks.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use millrace_host::{Host, Mutex};
use tokio::time::Instant;

use crate::limits::DEFAULT_PATIENCE;
use crate::{Listed, Listing, ObjectError, Objects, TakePage, key};

/// The keys in one page of a scan, as in S3.
const PAGE_KEYS: usize = 1000;

/// One bucket, which outlives the nodes that use it. Clones share it.
#[derive(Clone, Default)]
pub struct SimBucket(Arc<Mutex<State>>);

/// How a bucket treats the requests that are sent from now on. The default is a perfect store.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Faults {
    /// A request takes at least this long.
    pub min_delay: Duration,
    /// A request takes at most this long. It is carried out after half of its time.
    pub max_delay: Duration,
    /// So many requests of a hundred fail, and change nothing.
    pub fail_percent: u64,
    /// So many of a hundred other requests are carried out, and fail all the same.
    pub lose_answer_percent: u64,
    /// Every request fails after [`DEFAULT_PATIENCE`], and changes nothing.
    pub is_dead: bool,
    /// Every request is refused with this error, such as [`ObjectError::Denied`].
    pub refusal: Option<ObjectError>,
    /// Every deletion is refused, as by a retention policy.
    pub refuses_deletions: bool,
}

/// The requests that were sent to a bucket, whatever became of them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    /// Calls of `put` and `create`.
    pub writes: u64,
    /// Calls of `get` and `get_range`.
    pub reads: u64,
    /// Calls of `list`, and pages of `scan`.
    pub lists: u64,
    /// Calls of `delete`.
    pub deletes: u64,
}

#[derive(Default)]
struct State {
    objects: BTreeMap<String, Stored>,
    /// Changes on their way, by time of arrival and number. If their sender is gone, the next
    /// request that arrives later applies them.
    in_flight: BTreeMap<(Instant, u64), (String, Change)>,
    changes_sent: u64,
    faults: Faults,
    counts: Counts,
}

struct Stored {
    content: Bytes,
    version: u64,
}

enum Change {
    Put(Bytes),
    Create(Bytes),
    Delete,
}

impl SimBucket {
    /// The store through which the node on `host` uses this bucket.
    pub fn store(&self, host: &Host) -> Arc<dyn Objects> {
        Arc::new(SimStore { bucket: self.clone(), host: host.clone() })
    }

    /// Replaces the faults.
    pub fn set_faults(&self, faults: Faults) {
        self.0.lock().faults = faults;
    }

    /// The current faults.
    pub fn faults(&self) -> Faults {
        self.0.lock().faults.clone()
    }

    /// The requests so far.
    pub fn counts(&self) -> Counts {
        self.0.lock().counts
    }

    /// All objects, past all faults.
    pub fn content(&self) -> BTreeMap<String, Bytes> {
        self.with(|state| {
            state
                .objects
                .iter()
                .map(|(key, stored)| (key.clone(), stored.content.clone()))
                .collect()
        })
    }

    /// One object, past all faults.
    pub fn object(&self, key: &str) -> Option<Bytes> {
        self.with(|state| state.objects.get(key).map(|stored| stored.content.clone()))
    }

    /// Writes an object, or deletes it with `None`, past all faults.
    pub fn set_object(&self, key: &str, content: Option<Bytes>) {
        self.with(|state| {
            state.changes_sent += 1;
            let change = content.map_or(Change::Delete, Change::Put);
            state.apply(key.to_owned(), change, state.changes_sent);
        });
    }

    fn with<T>(&self, look: impl FnOnce(&mut State) -> T) -> T {
        look(&mut self.0.lock())
    }

    /// Looks at the bucket after all changes that have arrived by `now`.
    fn at<T>(&self, now: Instant, look: impl FnOnce(&mut State) -> T) -> T {
        let mut state = self.0.lock();
        while let Some(next) = state.in_flight.first_entry()
            && next.key().0 <= now
        {
            let ((_, number), (key, change)) = next.remove_entry();
            state.apply(key, change, number);
        }
        look(&mut state)
    }
}

impl State {
    fn apply(&mut self, key: String, change: Change, version: u64) {
        match change {
            Change::Create(_) if self.objects.contains_key(&key) => {}
            Change::Put(content) | Change::Create(content) => {
                self.objects.insert(key, Stored { content, version });
            }
            Change::Delete => drop(self.objects.remove(&key)),
        }
    }

    fn content_of(&self, key: &str) -> Result<&Bytes, ObjectError> {
        self.objects.get(key).map(|stored| &stored.content).ok_or_else(ObjectError::missing)
    }
}

struct SimStore {
    bucket: SimBucket,
    host: Host,
}

impl SimStore {
    /// Sends a request. `answer` looks at the bucket once `change` has arrived.
    async fn request<T>(
        &self,
        key: &str,
        change: Option<Change>,
        answer: impl FnOnce(&mut State) -> Result<T, ObjectError>,
    ) -> Result<T, ObjectError> {
        let unavailable = |why: &str| Err(ObjectError::Unavailable(why.to_owned()));
        let faults = self.bucket.faults();
        if faults.is_dead {
            tokio::time::sleep(DEFAULT_PATIENCE).await;
            return unavailable("the store does not answer");
        }
        let random = &self.host.random;
        let spread = faults.max_delay.saturating_sub(faults.min_delay).as_micros() as u64;
        let one_way = (faults.min_delay + Duration::from_micros(random.range(0..spread + 1))) / 2;
        let fails = random.range(0..100) < faults.fail_percent;
        let loses_answer = random.range(0..100) < faults.lose_answer_percent;
        if fails || faults.refusal.is_some() {
            tokio::time::sleep(one_way * 2).await;
            return faults.refusal.map_or_else(|| unavailable("the store answers 503"), Err);
        }
        let arrival = self.host.clock.now() + one_way;
        if let Some(change) = change {
            self.bucket.with(|state| {
                state.changes_sent += 1;
                state.in_flight.insert((arrival, state.changes_sent), (key.to_owned(), change));
            });
        }
        tokio::time::sleep_until(arrival).await;
        let answer = self.bucket.at(self.host.clock.now(), answer);
        tokio::time::sleep(one_way).await;
        if loses_answer { unavailable("the answer was lost") } else { answer }
    }

    async fn write(&self, key: &str, content: Bytes, replaces: bool) -> Result<bool, ObjectError> {
        key::check(key).and_then(|()| key::check_size(content.len() as u64))?;
        self.bucket.0.lock().counts.writes += 1;
        let change = if replaces { Change::Put } else { Change::Create }(content.clone());
        let is_ours = |state: &mut State| Ok(replaces || state.content_of(key) == Ok(&content));
        self.request(key, Some(change), is_ours).await
    }

    async fn read(&self, key: &str, range: Range<u64>) -> Result<Bytes, ObjectError> {
        key::check(key)?;
        self.bucket.0.lock().counts.reads += 1;
        let slice = |state: &mut State| {
            let content = state.content_of(key)?;
            let within = |position: u64| position.min(content.len() as u64) as usize;
            Ok(content.slice(within(range.start)..within(range.end)))
        };
        self.request(key, None, slice).await
    }
}

#[async_trait]
impl Objects for SimStore {
    async fn put(&self, key: &str, content: Bytes) -> Result<(), ObjectError> {
        let written = self.write(key, content, true).await;
        written.map(drop).map_err(|error| error.during("write", &self.name(key)))
    }

    async fn create(&self, key: &str, content: Bytes) -> Result<bool, ObjectError> {
        let written = self.write(key, content, false).await;
        written.map_err(|error| error.during("write", &self.name(key)))
    }

    async fn get(&self, key: &str) -> Result<Bytes, ObjectError> {
        self.read(key, 0..u64::MAX).await.map_err(|error| error.during("read", &self.name(key)))
    }

    async fn get_range(&self, key: &str, range: Range<u64>) -> Result<Bytes, ObjectError> {
        let failed = |error: ObjectError| error.during("read", &self.name(key));
        key::check_range(&range).map_err(failed)?;
        self.read(key, range).await.map_err(failed)
    }

    async fn list(&self, prefix: &str) -> Result<Listing, ObjectError> {
        let failed = |error: ObjectError| error.during("list", &self.name(prefix));
        key::check_prefix(prefix).map_err(failed)?;
        self.bucket.0.lock().counts.lists += 1;
        let below = |state: &mut State| {
            let from = state.objects.range(prefix.to_owned()..);
            let below = from.take_while(|(key, _)| key.starts_with(prefix)).map(|(key, stored)| {
                let stamp = Some(stored.version.to_string());
                (key.clone(), Listed { bytes: stored.content.len() as u64, stamp })
            });
            Ok(below.collect())
        };
        self.request(prefix, None, below).await.map_err(failed)
    }

    async fn scan(&self, start: &str, take: &mut TakePage<'_>) -> Result<bool, ObjectError> {
        let failed = |error: ObjectError| error.during("list", &self.name(start));
        key::check_start(start).map_err(failed)?;
        let mut from = start.to_owned();
        loop {
            self.bucket.0.lock().counts.lists += 1;
            let page = |state: &mut State| {
                let keys = state.objects.range(from..).map(|(key, _)| key);
                let mut keys = keys.take_while(|key| key.starts_with(start)).cloned();
                Ok((Vec::from_iter(keys.by_ref().take(PAGE_KEYS)), keys.next()))
            };
            let (keys, next) = self.request(start, None, page).await.map_err(failed)?;
            let wants_more = take(keys);
            match next {
                Some(next) if wants_more => from = next,
                _ => return Ok(next.is_none()),
            }
        }
    }

    async fn delete(&self, key: &str) -> Result<(), ObjectError> {
        let failed = |error: ObjectError| error.during("delete", &self.name(key));
        key::check(key).map_err(failed)?;
        self.bucket.0.lock().counts.deletes += 1;
        if self.bucket.faults().refuses_deletions {
            return Err(failed(ObjectError::Denied("the store answers 403".to_owned())));
        }
        self.request(key, Some(Change::Delete), |_| Ok(())).await.map_err(failed)
    }

    fn name(&self, key: &str) -> String {
        format!("sim://bucket/{key}")
    }
}

//! The requests to a store: counted, limited in rate, and noted in the store's health.

mod claims;

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use millrace_host::{Clock, Mutex, TokenBucket};
use millrace_model::{BrokerId, Incarnation, Planted};
use millrace_objects::{Listing, ObjectError, Objects};

use crate::core::confirmation::Confirmation;
use crate::error::TierError;
use crate::health::{Health, Sort};
use crate::names::{claim_name, confirmation_key, parse_claim};

/// A rate may be exceeded by the bytes of this time.
const BURST: Duration = Duration::from_secs(1);

/// More of an `identity` or of a claim is not read.
const MAX_IDENTITY_BYTES: u64 = 1024;

/// More of a confirmation is not read. It has 23 bytes for each broker.
const MAX_CONFIRMATION_BYTES: u64 = 256 * 1024;

/// What is listed to try a store. No broker writes there.
const PROBED_PREFIX: &str = "probe/";

/// A broker's store.
pub struct Store {
    /// What is wrong with it.
    pub health: Health,
    /// What was asked of it.
    pub counters: Counters,
    objects: Arc<dyn Objects>,
    pub(crate) copy_rate: Rate,
    pub(crate) fetch_rate: Rate,
    /// Whether this may be another store than the other brokers use.
    is_unconfirmed: AtomicBool,
    search: claims::Search,
}

/// Counts since the start of the broker. Requests for `identity`, claims and confirmations are left out.
#[derive(Default)]
pub struct Counters {
    /// Objects that the broker has tried to write.
    pub copy_requests: AtomicU64,
    /// Those of them that failed.
    pub copy_errors: AtomicU64,
    /// The bytes of the others.
    pub copy_bytes: AtomicU64,
    /// Downloads.
    pub fetch_requests: AtomicU64,
    /// Those of them that failed.
    pub fetch_errors: AtomicU64,
    /// The bytes of the others.
    pub fetch_bytes: AtomicU64,
    /// Objects that the broker has tried to delete.
    pub delete_requests: AtomicU64,
    /// Those of them that failed.
    pub delete_errors: AtomicU64,
    /// Reads of cold records that the cache has served.
    pub cache_hits: AtomicU64,
    /// Downloads that a reader had to wait for.
    pub cache_misses: AtomicU64,
}

pub(crate) fn count(counter: &AtomicU64, amount: usize) {
    counter.fetch_add(amount as u64, Ordering::Relaxed);
}

/// A limit of bytes a second.
pub(crate) struct Rate {
    clock: Clock,
    bucket: Mutex<Option<TokenBucket>>,
}

impl Rate {
    /// Kafka's default, the largest number, is no limit.
    pub(crate) fn set(&self, bytes_per_second: u64) {
        let mut bucket = self.bucket.lock();
        match &mut *bucket {
            limit if bytes_per_second >= i64::MAX.unsigned_abs() => *limit = None,
            Some(bucket) => bucket.set_rate(bytes_per_second),
            none => *none = Some(TokenBucket::new(bytes_per_second, BURST, self.clock.now())),
        }
    }

    /// Waits until earlier transfers are paid for, and spends `bytes`. A new rate counts at once.
    pub(crate) async fn admit(&self, bytes: u64) {
        while let Some(debt) = self.try_spend(bytes) {
            tokio::time::sleep(debt.min(BURST)).await;
        }
    }

    fn try_spend(&self, bytes: u64) -> Option<Duration> {
        let now = self.clock.now();
        let mut bucket = self.bucket.lock();
        let bucket = bucket.as_mut()?;
        let debt = Some(bucket.debt(now)).filter(|debt| !debt.is_zero());
        if debt.is_none() {
            bucket.spend(bytes, now);
        }
        debt
    }
}

fn identity_of(home: &str) -> (String, Bytes) {
    (format!("{home}/identity"), format!("version=1\nhome={home}\n").into())
}

impl Store {
    pub(crate) fn new(objects: Arc<dyn Objects>, clock: &Clock) -> Store {
        let rate = || Rate { clock: clock.clone(), bucket: Mutex::default() };
        let health = Health::new(clock.clone());
        Store {
            health,
            counters: Counters::default(),
            objects,
            copy_rate: rate(),
            fetch_rate: rate(),
            is_unconfirmed: AtomicBool::new(false),
            search: claims::Search::default(),
        }
    }

    /// The store's URL.
    pub fn url(&self) -> String {
        self.objects.name("")
    }

    /// Writes the `identity` of a `HOME` that this broker is about to propose (TIER-5).
    pub async fn write_identity(&self, home: &str) -> Result<(), TierError> {
        let (key, content) = identity_of(home);
        self.noted(Sort::Write, self.objects.put(&key, content).await)
    }

    /// Deletes the `identity` of a `HOME` that the controller did not record, if there is one. A `HOME` with a
    /// claim stays: the proposal has won in another copy of the cluster.
    pub async fn withdraw_identity(&self, home: &str) -> Result<(), TierError> {
        let (key, _) = identity_of(home);
        if self.try_read(&key, 0..MAX_IDENTITY_BYTES).await?.is_none()
            || !self.claims(home).await?.is_empty()
        {
            return Ok(());
        }
        self.noted(Sort::Delete, self.objects.delete(&key).await)
    }

    /// Checks that this is the cluster's store (TIER-5). `within` is `HOME`, or any key below it.
    ///
    /// # Errors
    /// [`ObjectError::WrongBucket`] if the store lacks the `identity`.
    pub async fn check_identity(&self, within: &str) -> Result<(), TierError> {
        let (key, content) = identity_of(within.split('/').next().unwrap_or_default());
        let found = self.try_read(&key, 0..MAX_IDENTITY_BYTES).await?;
        if Planted::WrongBucket.is_here() {
            return self.noted(Sort::Identity, Ok(()));
        }
        if found == Some(content) {
            return self.noted(Sort::Identity, Ok(()));
        }
        let state = if found.is_some() { "has another content" } else { "does not exist" };
        let why = format!(
            "{} {state}, so this is not the object store that has the cluster's records; correct \
             millrace.remote.url, or mount the directory",
            self.objects.name(&key)
        );
        self.noted(Sort::Identity, Err(ObjectError::WrongBucket(why)))
    }

    /// Replaces the confirmation of `broker` (TIER-23).
    pub async fn write_confirmation(
        &self,
        home: &str,
        broker: BrokerId,
        Confirmation { incarnation, claim, seen }: &Confirmation,
    ) -> Result<(), TierError> {
        let claim = claim_name(*claim);
        let seen = Vec::from_iter(seen.iter().map(|run| run.0.to_string())).join(",");
        let content =
            format!("version=1\nincarnation={}\nclaim={claim}\nseen={seen}\n", incarnation.0);
        let written = self.objects.put(&confirmation_key(home, broker), content.into()).await;
        self.noted(Sort::WriteClaim, written)
    }

    /// The confirmation of `broker`; `None` if it is missing or damaged.
    pub async fn confirmation_of(
        &self,
        home: &str,
        broker: BrokerId,
    ) -> Result<Option<Confirmation>, TierError> {
        let key = confirmation_key(home, broker);
        let content = self.try_read(&key, 0..MAX_CONFIRMATION_BYTES).await?.unwrap_or_default();
        let text = String::from_utf8_lossy(&content);
        let value = |name: &str| text.lines().find_map(|line| line.strip_prefix(name));
        let run = |id: &str| id.parse().ok().map(Incarnation);
        let seen = value("seen=").unwrap_or_default().split(',').filter_map(run).collect();
        let parts = value("incarnation=").and_then(run).zip(value("claim=").and_then(parse_claim));
        Ok(parts.map(|(incarnation, claim)| Confirmation { incarnation, claim, seen }))
    }

    /// Notes whether another broker has confirmed this store, and the `problem` if that is overdue.
    pub fn note_confirmation(&self, is_confirmed: bool, problem: Option<TierError>) {
        self.is_unconfirmed.store(!is_confirmed, Ordering::Relaxed);
        self.health.note(Sort::Confirmation, problem.as_ref());
    }

    /// Whether `home` is the folder of some cluster. Unlike a failed check, a `false` is no problem of the store.
    pub async fn has_identity(&self, home: &str) -> Result<bool, TierError> {
        let (key, content) = identity_of(home);
        Ok(self.try_read(&key, 0..MAX_IDENTITY_BYTES).await? == Some(content))
    }

    /// The names of the folders directly below `prefix`.
    pub async fn folders(&self, prefix: &str) -> Result<BTreeSet<String>, TierError> {
        Ok(self.objects.folders(prefix).await?)
    }

    /// Notes why this cluster may not change the store, or that it may.
    pub fn note_ownership(&self, obstacle: Option<String>) {
        self.health.note(Sort::Owner, obstacle.map(TierError::NotOwner).as_ref());
    }

    /// Tries a store in which the cluster has no `HOME` yet. It counts as a read, so that a later check
    /// of the `identity` ends its problem.
    pub async fn probe(&self) -> Result<(), TierError> {
        self.noted(Sort::Read, self.objects.list(PROBED_PREFIX).await).map(drop)
    }

    /// The objects below `prefix`.
    pub async fn list(&self, prefix: &str) -> Result<Listing, TierError> {
        self.noted(Sort::List, self.objects.list(prefix).await)
    }

    /// Deletes an object. The caller has checked the store's `identity`.
    pub async fn delete(&self, key: &str) -> Result<(), TierError> {
        count(&self.counters.delete_requests, 1);
        let deleted = self.noted(Sort::Delete, self.objects.delete(key).await);
        deleted.inspect_err(|_| count(&self.counters.delete_errors, 1))
    }

    pub(crate) async fn put(&self, key: &str, content: Bytes) -> Result<(), TierError> {
        let bytes = content.len();
        self.copy_rate.admit(bytes as u64).await;
        count(&self.counters.copy_requests, 1);
        let written = self.noted(Sort::Write, self.objects.put(key, content).await);
        match written {
            Ok(()) => count(&self.counters.copy_bytes, bytes),
            Err(_) => count(&self.counters.copy_errors, 1),
        }
        written
    }

    /// Some bytes of an object. It counts as missing only in a store that has the `identity`, and is confirmed.
    pub(crate) async fn read(&self, key: &str, range: Range<u64>) -> Result<Bytes, TierError> {
        count(&self.counters.fetch_requests, 1);
        let read = match self.try_read(key, range).await {
            Ok(Some(bytes)) => Ok(bytes),
            Ok(None) if self.is_unconfirmed.load(Ordering::Relaxed) => {
                Err(TierError::Store(ObjectError::WrongBucket(format!(
                    "{} lacks {key}, and no other broker has confirmed this object store; check \
                     millrace.remote.url",
                    self.url()
                ))))
            }
            Ok(None) => self.check_identity(key).await.and_then(|()| Err(TierError::missing(key))),
            Err(error) => Err(error),
        };
        match &read {
            Ok(bytes) => count(&self.counters.fetch_bytes, bytes.len()),
            Err(_) => count(&self.counters.fetch_errors, 1),
        }
        read
    }

    async fn try_read(&self, key: &str, range: Range<u64>) -> Result<Option<Bytes>, TierError> {
        let read = match self.objects.get_range(key, range).await {
            Err(ObjectError::NotFound(_)) => Ok(None),
            read => read.map(Some),
        };
        self.noted(Sort::Read, read)
    }

    fn noted<T>(&self, sort: Sort, result: Result<T, ObjectError>) -> Result<T, TierError> {
        let result = result.map_err(TierError::Store);
        self.health.note(sort, result.as_ref().err());
        result
    }
}

//! A tier on a simulated store, whose pointer moves without a controller.

mod changes;
mod claims;
mod formats;
mod keys;
mod reading;

use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use millrace_host::encryption::MasterKeys;
use millrace_host::{Host, Random, Tasks};
use millrace_model::{
    LeaderEpoch, Offset, PartitionId, ProducerId, Tier, TierId, Timestamp, TopicId, Uuid,
};
use millrace_objects::sim::{Faults, SimBucket};
use millrace_protocol::batch::{BatchBuilder, BatchHeader, BatchOptions, batches, stamp};
use millrace_storage::{AbortedTransaction, ReadError};

use crate::*;

const FIRST_KEY: &str = "one=AAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8=";
const SECOND_KEY: &str = "two=AQECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8=";
const EPOCH: LeaderEpoch = LeaderEpoch(9);

const SMALL: Options = Options {
    cache_bytes: 1 << 20,
    part_bytes: 1_000,
    block_bytes: 400,
    retry_pause: Duration::from_millis(500),
    patience: Duration::from_secs(30),
};

/// Batches of two records, whose values have so many bytes. Each 20 offsets have another epoch.
struct Numbers(usize);

/// Timestamps rise with the offsets, but for one record.
fn time_of(offset: i64) -> Timestamp {
    Timestamp(if offset == 7 { 5_000 } else { 1_000 + offset })
}

impl Numbers {
    fn batch(&self, base: i64) -> Bytes {
        let transactional = (ABORTED.first..ABORTED.last).contains(&Offset(base));
        let mut builder = BatchBuilder::new(BatchOptions { transactional, ..Default::default() });
        for offset in base..base + 2 {
            let mut value = format!("value-{offset:04}").into_bytes();
            value.resize(self.0, b'.');
            builder.push(time_of(offset), None, Some(&value), &[]);
        }
        let mut batch = builder.build().unwrap();
        stamp(&mut batch, Offset(base), LeaderEpoch((base / 20) as i32));
        batch.freeze()
    }

    fn between(&self, offsets: Range<i64>) -> Vec<u8> {
        Vec::from_iter(offsets.step_by(2).map(|base| self.batch(base))).concat()
    }
}

const NUMBERS: Numbers = Numbers(20);

const ABORTED: AbortedTransaction = AbortedTransaction {
    producer: ProducerId(5),
    first: Offset(36),
    last: Offset(45),
    stable: Offset(46),
};

type Reading<'a, T> = BoxFuture<'a, Result<T, ReadError>>;

impl Source for Numbers {
    fn batches<'a>(&'a self, offsets: Range<Offset>, _: &'a Tasks) -> Reading<'a, Vec<Bytes>> {
        Box::pin(async move { Ok(vec![self.batch(offsets.start.get() / 2 * 2)]) })
    }

    fn aborted(&self, offsets: Range<Offset>) -> Reading<'_, Vec<AbortedTransaction>> {
        let overlaps = ABORTED.first < offsets.end && ABORTED.last >= offsets.start;
        Box::pin(async move { Ok(Vec::from_iter(overlaps.then_some(ABORTED))) })
    }

    fn producers(&self, at: Offset) -> Reading<'_, Bytes> {
        Box::pin(async move { Ok(format!("producers at {at}").into()) })
    }
}

struct Bench {
    bucket: SimBucket,
    host: Host,
    options: Options,
    remote: Remote,
    tier: TierRef,
}

impl Bench {
    async fn new(options: Options) -> Bench {
        let tasks = Tasks::simulated(Duration::ZERO);
        let host = Host { random: Random::from_seed(1), ..Host::real(tasks.clone(), tasks) };
        let bucket = SimBucket::default();
        let remote = Remote::new(host.clone(), bucket.store(&host), options);
        remote.store().write_identity("home").await.unwrap();
        let id = PartitionId { topic: TopicId(Uuid::ZERO), index: 0 };
        let tier =
            TierRef { id, prefix: "home/t/0/".into(), pointer: Tier::new(TierId::default()) };
        Bench { bucket, host, options, remote, tier }
    }

    /// The offsets 0 to 99 in three segments, and an empty cache.
    async fn filled(keys: Option<&str>) -> Bench {
        let mut bench = Bench::new(SMALL).await;
        bench.restart(keys);
        bench.upload(&NUMBERS, &[0, 40, 60, 100]).await;
        bench.restart(keys);
        bench
    }

    /// Goes on with an empty cache, and with these master keys.
    fn restart(&mut self, keys: Option<&str>) {
        let parse = |text: &str| MasterKeys::parse(text.as_bytes(), self.host.random.clone());
        self.host.keys = keys.map(|text| parse(text).unwrap());
        self.remote = Remote::new(self.host.clone(), self.bucket.store(&self.host), self.options);
        self.remote.set_limits(10, u64::MAX, u64::MAX);
    }

    async fn draft(&self) -> Draft {
        Draft::begin(&self.remote, &self.tier, EPOCH, TopicFacts::default()).await.unwrap()
    }

    /// Moves the pointer, and deletes what the change has replaced.
    async fn commit(&mut self, draft: Draft) {
        let Prepared { pointer, manifest, replaced } = draft.finish().await.unwrap();
        self.remote.committed(&self.tier, manifest);
        self.tier.pointer = pointer;
        for (name, kind) in replaced {
            self.bucket.set_object(&object_key(&self.tier.prefix, name, kind), None);
        }
    }

    async fn upload(&mut self, source: &Numbers, bounds: &[i64]) {
        let segments =
            Vec::from_iter(bounds.windows(2).map(|pair| Offset(pair[0])..Offset(pair[1])));
        let mut draft = self.draft().await;
        draft.upload(source, &segments, &|| None).await.unwrap();
        self.commit(draft).await;
    }

    fn delay(&self, millis: u64) {
        let delay = Duration::from_millis(millis);
        self.bucket.set_faults(Faults { min_delay: delay, max_delay: delay, ..Faults::default() });
    }

    fn request(&self, from: i64, max_bytes: usize) -> ColdRequest {
        ColdRequest {
            from: Offset(from),
            upper: Offset(i64::MAX),
            local_start: self.tier.pointer.end,
            max_bytes,
            at_least_one: true,
            read_committed: true,
            last_fetched_epoch: None,
        }
    }

    /// Waits as a fetch does.
    async fn fetch(&self, request: ColdRequest) -> ColdRead {
        loop {
            match self.remote.read(&self.tier, &request) {
                ColdRead::Pending(pending) => pending.wait().await,
                read => return read,
            }
        }
    }

    /// All batches from an offset on, read in order.
    async fn read_from(&self, mut from: i64, max_bytes: usize) -> Result<Vec<u8>, TierError> {
        let mut all = Vec::new();
        loop {
            let read = match self.fetch(self.request(from, max_bytes)).await {
                ColdRead::Batches(parts, _) => parts.concat(),
                ColdRead::Failed(failure) => return Err(failure.error),
                _ => return Ok(all),
            };
            from = headers(&read).last().unwrap().next_offset().get();
            all.extend(read);
        }
    }

    async fn assert_holds_only_what_is_named(&self) {
        let named = self.remote.manifest(&self.tier).await.unwrap().objects();
        let keys = self.bucket.content().into_keys().filter(|key| key != "home/identity");
        assert_eq!(named, keys.map(|key| parse_key(&key).unwrap()).collect());
    }

    fn has_text(&self, text: &str) -> bool {
        let has = |content: &Bytes| content.windows(text.len()).any(|at| at == text.as_bytes());
        self.bucket.content().values().any(has)
    }
}

fn headers(bytes: &[u8]) -> Vec<BatchHeader> {
    batches(bytes).map(|batch| batch.unwrap().header().unwrap()).collect()
}

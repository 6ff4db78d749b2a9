//! Tiered topics over the wire, on a simulated store or a folder.

mod consumers;
mod faults;
mod keys;
mod objects;
mod offsets;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

use millrace_model::{
    ErasedKeys, ErasureEnd, ErrorCode, LeaderEpoch, Offset, PartitionId, Tier, Uuid,
};
use millrace_objects::sim::{Faults, SimBucket};
use millrace_partition::tiers::tier_of;
use millrace_protocol::batch::batches;
use millrace_protocol::hash::erasure_digest;
use millrace_protocol::messages::fetch_request::FetchRequest;
use millrace_protocol::messages::fetch_response::{FetchResponse, PartitionData};
use millrace_protocol::messages::list_offsets_request::{
    ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic,
};
use millrace_protocol::messages::list_offsets_response::ListOffsetsResponse;
use millrace_protocol::report::{TierProblem, TierReport};
use millrace_storage::{ErasureRule, ErasureStage};
use millrace_tier::{Manifest, ObjectKind, object_key};

use crate::configs::alter;
use crate::fetching::{fetch, until};
use crate::groups::code;
use crate::records::produce;
use crate::support::node::TestNode;
use crate::support::wire::Wire;
use crate::topics::create_with;

/// A broker with a store that waits for nothing long. Each batch of `produce` is a block.
const QUICK: &str = "remote.log.storage.system.enable=true\nmillrace.remote.url=file:///unused\n\
    remote.log.manager.task.interval.ms=20\nmillrace.remote.delete.delay.ms=50\n\
    millrace.remote.removal.repeat.ms=50\nmillrace.remote.block.bytes=400\n\
    log.retention.check.interval.ms=20\nlog.initial.task.delay.ms=0\nlog.retention.ms=-1\n";

/// A segment takes two batches of `produce`, which are six records. Only the active one stays local.
const TIERED: [(&str, &str); 3] = [
    ("remote.storage.enable", "true"),
    ("internal.segment.bytes", "1024"),
    ("local.retention.bytes", "1"),
];

const OK: ErrorCode = ErrorCode::None;

fn id_of(node: &TestNode) -> PartitionId {
    PartitionId { topic: node.broker.node().image().topic_named("t").unwrap().id, index: 0 }
}

/// Sets settings of the topic `t`, and waits until its replica has them.
async fn set(node: &TestNode, settings: &[(&str, &str)]) {
    let changes = Vec::from_iter(settings.iter().map(|(name, value)| (*name, 0, Some(*value))));
    let answer = alter(&mut node.connect().await, false, &[(2, "t", &changes)]).await;
    assert!(answer[0].starts_with('0'), "{answer:?}");
    let replicas = &node.broker.node().broker().replicas;
    let replica = replicas.awake(id_of(node)).await.unwrap();
    let is_tiered = !settings.contains(&("remote.storage.enable", "false"));
    until(|| replica.tier().is_some() == is_tiered).await;
}

/// Waits until the local log of `t` begins at `offset`.
async fn wait_for_local_start(node: &TestNode, offset: i64) {
    let replica = node.broker.node().broker().replicas.awake(id_of(node)).await.unwrap();
    until(|| replica.log().bounds().log_start.get() == offset).await;
}

/// Opens an order that erases `key` from `t`. Only the node's logs know it, so no tier is rewritten.
fn open_erasure(node: &TestNode, key: &str) {
    let order = Uuid([1; 16]);
    let digests = [erasure_digest(order, key.as_bytes())].into();
    let keys = ErasedKeys { digests, fingerprints: [].into() };
    let end = ErasureEnd { epoch: LeaderEpoch(i32::MAX), offset: Offset(i64::MAX) };
    let rules = [(id_of(node), ErasureRule { order, number: 0, keys, end })];
    node.broker.node().broker().store.begin_erasure(rules, ErasureStage::Pending);
}

/// A node with the tiered topic `t`.
struct Tiered {
    node: TestNode,
    bucket: SimBucket,
    wire: Wire,
    /// The timestamp of the first batch. Each further offset adds one.
    began: i64,
}

impl Tiered {
    async fn start(properties: &str, settings: &[(&str, &str)]) -> Tiered {
        Tiered::start_in(SimBucket::default(), properties, settings).await
    }

    async fn start_in(bucket: SimBucket, properties: &str, settings: &[(&str, &str)]) -> Tiered {
        let node = TestNode::start_with(bucket.clone(), &format!("{QUICK}{properties}")).await;
        let mut wire = node.connect().await;
        let settings = BTreeMap::from_iter(TIERED.iter().chain(settings).copied());
        create_with(&mut wire, "t", &Vec::from_iter(settings)).await;
        let began = node.broker.node().host.clock.wall().get() - 60_000;
        Tiered { node, bucket, wire, began }
    }

    /// The offsets 0 to 23 are in four remote segments, and 24 to 26 are local.
    async fn filled(properties: &str) -> Tiered {
        let mut tiered = Tiered::start(properties, &[]).await;
        tiered.produce(0..27).await;
        wait_for_local_start(&tiered.node, 24).await;
        tiered
    }

    async fn restart(self) -> Tiered {
        let node = self.node.restart().await;
        Tiered { wire: node.connect().await, node, ..self }
    }

    async fn produce(&mut self, offsets: Range<i64>) {
        for offset in offsets.step_by(3) {
            assert_eq!(produce(&mut self.wire, "t", self.began + offset).await, offset);
        }
    }

    fn pointer(&self) -> Tier {
        self.node.broker.node().image().tier(id_of(&self.node)).unwrap()
    }

    fn delay(&self, millis: u64) {
        let delay = Duration::from_millis(millis);
        self.bucket.set_faults(Faults { min_delay: delay, max_delay: delay, ..Faults::default() });
    }

    fn report(&self) -> TierReport {
        let node = self.node.broker.node();
        node.broker().partitions.tiers().unwrap().report(&node.image(), node.id)
    }

    fn has_problem(&self, kind: TierProblem, words: &str) -> bool {
        let problems = self.report().problems;
        problems.iter().any(|one| one.problem() == kind && one.message.contains(words))
    }

    /// The prefix and the manifest; `None` if there is none, or it has just been replaced.
    fn manifest(&self) -> Option<(String, Manifest)> {
        let tier = tier_of(&self.node.broker.node().image(), id_of(&self.node))?;
        let key = object_key(&tier.prefix, tier.pointer.manifest?, ObjectKind::Manifest);
        let manifest = Manifest::decode_without_keys(&self.bucket.object(&key)?).unwrap();
        Some((tier.prefix.to_string(), manifest))
    }

    fn keys_but_claims(&self) -> Vec<String> {
        self.bucket.content().into_keys().filter(|key| !key.contains("/owner/")).collect()
    }

    /// Waits until the bucket has the identity, claims, what the manifest names, and nothing else.
    async fn wait_until_tidy(&self) {
        until(|| {
            let Some((prefix, manifest)) = self.manifest() else { return false };
            let named = manifest.objects().into_iter();
            let mut keys =
                BTreeSet::from_iter(named.map(|(name, kind)| object_key(&prefix, name, kind)));
            keys.insert(format!("{}/identity", prefix.split('/').next().unwrap()));
            self.keys_but_claims().into_iter().eq(keys)
        })
        .await;
    }

    async fn fetch(&mut self, from: i64) -> PartitionData {
        ask(&mut self.wire, &fetch_from(from)).await
    }

    /// The base offsets of the batches from an offset to the high watermark.
    async fn read_from(&mut self, mut from: i64) -> Vec<i64> {
        let mut all = Vec::new();
        loop {
            let data = self.fetch(from).await;
            assert_eq!(code(data.error_code), OK, "at {from}");
            all.extend(bases(&data));
            from = all.last().map_or(from, |last| last + 3);
            if from >= data.high_watermark {
                return all;
            }
        }
    }

    /// The error, the offset and the leader epoch that ListOffsets gives.
    async fn list(&mut self, timestamp: i64, timeout_ms: i32) -> (ErrorCode, i64, i32) {
        let partitions = vec![ListOffsetsPartition { timestamp, ..Default::default() }];
        let topics = vec![ListOffsetsTopic::new("t".into(), partitions)];
        let request =
            ListOffsetsRequest { replica_id: -1, timeout_ms, topics, ..Default::default() };
        let answer: ListOffsetsResponse = self.wire.ask(11, &request).await;
        let found = &answer.topics[0].partitions[0];
        if timestamp >= 0 && found.offset >= 0 {
            assert!(found.timestamp >= timestamp);
        }
        (code(found.error_code), found.offset, found.leader_epoch)
    }

    async fn offsets<const N: usize>(&mut self, timestamps: [i64; N]) -> [i64; N] {
        let mut offsets = [0; N];
        for (offset, timestamp) in offsets.iter_mut().zip(timestamps) {
            let (error, found, _) = self.list(timestamp, 0).await;
            assert_eq!(error, OK, "{timestamp}");
            *offset = found;
        }
        offsets
    }
}

fn fetch_from(from: i64) -> FetchRequest<'static> {
    let mut request = fetch(1);
    request.topics[0].partitions[0].fetch_offset = from;
    request
}

async fn ask(wire: &mut Wire, request: &FetchRequest<'_>) -> PartitionData {
    wire.ask::<_, FetchResponse>(12, request).await.responses[0].partitions.remove(0)
}

fn bases(data: &PartitionData) -> Vec<i64> {
    let bytes = data.records.as_ref().and_then(|records| records.as_bytes());
    let all = bytes.into_iter().flat_map(|bytes| batches(bytes));
    all.map(|batch| batch.unwrap().base_offset().get()).collect()
}

fn every_third(offsets: Range<i64>) -> Vec<i64> {
    offsets.step_by(3).collect()
}

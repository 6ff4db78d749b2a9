//! Replication throttles (KIP-73), from the settings of `kafka-reassign-partitions.sh --throttle`, and
//! the throttle of the running job.
//!
//! Leaders push records, so they enforce a follower's rate limit. Each leader counts in the image
//! the leaders that send throttled partitions to that follower, and takes an equal share.

use std::collections::{BTreeMap, BTreeSet};

use millrace_config::{broker, topic};
use millrace_metadata::{Delta, Image, Partition, Resource, ResourceKind, SharedState};
use millrace_model::{BrokerId, PartitionId, set_of};
use millrace_replication::{ThrottleRates, ThrottledTraffic};

use crate::broker::log_settings::rate;

const THROTTLED_LEADER_REPLICAS: &str = topic::LEADER_REPLICATION_THROTTLED_REPLICAS.name;
const THROTTLED_FOLLOWER_REPLICAS: &str = topic::FOLLOWER_REPLICATION_THROTTLED_REPLICAS.name;
const FOLLOWER_RATE: &str = broker::FOLLOWER_REPLICATION_THROTTLED_RATE.name;

type TopicConfigs = BTreeMap<String, String>;

/// The replicas in a list of `partition:broker`, or all for `*`.
#[derive(Debug)]
enum ThrottledReplicaList {
    All,
    Listed(BTreeSet<(i32, i32)>),
}

impl ThrottledReplicaList {
    fn parse(settings: &TopicConfigs, name: &str) -> ThrottledReplicaList {
        let list = settings.get(name).map_or("", String::as_str);
        if list.trim() == "*" {
            return ThrottledReplicaList::All;
        }
        let pair = |word: &str| {
            let (partition, broker) = word.trim().split_once(':')?;
            Some((partition.parse().ok()?, broker.parse().ok()?))
        };
        ThrottledReplicaList::Listed(list.split(',').filter_map(pair).collect())
    }

    fn is_empty(&self) -> bool {
        matches!(self, ThrottledReplicaList::Listed(pairs) if pairs.is_empty())
    }

    fn contains(&self, partition: i32, broker: BrokerId) -> bool {
        match self {
            ThrottledReplicaList::All => true,
            ThrottledReplicaList::Listed(pairs) => pairs.contains(&(partition, broker.get())),
        }
    }
}

/// The replicas of a partition that are throttled while `me` leads it.
pub(super) fn throttled_replicas(
    settings: &TopicConfigs,
    me: BrokerId,
    index: i32,
    partition: &Partition,
) -> ThrottledTraffic {
    let leaders = ThrottledReplicaList::parse(settings, THROTTLED_LEADER_REPLICAS);
    let followers = ThrottledReplicaList::parse(settings, THROTTLED_FOLLOWER_REPLICAS);
    let named = partition.replicas.iter().copied();
    let named = named.filter(|id| *id != me && followers.contains(index, *id));
    ThrottledTraffic {
        leading: leaders.contains(index, me),
        followers: named.collect(),
        moved: Vec::new(),
    }
}

/// The new replicas of a partition to which the throttle of the running job applies. The default throttle does not hold
/// back a copy that producers are waiting for.
pub(super) fn moved_by_job(image: &Image, id: PartitionId, partition: &Partition) -> Vec<BrokerId> {
    let job = image.job().filter(|_| !partition.adding.is_empty() && image.job_move(id).is_some());
    let takes_writes = || partition.isr.len() >= image.min_insync_of(partition);
    let is_throttled = job.is_some_and(|job| job.pace.throttle.is_some() || takes_writes());
    if is_throttled { partition.adding.clone() } else { Vec::new() }
}

/// `rates` with the limits that `me` enforces for the running job.
pub(super) fn with_job(
    rates: ThrottleRates,
    image: &Image,
    me: BrokerId,
    default_rate: u64,
) -> ThrottleRates {
    let Some(job) = image.job() else { return rates };
    let rate = job.pace.throttle.unwrap_or(default_rate);
    let mut senders: BTreeMap<BrokerId, BTreeSet<BrokerId>> = BTreeMap::new();
    for state in image.states().map(|count| count.state) {
        for follower in state.adding.iter().filter(|follower| !state.isr.contains(follower)) {
            senders.entry(*follower).or_insert_with(|| [me].into()).extend(state.leader);
        }
    }
    let shares =
        senders.into_iter().map(|(id, senders)| (id, (rate / senders.len() as u64).max(1)));
    ThrottleRates {
        job_leading: Some(rate),
        job_followers: shares.collect(),
        job_spares_writes: job.pace.throttle.is_none(),
        ..rates
    }
}

/// The topics that have throttled followers, by name. They are few, so an image costs no look at the
/// other topics.
#[derive(Default)]
pub(super) struct ThrottledTopics(BTreeMap<String, ThrottledReplicaList>);

impl ThrottledTopics {
    /// Takes over the settings that `delta` has changed to those of `image`.
    pub(super) fn update(&mut self, delta: &Delta, image: &Image) {
        for topic in delta.configs.iter().filter(|resource| resource.kind == ResourceKind::Topic) {
            let settings = image.configs_of(topic);
            let list =
                settings.map(|own| ThrottledReplicaList::parse(own, THROTTLED_FOLLOWER_REPLICAS));
            match list.filter(|list| !list.is_empty()) {
                Some(list) => self.0.insert(topic.name.clone(), list),
                None => self.0.remove(&topic.name),
            };
        }
    }

    /// The rate limits that `me` enforces as a leader.
    pub(super) fn rates(&self, image: &Image, me: BrokerId, leading: Option<u64>) -> ThrottleRates {
        let others = image.brokers().map(|broker| broker.id).filter(|id| *id != me);
        let shares = others.filter_map(|id| {
            let limit = follower_rate(image, id)?;
            let mut senders = self.leaders_of(image, id);
            senders.insert(me);
            Some((id, (limit / senders.len() as u64).max(1)))
        });
        ThrottleRates { leading, followers: shares.collect(), ..ThrottleRates::default() }
    }

    /// The leaders of the partitions in which `follower` is throttled and outside the ISR.
    fn leaders_of(&self, image: &Image, follower: BrokerId) -> BTreeSet<BrokerId> {
        let sender = |state: &SharedState| {
            let is_behind = state.replicas.contains(&follower) && !state.isr.contains(&follower);
            state.leader.filter(|_| is_behind)
        };
        // All topics may be throttled, so the search ends when it can find no further leader.
        let possible = set_of(image.states().filter_map(|count| sender(count.state)));
        let mut leaders = BTreeSet::new();
        for (name, list) in &self.0 {
            if leaders.len() == possible.len() {
                break;
            }
            let Some(topic) = image.topic_named(name) else { continue };
            let named =
                image.partitions_of(topic.id).filter(|(id, _)| list.contains(id.index, follower));
            leaders.extend(named.filter_map(|(_, partition)| sender(partition)));
        }
        leaders
    }
}

fn follower_rate(image: &Image, broker: BrokerId) -> Option<u64> {
    let given = |resource: &Resource| image.config(resource, FOLLOWER_RATE);
    let given = given(&Resource::broker(broker)).or_else(|| given(&Resource::cluster()));
    rate(given?.parse().ok()?)
}

#[cfg(test)]
pub(super) mod tests {
    use millrace_metadata::{Batch, Broker, FeatureRange, Record, UnknownFields};
    use millrace_model::{
        BrokerEpoch, DirectoryId, ImageVersion, Incarnation, PartitionId, TopicId, TopicName, Uuid,
    };

    use super::*;

    pub const TOPIC: TopicId = TopicId(Uuid([7; 16]));

    fn ids(ids: &[i32]) -> Vec<BrokerId> {
        ids.iter().copied().map(BrokerId).collect()
    }

    fn directory(id: i32) -> DirectoryId {
        DirectoryId(Uuid([id as u8; 16]))
    }

    pub fn partition(replicas: &[i32], isr: &[i32]) -> Partition {
        Partition::from(SharedState {
            replicas: ids(replicas),
            directories: replicas.iter().copied().map(directory).collect(),
            isr: ids(isr),
            leader: isr.first().copied().map(BrokerId),
            ..SharedState::default()
        })
    }

    fn register(id: i32) -> Record {
        Record::RegisterBroker(Broker {
            marks: Default::default(),
            share: Default::default(),
            node_listener: None,
            file_defaults: Default::default(),
            id: BrokerId(id),
            epoch: BrokerEpoch(i64::from(id)),
            incarnation: Incarnation(Uuid([id as u8; 16])),
            listeners: Vec::new(),
            rack: None,
            features: FeatureRange::supported(),
            directories: vec![directory(id)],
            degraded: Default::default(),
            fenced: false,
            shutting_down: false,
            registered_at: ImageVersion(0),
            unknown: UnknownFields::default(),
        })
    }

    fn set(resource: Resource, name: &str, value: &str) -> Record {
        Record::Config { resource, name: name.to_owned(), value: Some(value.to_owned()) }
    }

    /// Brokers 1 to 4 and a topic of these partitions, whose replicas `list` names.
    pub fn image(list: &str, partitions: Vec<Partition>, more: Vec<Record>) -> Image {
        let name = TopicName::new("t").expect("a name");
        let mut records = vec![Record::Cluster { id: "test".into() }];
        records.extend((1..=4).map(register));
        records.push(Record::Topic {
            id: TOPIC,
            name: name.clone(),
            unknown: UnknownFields::default(),
        });
        for (index, partition) in (0..).zip(partitions) {
            let id = PartitionId { topic: TOPIC, index };
            records.push(Record::Partition { id, partition });
        }
        records.push(set(Resource::topic(&name), THROTTLED_FOLLOWER_REPLICAS, list));
        records.extend(more);
        let before = Image::default();
        let batch = Batch { based_on: before.version(), records };
        before.apply(&batch, ImageVersion(1)).expect("it fits")
    }

    fn replication_throttles(image: &Image, me: BrokerId, leading: Option<u64>) -> ThrottleRates {
        let mut topics = ThrottledTopics::default();
        topics.update(&Delta::between(&Image::default(), image), image);
        topics.rates(image, me, leading)
    }

    #[test]
    fn only_topics_with_throttled_followers_are_kept() {
        let topic = Resource::topic(&TopicName::new("t").expect("a name"));
        let throttled = image("*", vec![partition(&[1, 4], &[1])], Vec::new());
        let name = THROTTLED_FOLLOWER_REPLICAS.to_owned();
        for end in [
            set(topic.clone(), THROTTLED_FOLLOWER_REPLICAS, ""),
            Record::Config { resource: topic, name, value: None },
            Record::RemoveTopic { id: TOPIC },
        ] {
            let mut topics = ThrottledTopics::default();
            topics.update(&Delta::between(&Image::default(), &throttled), &throttled);
            assert_eq!(topics.leaders_of(&throttled, BrokerId(4)), [BrokerId(1)].into());
            let next = throttled.speculate(&[end]).expect("it fits");
            topics.update(&Delta::between(&throttled, &next), &next);
            assert!(topics.0.is_empty());
        }
    }

    #[test]
    fn a_followers_limit_is_shared_by_those_who_send_to_it() {
        let behind = |leader: i32| partition(&[leader, 4], &[leader]);
        let limit = |broker: &Resource| set(broker.clone(), FOLLOWER_RATE, "900");
        let partitions = vec![
            behind(1),
            behind(1),
            behind(2),
            // In sync, or not named: neither is limited.
            partition(&[3, 4], &[3, 4]),
            behind(3),
        ];
        let one = limit(&Resource::broker(BrokerId(4)));
        let image_of = |more| image("0:4,1:4,2:4,3:4", partitions.clone(), more);
        let image = image_of(vec![one]);
        let followers = |me: i32| replication_throttles(&image, BrokerId(me), None).followers;
        assert_eq!(followers(1), [(BrokerId(4), 450)].into());
        assert_eq!(followers(2), [(BrokerId(4), 450)].into());
        // A leader that sends nothing yet counts itself too.
        assert_eq!(followers(3), [(BrokerId(4), 300)].into());
        assert_eq!(followers(4), [].into());
        let all = image_of(vec![limit(&Resource::cluster())]);
        assert_eq!(replication_throttles(&all, BrokerId(1), Some(7)).leading, Some(7));
        assert_eq!(replication_throttles(&all, BrokerId(1), None).followers.len(), 3);
        let none = image_of(Vec::new());
        assert_eq!(replication_throttles(&none, BrokerId(1), None), ThrottleRates::default());
    }

    #[test]
    fn the_lists_of_a_topic_name_leaders_and_followers() {
        let check = |leaders: &str, followers: &str, leading: bool, named: &[i32]| {
            let settings =
                [(THROTTLED_LEADER_REPLICAS, leaders), (THROTTLED_FOLLOWER_REPLICAS, followers)];
            let settings = settings.map(|(name, list)| (name.to_owned(), list.to_owned()));
            let in_sync = partition(&[1, 2, 3], &[1, 2, 3]);
            let expected = ThrottledTraffic { leading, followers: ids(named), moved: Vec::new() };
            assert_eq!(
                throttled_replicas(&settings.into(), BrokerId(1), 5, &in_sync),
                expected,
                "{leaders} {followers}"
            );
        };
        check("5:1,5:2", "5:3,5:1,5:4", true, &[3]);
        check("4:1,5:2", "4:2,6:3", false, &[]);
        check("*", "*", true, &[2, 3]);
        check("", "", false, &[]);
        let in_sync = partition(&[1, 2, 3], &[1, 2, 3]);
        let none = throttled_replicas(&TopicConfigs::new(), BrokerId(1), 5, &in_sync);
        assert_eq!(none, ThrottledTraffic::default());
    }
}

//! Automatic return of leaderships to the preferred leaders (`auto.leader.rebalance.enable`).

use std::time::Duration;

use millrace_model::BrokerId;

use super::change::Election;
use super::{Change, Decision};
use crate::image::Image;
use crate::record::Record;
use crate::sessions::Sessions;

/// How many leaders move in one decision, so that a rebalance does not disturb all clients at once
/// (Kafka's `MAX_ELECTIONS_PER_IMBALANCE`).
const MAX_ELECTIONS_AT_ONCE: usize = 1000;

/// Elects preferred leaders for brokers that miss more than `imbalance_percentage` percent of the
/// leaderships that should be theirs. Replies whether there is more to do at once.
pub fn balance(image: &Image, imbalance_percentage: u32) -> Decision<bool> {
    let imbalanced = image.brokers().map(|broker| broker.id).filter(|id| {
        let load = image.load(*id);
        image.is_active(*id) && load.missed * 100 > load.preferred * imbalance_percentage as usize
    });
    let records = preferred_elections(image, imbalanced);
    Decision { reply: records.len() == MAX_ELECTIONS_AT_ONCE, records }
}

/// Returns leaderships to brokers whose degraded directories recovered a while ago, as soon as
/// their replicas are in sync. The imbalance percentage does not apply.
pub fn restore_leaders(image: &Image, sessions: &mut Sessions, now: Duration) -> Decision<()> {
    let recovered = sessions.healthy_again(now);
    for broker in recovered.iter().filter(|id| image.load(**id).missed == 0) {
        sessions.settled(*broker);
    }
    Decision { records: preferred_elections(image, recovered.into_iter()), reply: () }
}

/// Elects each of `brokers` where it is the preferred leader and can lead.
fn preferred_elections(image: &Image, brokers: impl Iterator<Item = BrokerId>) -> Vec<Record> {
    let missed = brokers.flat_map(|broker| {
        image.hosted_by(broker).filter(move |(_, partition)| {
            partition.preferred_leader() == Some(broker) && partition.leader != Some(broker)
        })
    });
    let elections = missed.filter_map(|(id, partition)| {
        let mut change = Change::of(image, id);
        change.election = Election::Preferred;
        change.settle().filter(|change| change.leader == Some(partition.preferred_leader()))
    });
    elections.take(MAX_ELECTIONS_AT_ONCE).map(Record::PartitionChange).collect()
}

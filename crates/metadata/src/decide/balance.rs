//! Automatic return of leaderships to the preferred leaders (`auto.leader.rebalance.enable`).

use std::collections::BTreeSet;
use std::time::Duration;

use millrace_model::BrokerId;
use millrace_model::limits::MAX_LISTED_PARTITIONS;

use super::change::Election;
use super::{Change, Decision, lists};
use crate::image::Image;
use crate::partition::SharedState;
use crate::record::Record;
use crate::sessions::Sessions;

/// Elects preferred leaders for brokers that miss more than `imbalance_percentage` percent of the
/// leaderships that should be theirs. Replies whether there is more to do at once. If so, the caller
/// should repeat with a percentage of 0, or the last leaders would never return.
pub fn balance(image: &Image, imbalance_percentage: u32) -> Decision<bool> {
    let imbalanced = image.brokers().map(|broker| broker.id).filter(|id| {
        let load = image.load(*id);
        image.is_active(*id) && load.missed * 100 > load.preferred * imbalance_percentage as usize
    });
    preferred_elections(image, &Vec::from_iter(imbalanced))
}

/// Returns leaderships to brokers whose degraded directories recovered a while ago, as soon as
/// their replicas are in sync. The imbalance percentage does not apply.
pub fn restore_leaders(image: &Image, sessions: &mut Sessions, now: Duration) -> Decision<()> {
    let recovered = sessions.healthy_again(now);
    for broker in recovered.iter().filter(|id| image.load(**id).missed == 0) {
        sessions.settled(*broker);
    }
    preferred_elections(image, &Vec::from_iter(recovered)).map(drop)
}

/// Elects each of `brokers` where it is the preferred leader and can lead. Replies whether it stopped
/// at the limit.
fn preferred_elections(image: &Image, brokers: &[BrokerId]) -> Decision<bool> {
    let is_missed = |state: &SharedState| {
        state.preferred_leader().is_some_and(|first| {
            state.leader != Some(first) && state.isr.contains(&first) && brokers.contains(&first)
        })
    };
    let elect = |id| {
        let mut change = Change::of(image, id);
        let preferred = change.before.preferred_leader();
        change.election = Election::Preferred;
        change.settle().filter(|change| change.leader == Some(preferred))
    };
    // One example tells for a whole state, so partitions that cannot move cost nothing.
    let examples = image.examples_where(is_missed).into_iter().filter(|id| elect(*id).is_some());
    let movable: BTreeSet<&SharedState> =
        examples.filter_map(|id| Some(&**image.partition(id)?)).collect();
    let missed = image.partitions_where(|count| movable.contains(count.state));
    let elections = missed.filter_map(|(id, _)| elect(id)).take(MAX_LISTED_PARTITIONS);
    let records = Vec::from_iter(elections.map(Record::PartitionChange));
    Decision { reply: records.len() == MAX_LISTED_PARTITIONS, records: lists::merge(records) }
}

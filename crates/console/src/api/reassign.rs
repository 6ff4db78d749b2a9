//! The start of a reassignment: a preview of new replicas for one topic, and then exactly those moves.

use std::collections::BTreeMap;

use millrace_client::{ClusterClient, TopicPartition};
use millrace_command_support::moves::layout::Layout;
use millrace_command_support::moves::survey;
use millrace_model::{BrokerId, map_of};
use serde_json::{Value, json};

use super::{Call, chosen_partitions};
use crate::error::{Error, Kind, Result};
use crate::limits::MAX_REASSIGNED_PARTITIONS;
use crate::params::invalid;

/// The chosen brokers, each with its rack.
type Racks<'a> = BTreeMap<BrokerId, Option<&'a str>>;

/// The moves that spread a topic, or one of its partitions, over the field `brokers`.
pub async fn preview(Call { client, params, .. }: Call) -> Result<Value> {
    let name = params.text("topic")?;
    let topic = client.fetch_topic(name, false).await?;
    let keys = chosen_partitions(&topic, &params)?;
    let layout = resting_layout(&client, name, &keys).await?;
    let mut racks = Racks::new();
    for id in params.brokers("brokers")? {
        let broker = layout.brokers.get(&id).filter(|_| !layout.is_down(id));
        let absent = || invalid("brokers", &format!("names broker {id}, which is not running"));
        racks.insert(id, broker.ok_or_else(absent)?.rack.as_deref());
    }
    let before = Vec::from_iter(keys.iter().map(|key| layout.partitions[key].replicas.clone()));
    let present = before.iter().map(Vec::len).max().unwrap_or(1);
    let factor = params.optional_number("replication_factor")?.unwrap_or(present);
    if !(1..=racks.len()).contains(&factor) {
        return Err(Kind::Invalid.because(format!(
            "The replication factor must be from 1 to the number of chosen brokers, {}; it is {factor}.",
            racks.len()
        )));
    }
    let after = place(&before, &racks, factor);
    let text = |ids: &[BrokerId]| Vec::from_iter(ids.iter().map(BrokerId::to_string)).join(", ");
    let changed = keys.iter().zip(before.iter().zip(&after)).filter(|(_, (from, to))| from != to);
    let items = changed
        .map(|(key, (from, to))| json!({"partition": key.1, "from": text(from), "to": text(to)}));
    Ok(json!({"items": Value::from_iter(items), "has_fewer_replicas": factor < present}))
}

/// Starts the moves of a preview, unless one of its partitions has changed since.
pub async fn start(Call { client, mut params, .. }: Call) -> Result<Value> {
    let items = params.take_list("items", "partition from to")?;
    let topic = params.text("topic")?;
    let mut moves = BTreeMap::new();
    for item in items {
        let key: TopicPartition = (topic.to_owned(), item.number("partition")?);
        moves.insert(key, (item.brokers("from")?, item.brokers("to")?));
    }
    let keys = Vec::from_iter(moves.keys().cloned());
    let layout = resting_layout(&client, topic, &keys).await?;
    if moves.iter().any(|(key, (from, _))| layout.partitions[key].replicas != *from) {
        return Err(
            Kind::Conflict.because("The replicas have changed since the preview; preview again.")
        );
    }
    let targets = Vec::from_iter(moves.iter().map(|(key, (_, to))| (key, Some(&to[..]))));
    let results = client.alter_reassignments(&targets, true).await?;
    let failures = Vec::from_iter(results.iter().filter_map(|((_, partition), result)| {
        let reason = Error::from(result.as_ref().err()?).message;
        Some(json!({"topic": topic, "partition": partition, "reason": reason}))
    }));
    Ok(
        json!({"done": results.len() - failures.len(), "failed": failures.len(), "failures": failures}),
    )
}

/// The layout of a topic, in which each of `keys` exists and none moves.
async fn resting_layout(
    client: &ClusterClient,
    topic: &str,
    keys: &[TopicPartition],
) -> Result<Layout> {
    if keys.len() > MAX_REASSIGNED_PARTITIONS {
        return Err(Kind::TooLarge.because(format!(
            "The console moves at most {MAX_REASSIGNED_PARTITIONS} partitions at a time; use \
             `millrace reassign-partitions`."
        )));
    }
    let active = client.list_reassignments().await?;
    let layout = survey::places(client, Some([topic].into())).await?;
    for key @ (_, index) in keys {
        if !layout.partitions.contains_key(key) {
            return Err(Kind::NotFound.because(format!("There is no partition {topic}-{index}.")));
        }
        if active.contains_key(key) {
            return Err(Kind::Conflict.because(format!(
                "The partition {topic}-{index} is already moving; wait for that move, or cancel it."
            )));
        }
    }
    Ok(layout)
}

/// Gives each partition `factor` replicas on the chosen brokers, which are at least as many. A replica
/// stays where it is, unless another broker is in a rack with fewer of its partition, or has two
/// replicas less.
fn place(before: &[Vec<BrokerId>], racks: &Racks<'_>, factor: usize) -> Vec<Vec<BrokerId>> {
    let kept = |replicas: &Vec<BrokerId>| {
        Vec::from_iter(replicas.iter().copied().filter(|id| racks.contains_key(id)).take(factor))
    };
    let mut after = Vec::from_iter(before.iter().map(kept));
    let mut loads = map_of(racks.keys().map(|id| (*id, 0_usize)));
    after.iter().flatten().for_each(|id| *loads.entry(*id).or_default() += 1);
    // Puts the best broker into a slot. The broker that has the slot wins a tie.
    let mut fill = |replicas: &mut Vec<BrokerId>, slot: usize| {
        let holder = (slot < replicas.len()).then(|| replicas.remove(slot));
        holder.iter().for_each(|id| *loads.entry(*id).or_default() -= 1);
        let free = racks.iter().filter(|(id, _)| !replicas.contains(id));
        let best = free.min_by_key(|(id, rack)| {
            let neighbours = replicas.iter().filter(|other| racks[*other] == **rack).count();
            (neighbours, loads[*id], Some(**id) != holder)
        });
        let best = *best.expect("there are at least as many brokers as replicas").0;
        *loads.entry(best).or_default() += 1;
        replicas.insert(slot, best);
    };
    // Leaders are placed first, so that they are spread too.
    for slot in 0..factor {
        after
            .iter_mut()
            .filter(|replicas| replicas.len() == slot)
            .for_each(|replicas| fill(replicas, slot));
    }
    // The slots take turns, so that a new broker gets leaders and followers alike.
    for round in 0..factor {
        for (turn, replicas) in after.iter_mut().enumerate() {
            fill(replicas, (turn + round) % factor);
        }
    }
    after
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A digit of `before` and `expected` is a broker. `racks` has a letter for each chosen broker, from 1.
    fn check(before: &str, racks: &str, factor: usize, expected: &str) {
        let lists = |text: &str| {
            let ids =
                |list: &str| Vec::from_iter(list.bytes().map(|id| BrokerId((id - b'0').into())));
            Vec::from_iter(text.split(' ').map(ids))
        };
        let racks = (1..).map(BrokerId).zip(racks.split(' ').map(Some)).collect();
        assert_eq!(place(&lists(before), &racks, factor), lists(expected), "{before}");
    }

    #[test]
    fn replicas_move_only_for_the_choice_the_racks_or_the_load() {
        check("12 23 31", "a a a", 2, "12 23 31");
        check("123 231 312", "a a a", 2, "12 23 31");
        check("14", "a a a", 2, "12");
        check("1", "a a b", 2, "13");
        check("1 1 1", "a a a", 1, "2 3 1");
    }
}

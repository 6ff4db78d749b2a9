//! Equal changes of single partitions become one record with a list.

use std::collections::{BTreeMap, BTreeSet};

use millrace_model::limits::MAX_LISTED_PARTITIONS;
use millrace_model::{LeaderEpoch, PartitionEpoch, PartitionId, TopicId, Uuid};

use crate::partition::PartitionChange;
use crate::record::Record;

/// Records with the effect of `records`, with lists where possible. Only consecutive changes
/// of distinct partitions are merged, because their order does not matter.
pub(super) fn merge(records: Vec<Record>) -> Vec<Record> {
    if records.len() < 2 {
        return records;
    }
    let mut merged = Vec::new();
    // For each change without its partition: the place in `merged` of the list that takes more.
    let mut open = BTreeMap::new();
    let mut changed = BTreeSet::new();
    for record in records {
        let Record::PartitionChange(change) = record else {
            open.clear();
            merged.push(record);
            continue;
        };
        if !changed.insert(change.id) {
            open.clear();
        }
        let place = open.entry(without_partition(&change)).or_insert(merged.len());
        match merged.get_mut(*place) {
            Some(Record::ListChange { others, .. }) if others.len() + 1 < MAX_LISTED_PARTITIONS => {
                others.push(change.id);
            }
            _ => {
                *place = merged.len();
                merged.push(Record::ListChange { change, others: Vec::new() });
            }
        }
    }
    let shortest = |record| match record {
        Record::ListChange { change, others } if others.is_empty() => {
            Record::PartitionChange(change)
        }
        record => record,
    };
    merged.into_iter().map(shortest).collect()
}

fn without_partition(change: &PartitionChange) -> PartitionChange {
    PartitionChange {
        id: PartitionId { topic: TopicId(Uuid::ZERO), index: 0 },
        partition_epoch: PartitionEpoch::default(),
        leader_epoch: LeaderEpoch::default(),
        ..change.clone()
    }
}

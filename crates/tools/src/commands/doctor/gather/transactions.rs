//! Finds the transactions that hold a last stable offset at an old record, and asks their coordinators.

use std::collections::BTreeMap;

use millrace_client::{ClientError, TopicPartition};
use millrace_model::{Offset, ProducerId};

use super::offsets::{Offsets, first_recent};
use super::survey::{Subject, Survey};
use crate::commands::doctor::facts::{Facts, Transaction};

/// The subject of the calls that follow once a partition is held back.
pub const SUBJECT: Subject =
    Subject { name: "old open transactions", right: "Read on their topics" };

/// The most producers whose coordinators are asked, one after the other. The oldest producer ids
/// come first.
const MAX_PRODUCERS: usize = 100;

type Transactions = BTreeMap<ProducerId, Transaction>;

/// The transactions with open records that are older than `--max-delay`.
pub async fn gather(
    survey: &Survey,
    facts: &Facts,
    offsets: &Offsets,
) -> Result<Transactions, ClientError> {
    let is_held = |partition: &&TopicPartition| {
        offsets.high_watermark.get(*partition) > offsets.last_stable.get(*partition)
    };
    let held = Vec::from_iter(offsets.last_stable.keys().filter(is_held));
    let mut recent = first_recent(survey, facts, &held).await;
    recent.retain(|partition, first| {
        offsets.last_stable.get(partition).is_some_and(|stable| stable < first)
    });
    if recent.is_empty() {
        return Ok(Transactions::new());
    }
    let suspects = Vec::from_iter(recent.into_keys());
    let earlier = holders(survey, &suspects, offsets).await?;
    if earlier.len() > MAX_PRODUCERS {
        survey.skip(SUBJECT, format!("only {MAX_PRODUCERS} of {} were checked", earlier.len()));
    }
    let mut described = BTreeMap::new();
    for producer in earlier.into_keys().take(MAX_PRODUCERS) {
        let transaction = match survey.cluster.transactional_id_of(producer).await? {
            Some(id) => survey.cluster.describe_transaction(&id).await?,
            None => None,
        };
        described.insert(producer, transaction);
    }
    // A marker may have arrived meanwhile. The coordinator then spoke of a later transaction.
    let still_open = holders(survey, &suspects, offsets).await?.into_iter();
    let known = still_open.filter_map(|(producer, open)| {
        Some((producer, Transaction { described: described.remove(&producer)?, ..open }))
    });
    Ok(known.collect())
}

/// The producers whose open records begin at the last stable offsets.
async fn holders(
    survey: &Survey,
    partitions: &[TopicPartition],
    offsets: &Offsets,
) -> Result<Transactions, ClientError> {
    let mut found = Transactions::new();
    for (partition, producers) in survey.cluster.describe_producers(partitions, None).await? {
        // Retention may have moved the last stable offset beyond the first record.
        let holding = 0..=offsets.last_stable.get(&partition).copied().unwrap_or(-1);
        for open in
            producers.iter().filter(|producer| holding.contains(&producer.current_txn_start_offset))
        {
            let transaction = found.entry(ProducerId(open.producer_id)).or_default();
            transaction
                .first_offsets
                .insert(partition.clone(), Offset(open.current_txn_start_offset));
        }
    }
    Ok(found)
}

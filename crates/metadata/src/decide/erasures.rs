//! The life of an erasure: its order, the reports of brokers, and its completion or cancellation.

use std::collections::BTreeSet;
use std::sync::Arc;

use millrace_model::limits::{
    MAX_COMPLETE_ERASURES, MAX_ERASURE_KEYS, MAX_ERASURE_PARTITIONS, MAX_ERASURE_TOPICS,
    MAX_OPEN_ERASURES,
};
use millrace_model::{ErrorCode, PartitionId, Timestamp, Uuid};

use super::{Decision, Draft, Refusal, all_or_nothing, internal_topics, refuse};
use crate::erasure::{ErasedTopic, Erasure, ErasureRecord, ErasureReport};
use crate::image::Image;
use crate::record::Record;

/// Stores an open order, and gives it its number. The reply is false if the order is known already, so a client may repeat it.
pub fn order_erasure(image: &Image, order: &Erasure) -> Decision<Result<bool, Refusal>> {
    all_or_nothing(image, |draft| {
        check_size(order)?;
        if let Some(known) = image.erasure(order.id) {
            let topics =
                |order: &Erasure| Vec::from_iter(order.topics.iter().map(|topic| topic.id));
            let is_same = match known.completed_at {
                None => known.topics == order.topics,
                Some(_) => topics(known) == topics(order),
            };
            let why = "Another erasure has this id.";
            return if is_same { Ok(false) } else { refuse(ErrorCode::InvalidRequest, why) };
        }
        order.topics.iter().try_for_each(|topic| check_topic(image, topic))?;
        if image.open_erasures().len() >= MAX_OPEN_ERASURES {
            let why = format!(
                "{MAX_OPEN_ERASURES} erasures are open; `millrace erase --status` says what they \
                 wait for, and --cancel cancels one."
            );
            return refuse(ErrorCode::PolicyViolation, why);
        }
        for topic in order.topics.iter().filter(|topic| !image.was_erased(topic.id)) {
            draft.push(Record::Erasure(ErasureRecord::Topic(topic.id)));
        }
        let numbered = Erasure { number: next_number(image)?, ..order.clone() };
        draft.push(Record::Erasure(ErasureRecord::Order(Arc::new(numbered))));
        Ok(true)
    })
}

/// Takes a report, and completes the order if it waits for nothing else. A repeated report adds
/// nothing, but completes an order that a reassignment or a fence has left with nothing to wait for.
pub fn report_erasure(image: &Image, report: &ErasureReport, now: Timestamp) -> Decision<()> {
    let Some(order) = image.open_erasures().iter().find(|order| order.id == report.id) else {
        return Decision::unchanged(());
    };
    let mut draft = Draft::of(image);
    let broker = report.broker.filter(|broker| !order.brokers.contains(broker));
    let reported = BTreeSet::from_iter(&report.tiers);
    let mut tiers = image.unerased_tiers(order);
    tiers.retain(|id| reported.contains(id));
    if broker.is_some() || !tiers.is_empty() {
        let news = ErasureReport { broker, tiers, ..*report };
        draft.push(Record::Erasure(ErasureRecord::Report(news)));
    }
    let order = draft.image.erasure(report.id).expect("a report removes no order").clone();
    if draft.image.erasure_waits(&order).is_empty() {
        for (topic, covered) in order.coverage() {
            // Orders may complete in another sequence than that of their numbers.
            if image.was_erased(topic) && covered.number > image.erased_up_to(topic).number {
                draft.push(Record::Erasure(ErasureRecord::Fulfilled(topic, covered)));
            }
        }
        draft.end_erasure(order.completed(now));
    }
    draft.finish(())
}

/// Ends an open order without its missing reports. The reply is false if it was cancelled before.
///
/// Codes: INVALID_REQUEST if the order is unknown or complete.
pub fn cancel_erasure(image: &Image, id: Uuid, now: Timestamp) -> Decision<Result<bool, Refusal>> {
    all_or_nothing(image, |draft| match image.erasure(id) {
        None => refuse(ErrorCode::InvalidRequest, format!("The cluster knows no erasure {id}.")),
        Some(order) if order.is_cancelled => Ok(false),
        Some(order) if order.completed_at.is_some() => {
            refuse(ErrorCode::InvalidRequest, format!("Erasure {id} is complete already."))
        }
        Some(order) => {
            draft.end_erasure(Erasure { is_cancelled: true, ..order.completed(now) });
            Ok(true)
        }
    })
}

impl Draft {
    fn end_erasure(&mut self, ended: Erasure) {
        let complete = self.image.complete_erasures();
        let excess = (complete.len() + 1).saturating_sub(MAX_COMPLETE_ERASURES);
        for oldest in Vec::from_iter(complete[..excess].iter().map(|order| order.id)) {
            self.push(Record::Erasure(ErasureRecord::Forgotten(oldest)));
        }
        self.push(Record::Erasure(ErasureRecord::Order(Arc::new(ended))));
    }
}

/// The number of a new order.
fn next_number(image: &Image) -> Result<u32, Refusal> {
    // An order is forgotten only when many others have ended after it. Too few of those can be older, so the
    // cluster always remembers the order with the highest number.
    const { assert!(MAX_COMPLETE_ERASURES > MAX_OPEN_ERASURES) };
    let highest = image.erasures().map(|order| order.number).max().unwrap_or(0);
    match highest.checked_add(1) {
        Some(number) => Ok(number),
        None => {
            refuse(ErrorCode::PolicyViolation, "The cluster has used all numbers for erasures.")
        }
    }
}

fn check_size(order: &Erasure) -> Result<(), Refusal> {
    let topics = &order.topics;
    let distinct = BTreeSet::from_iter(topics.iter().map(|topic| topic.id)).len();
    let fits = |topic: &ErasedTopic| {
        let keys = order.keys as usize;
        topic.keys.digests.len() == keys
            && topic.keys.fingerprints.len() == keys
            && topic.keys.digests.is_sorted()
    };
    if order.id.is_zero() || order.keys == 0 || topics.is_empty() {
        return refuse(ErrorCode::InvalidRequest, "An erasure needs an id, a topic and a key.");
    }
    if distinct < topics.len() || !topics.iter().all(fits) {
        let why = "An erasure names each topic once, with the hashes of each key.";
        return refuse(ErrorCode::InvalidRequest, why);
    }
    for (what, count, limit) in [
        ("topics", topics.len(), MAX_ERASURE_TOPICS),
        ("partitions", topics.iter().map(|topic| topic.ends.len()).sum(), MAX_ERASURE_PARTITIONS),
        ("keys times topics", order.keys as usize * topics.len(), MAX_ERASURE_KEYS),
    ] {
        if count > limit {
            let why =
                format!("This erasure has {count} {what}, and {limit} are allowed; split it.");
            return refuse(ErrorCode::PolicyViolation, why);
        }
    }
    Ok(())
}

fn check_topic(image: &Image, erased: &ErasedTopic) -> Result<(), Refusal> {
    let name = &erased.name;
    if internal_topics::is_internal(name.as_str()) {
        let why = format!("Keys cannot be erased from the internal topic {name}.");
        return refuse(ErrorCode::InvalidTopicException, why);
    }
    image.check_not_registry(name.as_str(), "have keys erased")?;
    let Some(topic) = image.topic(erased.id).filter(|topic| topic.name == *name) else {
        return refuse(ErrorCode::UnknownTopicId, format!("The topic {name} was deleted."));
    };
    if erased.ends.len() != topic.partitions as usize {
        let why = format!("The topic {name} has {} partitions; order again.", topic.partitions);
        return refuse(ErrorCode::InvalidPartitions, why);
    }
    for (index, end) in (0..).zip(&erased.ends) {
        let partition = image.partition(PartitionId { topic: topic.id, index });
        let was_led = partition.is_some_and(|partition| end.epoch <= partition.leader_epoch);
        if !was_led || end.epoch.get() < 0 || end.offset.get() < 0 {
            let why = format!("{name}-{index} never had the end that this erasure names.");
            return refuse(ErrorCode::InvalidRequest, why);
        }
    }
    Ok(())
}

//! Producer ids, given to brokers in blocks (KIP-730).

use std::ops::Range;

use millrace_model::{BrokerEpoch, BrokerId, ErrorCode, ProducerId};

use super::{Decision, Refusal, all_or_nothing, check_broker_epoch, refuse};
use crate::image::Image;
use crate::record::Record;

/// How many ids a broker is given at once.
const PRODUCER_ID_BLOCK: i64 = 1000;

/// A cluster's first producer id is a random one of these. A producer whose address is switched from
/// another cluster keeps its id, and would break the sequences of a producer with the same id here. Kafka
/// counts from 0. The ids stay below 2^53, so JavaScript and JSON readers represent them exactly.
const FIRST_IDS: Range<i64> = 1 << 50..1 << 52;

/// Gives a broker the next block of producer ids.
///
/// Refuses with STALE_BROKER_EPOCH if the epoch is not the broker's current one.
pub fn allocate_producer_ids(
    image: &Image,
    broker: BrokerId,
    broker_epoch: BrokerEpoch,
) -> Decision<Result<Range<i64>, Refusal>> {
    all_or_nothing(image, |draft| {
        check_broker_epoch(image, broker, broker_epoch)?;
        let mut first = image.next_producer_id().get();
        if first < FIRST_IDS.start {
            first = random_first_id(image, broker);
        }
        let Some(next) = first.checked_add(PRODUCER_ID_BLOCK) else {
            let why = "Exhausted all producerIds as the next block's end producerId has exceeded \
                       the int64 type limit";
            return refuse(ErrorCode::UnknownServerError, why);
        };
        draft.push(Record::ProducerIds { next: ProducerId(next), broker, broker_epoch });
        Ok(first..next)
    })
}

/// The incarnation of a broker is a random number, also in clusters that were started from one image.
fn random_first_id(image: &Image, broker: BrokerId) -> i64 {
    let random = image.broker(broker).map_or(0, |known| u128::from_be_bytes(known.incarnation.0.0));
    FIRST_IDS.start + (random % (FIRST_IDS.end - FIRST_IDS.start) as u128) as i64
}

//! Producer ids, given to brokers in blocks (KIP-730).

use std::ops::Range;

use millrace_model::{BrokerEpoch, BrokerId, ErrorCode, ProducerId};

use super::{Decision, Refusal, all_or_nothing, check_broker_epoch, refuse};
use crate::image::Image;
use crate::record::Record;

/// How many ids a broker is given at once.
const PRODUCER_ID_BLOCK: i64 = 1000;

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
        let first = image.next_producer_id().get();
        let Some(next) = first.checked_add(PRODUCER_ID_BLOCK) else {
            let why = "Exhausted all producerIds as the next block's end producerId has exceeded \
                       the int64 type limit";
            return refuse(ErrorCode::UnknownServerError, why);
        };
        draft.push(Record::ProducerIds { next: ProducerId(next), broker, broker_epoch });
        Ok(first..next)
    })
}

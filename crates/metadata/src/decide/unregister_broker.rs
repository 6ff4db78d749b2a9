//! Removal of a broker that is gone for good, at an operator's request.

use millrace_model::{BrokerId, ErrorCode};

use super::{Decision, Draft, Refusal, refuse};
use crate::config::Resource;
use crate::config::names::CORDONED_LOG_DIRS;
use crate::image::Image;
use crate::partition::SharedState;
use crate::record::Record;

/// Removes a broker's registration. It leaves ISRs and ELRs, but stays where it is the last member
/// of an ISR: if it comes back, it holds records that no other replica has.
///
/// A cordoned broker is being drained, and is refused with INVALID_REQUEST until it is empty. Its cordon
/// goes with it, so that a new broker can have its id.
pub fn unregister_broker(image: &Image, id: BrokerId) -> Decision<Result<(), Refusal>> {
    let Some(broker) = image.broker(id) else {
        let why = format!("Broker ID {id} is not currently registered");
        return Decision::unchanged(refuse(ErrorCode::BrokerIdNotRegistered, why));
    };
    let mut draft = Draft::of(image);
    if image.is_cordoned_whole(id) {
        if let left @ 1.. = image.load(id).replicas {
            let why = format!(
                "Broker {id} is cordoned and still has {left} replica(s); move them, or \
                 delete its {CORDONED_LOG_DIRS}."
            );
            return Decision::unchanged(refuse(ErrorCode::InvalidRequest, why));
        }
        let name = CORDONED_LOG_DIRS.to_owned();
        draft.push(Record::Config { resource: Resource::broker(id), name, value: None });
    }
    draft.retire(broker);
    draft.push(Record::UnregisterBroker { id, epoch: broker.epoch });
    let counts = |_: &Image, state: &SharedState| state.is_in_isr_or_elr(id);
    draft.change_states(counts, |change| {
        change.without(id);
        change.distrusted = Some(id);
    });
    draft.follow_broker_files();
    draft.finish(Ok(()))
}

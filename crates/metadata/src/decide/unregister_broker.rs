//! Removal of a broker that is gone for good, at an operator's request.

use millrace_model::{BrokerId, ErrorCode};

use super::{Decision, Draft, Refusal, refuse};
use crate::image::Image;
use crate::record::Record;

/// Removes a broker's registration. It leaves ISRs and ELRs, but stays where it is the last member
/// of an ISR: if it comes back, it holds records that no other replica has.
pub fn unregister_broker(image: &Image, id: BrokerId) -> Decision<Result<(), Refusal>> {
    let Some(broker) = image.broker(id) else {
        let why = format!("Broker ID {id} is not currently registered");
        return Decision::unchanged(refuse(ErrorCode::BrokerIdNotRegistered, why));
    };
    let mut draft = Draft::of(image);
    draft.push(Record::UnregisterBroker { id, epoch: broker.epoch });
    let counted = draft.hosted(id, |p| p.isr.contains(&id) || p.elr.contains(&id));
    draft.change_each(counted, |change| {
        change.without(id);
        change.distrusted = Some(id);
    });
    draft.finish(Ok(()))
}

//! Registration of controllers: where tools reach them and what they can run (KIP-919).

use super::{Decision, Refusal, all_or_nothing};
use crate::broker::ControllerRegistration;
use crate::image::Image;
use crate::record::Record;

/// Registers a controller. An identical registration changes nothing.
///
/// Refuses with UNSUPPORTED_VERSION if the controller cannot read the records of the cluster.
pub fn register_controller(
    image: &Image,
    controller: &ControllerRegistration,
) -> Decision<Result<(), Refusal>> {
    all_or_nothing(image, |draft| {
        super::releases::check_level(image, &controller.features)?;
        if image.controller(controller.id).is_none_or(|known| **known != *controller) {
            draft.push(Record::RegisterController(controller.clone()));
        }
        draft.finalize_if_new();
        Ok(())
    })
}

//! Registration of controllers: where tools reach them and what they can run (KIP-919).

use super::Decision;
use crate::broker::ControllerRegistration;
use crate::image::Image;
use crate::record::Record;

/// Registers a controller. An identical registration changes nothing.
pub fn register_controller(image: &Image, controller: &ControllerRegistration) -> Decision<()> {
    if image.controller(controller.id).is_some_and(|c| **c == *controller) {
        return Decision::unchanged(());
    }
    Decision { records: vec![Record::RegisterController(controller.clone())], reply: () }
}

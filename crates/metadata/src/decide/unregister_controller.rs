//! Removal of a controller's registration, at an operator's request (KIP-1312).

use millrace_model::{BrokerId, ErrorCode};

use super::{Decision, Refusal, all_or_nothing, refuse};
use crate::feature::{InUse, LEVEL_WITH_CONTROLLER_REMOVAL, names};
use crate::image::Image;
use crate::record::Record;

/// Removes the registration of controller `id`, so that it no longer holds back features. The
/// voters stay as they are. `local` is the controller that decides.
///
/// Refusals: INVALID_REQUEST for `local`; UNSUPPORTED_VERSION below `metadata.version` 4.4-IV2;
/// CONTROLLER_ID_NOT_REGISTERED.
pub fn unregister_controller(
    image: &Image,
    local: BrokerId,
    id: BrokerId,
) -> Decision<Result<(), Refusal>> {
    all_or_nothing(image, |draft| {
        if id == local {
            let why = "Controller cannot unregister itself while it is active.";
            return refuse(ErrorCode::InvalidRequest, why);
        }
        if image.feature(names::METADATA_VERSION) < LEVEL_WITH_CONTROLLER_REMOVAL {
            let why =
                "The current MetadataVersion is too old to support controller unregistration.";
            return refuse(ErrorCode::UnsupportedVersion, why);
        }
        if image.controller(id).is_none() {
            let why = format!("Controller ID {id} is not currently registered.");
            return refuse(ErrorCode::ControllerIdNotRegistered, why);
        }
        draft.note_use(InUse::Kafka44);
        draft.push(Record::UnregisterController { id });
        Ok(())
    })
}

//! Removal of a controller's registration, at an operator's request (KIP-1312).

use millrace_model::{BrokerId, ErrorCode};

use super::releases::if_all_can_read;
use super::{Decision, Refusal, refuse};
use crate::feature::{KAFKA_4_4_RECORDS, LEVEL_WITH_CONTROLLER_REMOVAL, names};
use crate::image::Image;
use crate::record::Record;

/// Removes the registration of controller `id`, so that it no longer holds back features. The
/// voters stay as they are. `local` is the controller that decides.
///
/// Refusals: INVALID_REQUEST for `local`; UNSUPPORTED_VERSION below `metadata.version` 4.4-IV2, or
/// while a node cannot read the record; CONTROLLER_ID_NOT_REGISTERED.
pub fn unregister_controller(
    image: &Image,
    voters: &[BrokerId],
    local: BrokerId,
    id: BrokerId,
) -> Decision<Result<(), Refusal>> {
    if_all_can_read(image, voters, |draft| {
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
        draft.announce_records(KAFKA_4_4_RECORDS);
        draft.push(Record::UnregisterController { id });
        Ok(())
    })
}

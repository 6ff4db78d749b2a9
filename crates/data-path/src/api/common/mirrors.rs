//! Topics that are mirrors. Only `millrace mirror` may take an offset in them (MIRROR-1 to MIRROR-3).

use millrace_config::topic;
use millrace_metadata::{Image, Resource, Topic};
use millrace_model::{ErrorCode, Planted};

use super::errors::PartitionError;

/// The name of the mirror that a topic belongs to.
pub fn mirror_of<'a>(image: &'a Image, found: &Topic) -> Option<&'a str> {
    image.config(&Resource::topic(&found.name), topic::MILLRACE_MIRROR_OF.name)?.split(':').next()
}

/// Whether no transaction may include the topic. Even one without records would write a marker.
pub fn refuses_transactions(image: &Image, found: &Topic) -> bool {
    if Planted::MarkerInMirror.is_here() {
        return false;
    }
    mirror_of(image, found).is_some()
}

/// What a producer is answered. All producers retry after this code, so they can move before the promotion.
pub fn refusal(name: &str, mirror: &str) -> PartitionError {
    let message = format!(
        "Topic {name} belongs to the mirror {mirror}, and takes records only after `millrace mirror promote`"
    );
    PartitionError::with(ErrorCode::NotEnoughReplicas, message)
}

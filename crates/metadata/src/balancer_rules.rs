//! When the balancer must wait. Its triggers, its steps and the decisions about them all ask.

use millrace_model::{BrokerId, Planted};

use crate::image::Image;

/// Why the balancer must not begin a move now.
pub(crate) fn interruption(image: &Image) -> Option<String> {
    let mut down = down_brokers(image);
    if Planted::BalancerIgnoresOutage.is_here() {
        down.clear();
    }
    let why = if !image.is_release_0_6_finalized() {
        "the upgrade is not finalized".to_owned()
    } else if image.balancer().is_paused {
        "it is paused".to_owned()
    } else if down.len() > 1 {
        format!("{} are down, and it acts only while at most one is", brokers(&down))
    } else {
        format!(
            "{} is being reassigned by hand",
            image.partition_name(image.manual_reassignment()?)
        )
    };
    Some(format!("the balancer moves nothing, because {why}"))
}

/// A broker without replicas does not count.
pub(crate) fn down_brokers(image: &Image) -> Vec<BrokerId> {
    image.hosts().filter(|id| !image.is_active(*id)).collect()
}

/// Such as `broker 4` or `brokers 4, 5`.
pub(crate) fn brokers(ids: &[BrokerId]) -> String {
    let numbers = Vec::from_iter(ids.iter().map(BrokerId::to_string)).join(", ");
    format!("broker{} {numbers}", if ids.len() == 1 { "" } else { "s" })
}

//! `wait`: returns when topics have caught up, or when groups can start here (MIRROR-14).

use std::collections::BTreeSet;

use futures::future::BoxFuture;

use super::order::Order;
use crate::error::Result;
use crate::inspection::{Goal, Inspection};
use crate::mirror::Mirror;

/// Waits until each of `groups` has stopped at the source and has its offsets here. Without groups it waits
/// until the topics have all that the source had at the call. Returns the other topics that the groups
/// read, whose offsets are not copied.
///
/// # Errors
/// If a promotion would be refused, or the order's time is over.
pub fn wait<'a>(
    mirror: &'a Mirror,
    order: &'a Order,
    groups: &'a [String],
) -> BoxFuture<'a, Result<BTreeSet<String>>> {
    Box::pin(async move {
        let goal = if groups.is_empty() { Goal::CaughtUp } else { Goal::Groups(groups) };
        let scope = |name: &str| order.has(name);
        let mut inspection = Inspection::new(mirror, &scope, goal, order.is_forced);
        let found = order.patience(mirror).until_ready(&mut inspection).await?;
        if groups.is_empty() {
            order.check_chosen(mirror, &found)?;
        }
        order.tell_warnings(&found);
        Ok(found.other_topics)
    })
}

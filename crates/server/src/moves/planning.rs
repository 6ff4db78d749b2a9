//! Makes a plan on the active controller, off its threads for heartbeats and decisions.

use std::sync::Arc;

use futures::future::BoxFuture;
use millrace_data_path::node::Node;
use millrace_metadata::{Image, Refusal, moves};
use millrace_model::ErrorCode;
use millrace_model::space::Size;
use millrace_placement::{Goal, Obstacle, Plan};

use super::marks::limit_percent;
use super::reports;

/// A plan, and the image that it was made for. `is_automatic` says that the balancer asks.
///
/// # Errors
/// REQUEST_TIMED_OUT if an active broker does not report its disks.
pub(crate) fn plan(
    node: &Arc<Node>,
    goal: Goal,
    is_automatic: bool,
) -> BoxFuture<'_, Result<(Arc<Image>, Plan), Refusal>> {
    Box::pin(async move {
        let _alone = node.moves.planning.lock().await;
        let image = node.image();
        let reports = reports::of_all(node, &image).await;
        let is_leaving = |id| matches!(&goal, Goal::Drain(leaving) if leaving.contains(&id));
        let mut needed =
            image.brokers().filter(|broker| broker.is_active() && !is_leaving(broker.id));
        if let Some(silent) = needed.find(|broker| !reports.0.contains_key(&broker.id)) {
            let why = format!(
                "Broker {} does not report its disks to the controller. If that broker runs release \
                 0.5.0, upgrade it; otherwise run `millrace doctor`.",
                silent.id
            );
            return Err(Refusal::new(ErrorCode::RequestTimedOut, why));
        }
        drop(needed);
        let limit = limit_percent(node);
        let planning = move || {
            let layout = moves::layout(&image, &reports, limit, is_automatic);
            drop(reports);
            (image, millrace_placement::plan(&layout, &goal))
        };
        Ok(node.host.service.blocking(planning).await)
    })
}

/// Tells of the first of these obstacles, and counts their partitions; `None` if there is none.
pub(crate) fn explain<'a>(
    image: &Image,
    obstacles: impl Iterator<Item = &'a Obstacle>,
) -> Option<String> {
    let mut obstacles = Vec::from_iter(obstacles);
    let unplaced = obstacles.iter().map(|obstacle| match obstacle {
        Obstacle::NoSpace { bytes, .. } => *bytes,
        _ => 0,
    });
    let total = match obstacles.first()? {
        Obstacle::NoSpace { .. } => format!(", since {} do not fit", Size(unplaced.sum())),
        _ => String::new(),
    };
    obstacles.dedup_by_key(|obstacle| obstacle.partition());
    let first = obstacles.first()?;
    let why = first.explain(&image.partition_name(first.partition()));
    Some(format!("{} partition(s) cannot move{total}: {why}", obstacles.len()))
}

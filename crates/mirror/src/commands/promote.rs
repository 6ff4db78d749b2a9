//! `promote`: mirrors become ordinary topics, once they have all that the source acknowledged (MIRROR-15).

use std::time::Duration;

use futures::future::BoxFuture;
use millrace_command_support::mirror_notes::{Level, Notes, Readiness};

use super::check::{check_clusters, missing_permissions};
use super::order::{self, Cut, Order};
use crate::error::{Error, Result};
use crate::inspection::{Goal, Inspected, Inspection, Partition};
use crate::journal::{Changes, TopicNote};
use crate::limits::{DRY_RUN_GRACE, SETTINGS_PER_ROUND};
use crate::manager::topics::copy_settings;
use crate::mirror::{Mirror, Topic};

/// Promotes topics once the source has been quiet for `quiet`.
///
/// # Errors
/// If there are obstacles, or if the order's time is over.
pub fn promote<'a>(
    mirror: &'a Mirror,
    order: &'a Order,
    quiet: Duration,
) -> BoxFuture<'a, Result<Vec<Cut>>> {
    Box::pin(async move {
        let scope = |name: &str| order.has(name);
        let goal = Goal::Promotion(quiet);
        let mut inspection = Inspection::new(mirror, &scope, goal, order.is_forced);
        let mut patience = order.patience(mirror);
        let (found, cut) = loop {
            let found = patience.until_ready(&mut inspection).await?;
            order.check_chosen(mirror, &found)?;
            match Box::pin(note_cuts(mirror, &found, goal)).await {
                Ok(cut) => break (found, cut),
                Err(error) => patience.after(error).await?,
            }
        };
        order.tell_warnings(&found);
        let mut topics = found.survey.topics;
        topics.retain(|topic| !topic.is_mirror);
        topics.extend(cut);
        order.patience(mirror).insist(|| order::switch(mirror, &topics, false)).await?;
        Ok(order::cuts(mirror, &topics).await)
    })
}

/// Runs the checks of a promotion while producers still write, and changes nothing. It watches the source for
/// `watched`, and a little longer while something is pending. By then the mirror must have copied what the source had
/// at the start.
pub async fn dry_run(mirror: &Mirror, order: &Order, watched: Duration) -> Result<Readiness> {
    let scope = |name: &str| order.has(name);
    let mut inspection = Inspection::new(mirror, &scope, Goal::Rehearsal, order.is_forced);
    (order.tell)("Checking the permissions, comparing the logs and watching the source...");
    check_clusters(mirror).await?;
    let first = inspection.look().await?;
    let denied = missing_permissions(mirror, &first, &scope).await?;
    tokio::time::sleep(watched).await;
    let deadline = mirror.host().clock.now() + DRY_RUN_GRACE;
    let mut found = inspection.look().await?;
    while found.verdict().is_err_and(|error| error.is_temporary)
        && mirror.host().clock.now() < deadline
    {
        tokio::time::sleep(DRY_RUN_GRACE / 10).await;
        found = inspection.look().await?;
    }
    if found.findings(Level::Warning).count() == found.readiness.findings.len() {
        order.check_chosen(mirror, &found)?;
    }
    found.readiness.findings.splice(..0, denied);
    Ok(found.readiness)
}

/// Copies the settings a last time, and notes the cuts if the source still is as it was inspected.
async fn note_cuts(mirror: &Mirror, found: &Inspected, goal: Goal<'_>) -> Result<Vec<Topic>> {
    for some in found.mirrors.chunks(SETTINGS_PER_ROUND) {
        copy_settings(mirror, Vec::from_iter(some)).await?;
    }
    let leaders = Vec::from_iter(found.partitions.iter().map(|one| one.there.clone()));
    mirror.source.confirm(&leaders).await?;
    let ends = mirror.source.all_offsets(&leaders, Partition::end_bound(goal)).await?;
    if let Some((one, _)) = found.partitions.iter().zip(&ends).find(|(one, end)| one.end != **end) {
        return Err(Error::not_yet(format!(
            "{} has just received records at the source",
            one.there
        )));
    }
    let mut topics = found.mirrors.clone();
    // An inspection without pending findings has every partition, in the order of the topics.
    let mut ends = ends.into_iter();
    for topic in &mut topics {
        topic.note.is_swapping = false;
        topic.note.cut_ms = mirror.host().clock.wall().get();
        topic.note.cuts = ends.by_ref().take(topic.partitions as usize).collect();
    }
    let mut is_overtaken = false;
    let mut decide = |notes: &Notes, changes: &mut Changes| {
        let mut noted = topics.iter().filter_map(|topic| notes.topic(&topic.name, topic.id));
        is_overtaken = noted.any(|note| note.has_gap());
        if !is_overtaken {
            topics.iter().for_each(|topic| changes.put(TopicNote::key(&topic.name), &topic.note));
        }
    };
    mirror.journal.update(&mut decide).await?;
    if is_overtaken {
        return Err(Error::not_yet("a failover has begun"));
    }
    Ok(topics)
}

//! A swap of sites (MIRROR-17). `demote` records it in the note of each topic that it closes. Until the source has
//! promoted its own topic, neither site takes records, and `demote --undo` can call the swap off.

use millrace_command_support::mirror_notes::Level;
use millrace_model::set_of;

use super::order::{self, Order};
use crate::error::{Error, Obstacles, Result};
use crate::inspection::{Goal, Inspection};
use crate::journal::{RIGHTS_ENDED, STATED_FACTOR};
use crate::mirror::{Mirror, Offer, Topic, all};
use crate::opposite::notes_at_source;
use crate::side::Bound;

/// Waits until the source's mirrors of these topics could be promoted, while the topics here still take records.
/// It is the dry run of that promotion.
pub async fn rehearse(
    mirror: &Mirror,
    order: &Order,
    offer: &Offer,
    topics: &[Topic],
) -> Result<()> {
    let open = topics.iter().filter(|topic| !topic.is_mirror && offer.follows(topic));
    for name in set_of(open.map(|topic| &offer.origins[&topic.source_name].name)) {
        let mut patience = order.patience(mirror);
        let Some(notes) = patience.insist(|| notes_at_source(mirror, name)).await? else {
            order.warn(format_args!(
                "the state of the source's mirror {name} was not checked, because that requires \
                 Read on its topic _mirror-{name}"
            ));
            continue;
        };
        let opposite = mirror.opposite(name, notes.get(STATED_FACTOR));
        let scope = |topic: &str| {
            order.has(topic) && offer.origins.get(topic).is_some_and(|origin| origin.name == *name)
        };
        let mut inspection = Inspection::new(&opposite, &scope, Goal::Rehearsal, false);
        let context = format!(
            "the source's mirror {name} is not ready for the swap; `promote` would report there"
        );
        let found = patience.until_ready(&mut inspection).await;
        let found = found.map_err(|error| error.within(&context))?;
        for finding in found.findings(Level::Warning) {
            order.warn(format_args!(
                "`promote` of the source's mirror {name} will report: {finding}"
            ));
        }
        for row in found.readiness.groups.iter().filter(|row| row.state == "moved") {
            order.warn(format_args!(
                "group {:?} has run at the source, so it continues from its offsets there, not \
                 from its offsets here; if that was only a test, cancel the swap and delete the \
                 group there",
                row.group
            ));
        }
    }
    Ok(())
}

/// Lets demoted topics take records again, as long as the source has not promoted its own. Returns their names.
pub async fn undo(mirror: &Mirror, order: &Order) -> Result<Vec<String>> {
    let mut patience = order.patience(mirror);
    let (topics, open) = patience.insist(|| choose_demoted(mirror, order)).await?;
    if !topics.is_empty() {
        patience.insist(|| end_rights(mirror)).await?;
    }
    patience.insist(|| order::switch(mirror, &topics, false)).await?;
    let offer = patience.insist(|| mirror.offer()).await?;
    if let Some(topic) = topics.iter().find(|topic| !offer.follows(topic)) {
        return Err(Error::refusal(format!(
            "topic {} was promoted at the source in the meantime, so both clusters accept writes; \
             demote it again",
            topic.name
        )));
    }
    Ok(topics.into_iter().map(|topic| topic.name).chain(open).collect())
}

/// The ACLs and quotas of a cluster that stays in use are its own.
async fn end_rights(mirror: &Mirror) -> Result<()> {
    mirror.journal.update(&mut |_, changes| changes.put(RIGHTS_ENDED.to_owned(), &true)).await
}

/// The chosen topics that are closed for a swap, and the names of those that are open again.
async fn choose_demoted(mirror: &Mirror, order: &Order) -> Result<(Vec<Topic>, Vec<String>)> {
    let offer = mirror.offer().await?;
    let mut survey = order.survey(mirror).await?;
    survey.topics.retain(|topic| topic.is_copied() && topic.note.is_adopted);
    let mut obstacles = Obstacles::default();
    for topic in &survey.topics {
        if !topic.note.is_swapping || !offer.follows(topic) || lacks_records(mirror, topic).await? {
            obstacles.add(format!(
                "the source has promoted topic {}, so its demotion cannot be undone; finish the swap, \
                 and then swap back",
                topic.name
            ));
        }
    }
    obstacles.check()?;
    let mut open = Vec::from_iter(survey.others.into_keys());
    open.retain(|name| {
        let here = mirror.here.client.cached_topic(name);
        here.is_some_and(|here| offer.is_mirror_of(name, here.id))
    });
    if open.is_empty() && survey.topics.is_empty() {
        return Err(Error::refusal(
            "--topic matches no demoted topic; use the same file and topics as for the demotion",
        ));
    }
    Ok((survey.topics, open))
}

/// Whether the source is ahead. It may have been promoted and demoted again while no process ran here.
async fn lacks_records(mirror: &Mirror, topic: &Topic) -> Result<bool> {
    let topics = std::slice::from_ref(topic);
    let theirs = all(mirror.places_there(topics))?;
    let theirs = mirror.source.all_offsets(&theirs, Bound::HighWatermark).await?;
    let ours = mirror.here.all_offsets(&all(mirror.places_here(topics))?, Bound::End).await?;
    Ok(theirs.iter().zip(ours).any(|(theirs, ours)| *theirs > ours))
}

//! Reads and commits the positions of groups, and tells how a group stands in both clusters.

use std::collections::{BTreeMap, BTreeSet};

use millrace_client::{GroupListing, OffsetNotes, TopicPartition};
use millrace_model::{Offset, map_of};

use crate::core::positions::{GroupNote, Position, Positions};
use crate::error::Result;
use crate::limits::POSITIONS_PER_COMMIT;
use crate::mirror::{Mirror, Topic};
use crate::side::Side;

/// Groups by id.
pub type Listings = BTreeMap<String, GroupListing>;

/// The groups of both clusters that the mirror's file chooses, and the topics whose positions count.
pub struct Groups<'a> {
    mirror: &'a Mirror,
    pub there: Listings,
    pub here: Listings,
    topics: BTreeSet<&'a str>,
}

/// One group in both clusters.
#[derive(Default)]
pub struct Standing {
    pub there: Positions,
    pub here: Positions,
    /// Its topics at the source whose positions do not count.
    pub other_topics: BTreeSet<String>,
    /// Its note from before the positions were read.
    pub note: GroupNote,
    /// Whether it has run here (MIRROR-14).
    pub is_moved: bool,
}

impl<'a> Groups<'a> {
    /// Lists the groups of both clusters.
    pub async fn list(mirror: &'a Mirror, topics: &'a [Topic]) -> Result<Groups<'a>> {
        let there = list(mirror, &mirror.source).await?;
        Ok(Groups { there, ..Groups::list_here(mirror, topics).await? })
    }

    /// Lists the groups of this cluster, as if the source had none.
    pub async fn list_here(mirror: &'a Mirror, topics: &'a [Topic]) -> Result<Groups<'a>> {
        let here = list(mirror, &mirror.here).await?;
        Ok(Groups {
            mirror,
            there: Listings::new(),
            here,
            topics: topics.iter().map(|topic| topic.name.as_str()).collect(),
        })
    }

    /// Reads a group's positions. With `is_stable` it waits for the source's open transactions.
    pub async fn standing(&self, group: &GroupListing, is_stable: bool) -> Result<Standing> {
        let Mirror { source, here, journal, .. } = self.mirror;
        let note = journal.known().await.get(&GroupNote::key(&group.id)).unwrap_or_default();
        let mut found = Standing { note, ..Standing::default() };
        let counts = |(topic, _): &TopicPartition| self.topics.contains(topic.as_str());
        if self.there.contains_key(&group.id) {
            found.there = positions(source, group, &[]).await?;
            let others = found.there.extract_if(.., |key, _| !counts(key));
            found.other_topics = others.map(|((topic, _), _)| topic).collect();
        }
        if is_stable && !found.there.is_empty() && !group.is_share() {
            found.there =
                positions(source, group, &Vec::from_iter(found.there.keys().cloned())).await?;
        }
        let listed = self.here.get(&group.id);
        if listed.is_some() || !found.there.is_empty() {
            found.here = positions(here, listed.unwrap_or(group), &[]).await?;
            found.here.retain(|key, _| counts(key));
        }
        // A group that was deleted here follows the source again.
        found.is_moved =
            (listed.is_some() || !found.here.is_empty()) && found.note.shows_move(&found.here);
        if let Some(listed) = listed {
            found.is_moved |=
                listed.is_share() != group.is_share() || has_members(here, listed).await?;
        }
        Ok(found)
    }

    /// Like [`Groups::standing`] for a command. The manager may store a position meanwhile, which the older
    /// note lacks, so a move counts only if the newest note agrees.
    pub async fn confirmed_standing(
        &self,
        group: &GroupListing,
        is_stable: bool,
    ) -> Result<Standing> {
        let mut found = self.standing(group, is_stable).await?;
        if found.is_moved && found.note.shows_move(&found.here) {
            found.note = self
                .mirror
                .journal
                .read()
                .await?
                .get(&GroupNote::key(&group.id))
                .unwrap_or_default();
            found.is_moved = found.note.shows_move(&found.here);
        }
        Ok(found)
    }
}

/// The groups of one cluster that the mirror's file chooses.
pub async fn list(mirror: &Mirror, side: &Side) -> Result<Listings> {
    if mirror.settings.groups.is_none() {
        return Ok(Listings::new());
    }
    let mut listed = side.ask("list the groups", side.client.list_every_group()).await?;
    listed.retain(|group| mirror.settings.has_group(&group.id));
    Ok(listed.into_iter().map(|group| (group.id.clone(), group)).collect())
}

/// Whether a listed group has members.
pub async fn has_members(side: &Side, group: &GroupListing) -> Result<bool> {
    // Kafka before 2.6 lists no states.
    if group.state.is_empty() {
        let doing = format!("describe group {}", group.id);
        return Ok(!side
            .ask(&doing, side.client.describe_group(&group.id))
            .await?
            .members
            .is_empty());
    }
    Ok(!["Empty", "Dead"].contains(&group.state.as_str()))
}

/// All positions of a group, or those in `stable` once no transaction changes them.
async fn positions(
    side: &Side,
    group: &GroupListing,
    stable: &[TopicPartition],
) -> Result<Positions> {
    let doing = format!("read the positions of group {}", group.id);
    if group.is_share() {
        let starts = side.ask(&doing, side.client.share_progress(&group.id)).await?.into_iter();
        return Ok(starts
            .map(|(key, at)| (key, Position { offset: at.start.get(), ..Position::default() }))
            .collect());
    }
    let (offsets, mut texts) =
        side.ask(&doing, side.client.fetch_noted_offsets(&group.id, stable)).await?;
    let positions = offsets.into_iter().map(|(key, at)| {
        let metadata = texts.remove(&key).unwrap_or_default();
        (key, Position { offset: at.offset.get(), metadata })
    });
    Ok(positions.collect())
}

/// Stores positions of a group without members. They get no leader epoch (MIRROR-13).
pub async fn commit(side: &Side, group: &GroupListing, positions: &Positions) -> Result<()> {
    let doing = format!("store the positions of group {}", group.id);
    for some in Vec::from_iter(positions).chunks(POSITIONS_PER_COMMIT) {
        let offsets = map_of(some.iter().map(|(key, at)| ((*key).clone(), Offset(at.offset))));
        if group.is_share() {
            side.ask(&doing, side.client.alter_share_offsets(&group.id, &offsets)).await?;
        } else {
            let texts = OffsetNotes::from_iter(
                some.iter().map(|(key, at)| ((*key).clone(), at.metadata.clone())),
            );
            side.ask(&doing, side.client.commit_noted_offsets(&group.id, &offsets, &texts)).await?;
        }
    }
    Ok(())
}

//! Reads and commits the positions of groups, and tells how a group stands in both clusters.

use std::collections::{BTreeMap, BTreeSet};

use millrace_client::{GroupListing, OffsetNotes, TopicPartition};
use millrace_model::{ErrorCode, Offset, map_of, set_of};

use crate::core::positions::{GroupNote, Position, Positions};
use crate::error::{Error, Result};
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
    /// The number of partitions of each topic.
    topics: BTreeMap<String, i32>,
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
    /// The partitions in which a share group has no start offset at the source. They are in `there` with the
    /// offset 0, so that the group skips nothing.
    pub unstarted: BTreeSet<TopicPartition>,
    /// Whether this client may not read its offsets at the source.
    pub is_hidden: bool,
    /// Whether it has committed an offset here (MIRROR-14).
    pub has_committed: bool,
    /// Whether it has members here, or is a group of another kind here.
    is_in_use: bool,
}

impl Standing {
    /// Whether the mirror leaves the group alone.
    pub fn is_moved(&self) -> bool {
        self.has_committed || self.is_in_use
    }
}

impl<'a> Groups<'a> {
    /// Lists the groups of both clusters.
    pub async fn list(mirror: &'a Mirror, topics: &[Topic]) -> Result<Groups<'a>> {
        let there = list(mirror, &mirror.source).await?;
        Ok(Groups { there, ..Groups::list_here(mirror, topics).await? })
    }

    /// Lists the groups of this cluster, as if the source had none.
    pub async fn list_here(mirror: &'a Mirror, topics: &[Topic]) -> Result<Groups<'a>> {
        Ok(Groups::of(mirror, list(mirror, &mirror.here).await?, topics))
    }

    /// Like [`Groups::list_here`], with the groups that the mirror's file does not choose.
    pub async fn list_all_here(mirror: &'a Mirror, topics: &[Topic]) -> Result<Groups<'a>> {
        Ok(Groups::of(mirror, list_all(&mirror.here).await?, topics))
    }

    fn of(mirror: &'a Mirror, here: Listings, topics: &[Topic]) -> Groups<'a> {
        let topics = map_of(topics.iter().map(|topic| (topic.name.clone(), topic.partitions)));
        Groups { mirror, there: Listings::new(), here, topics }
    }

    /// Reads a group's positions. With `is_stable` it waits for the source's open transactions.
    pub async fn standing(&self, group: &GroupListing, is_stable: bool) -> Result<Standing> {
        let Mirror { here, journal, .. } = self.mirror;
        let note = journal.known().await.get(&GroupNote::key(&group.id)).unwrap_or_default();
        let mut found = Standing { note, ..Standing::default() };
        if self.there.contains_key(&group.id) {
            self.read_source(group, is_stable, &mut found).await?;
        }
        let listed = self.here.get(&group.id);
        let mut has_offsets = false;
        if listed.is_some() || !found.there.is_empty() {
            found.here = match positions(here, listed.unwrap_or(group), &[]).await {
                // With Describe on the cluster, ListGroups also shows the groups of other teams.
                Err(error) if is_denied(&error) && found.there.is_empty() => Positions::new(),
                read => read?,
            };
            has_offsets = !found.here.is_empty();
            found.here.retain(|key, at| self.topics.contains_key(&key.0) && at.offset >= 0);
        }
        // A group follows the source again if it was deleted here, or has lost its offsets with its topics.
        found.has_committed = has_offsets && found.note.shows_commit(&found.here, group.is_share());
        if let Some(listed) = listed {
            found.is_in_use =
                listed.is_share() != group.is_share() || has_members(here, listed).await?;
        }
        Ok(found)
    }

    async fn read_source(
        &self,
        group: &GroupListing,
        is_stable: bool,
        found: &mut Standing,
    ) -> Result<()> {
        let source = &self.mirror.source;
        match positions(source, group, &[]).await {
            Err(error) if is_denied(&error) => found.is_hidden = true,
            read => found.there = read?,
        }
        let others = found.there.extract_if(.., |key, _| !self.topics.contains_key(&key.0));
        found.other_topics = others.map(|((topic, _), _)| topic).collect();
        if group.is_share() {
            for topic in set_of(found.there.keys().map(|(topic, _)| topic.clone())) {
                let all = (0..self.topics[&topic]).map(|index| (topic.clone(), index));
                let is_unstarted = |key: &_| found.there.get(key).is_none_or(|at| at.offset < 0);
                found.unstarted.extend(all.filter(is_unstarted));
            }
            found.there.retain(|_, at| at.offset >= 0);
            found
                .there
                .extend(found.unstarted.iter().map(|key| (key.clone(), Position::default())));
        } else if is_stable && !found.there.is_empty() {
            let keys = Vec::from_iter(found.there.keys().cloned());
            found.there = positions(source, group, &keys).await?;
        }
        Ok(())
    }

    /// Like [`Groups::standing`] for a command. The manager may store a position meanwhile, which the older
    /// note lacks, so a commit counts only if the newest note agrees.
    pub async fn confirmed_standing(
        &self,
        group: &GroupListing,
        is_stable: bool,
    ) -> Result<Standing> {
        let mut found = self.standing(group, is_stable).await?;
        if found.has_committed && !found.note.has_committed {
            let notes = self.mirror.journal.read().await?;
            found.note = notes.get(&GroupNote::key(&group.id)).unwrap_or_default();
            found.has_committed = found.note.shows_commit(&found.here, group.is_share());
        }
        Ok(found)
    }
}

fn is_denied(error: &Error) -> bool {
    error.code == Some(ErrorCode::GroupAuthorizationFailed)
}

/// The groups of one cluster that the mirror's file chooses.
pub async fn list(mirror: &Mirror, side: &Side) -> Result<Listings> {
    if mirror.settings.groups.is_none() {
        return Ok(Listings::new());
    }
    let mut listed = list_all(side).await?;
    listed.retain(|id, _| mirror.settings.has_group(id));
    Ok(listed)
}

async fn list_all(side: &Side) -> Result<Listings> {
    let listed = side.ask("list the groups", side.client.list_every_group()).await?;
    Ok(listed.into_iter().map(|group| (group.id.clone(), group)).collect())
}

/// Whether a listed group has members.
pub async fn has_members(side: &Side, group: &GroupListing) -> Result<bool> {
    // Kafka before 2.6 lists no states.
    if group.state.is_empty() {
        let doing = format!("describe group {}", group.id);
        return match side.ask(&doing, side.client.describe_group(&group.id)).await {
            Err(error) if is_denied(&error) => Ok(false),
            described => Ok(!described?.members.is_empty()),
        };
    }
    Ok(!["Empty", "Dead"].contains(&group.state.as_str()))
}

/// All positions of a group, or those in `stable` once no transaction changes them. A share group has the offset -1
/// where it has no start yet.
async fn positions(
    side: &Side,
    group: &GroupListing,
    stable: &[TopicPartition],
) -> Result<Positions> {
    let doing = format!("read the offsets of group {}", group.id);
    if group.is_share() {
        let starts = side.ask(&doing, side.client.share_partitions(&group.id)).await?.into_iter();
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
    let doing = format!("store the offsets of group {}", group.id);
    // A broker would choose start offsets itself for the partitions of a later request.
    let at_once = if group.is_share() { usize::MAX } else { POSITIONS_PER_COMMIT };
    for some in Vec::from_iter(positions).chunks(at_once) {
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

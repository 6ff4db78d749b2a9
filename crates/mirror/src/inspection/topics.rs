//! Findings on whole topics: those that are not copied, and those that can no longer follow their source.

use std::collections::BTreeMap;

use millrace_command_support::mirror_notes::{Finding, Level, State};

use super::{Goal, Inspected, Inspection, Scope};
use crate::error::Result;
use crate::groups::Groups;
use crate::manager::access;
use crate::mirror::{Mirror, Topic};
use crate::settings::is_internal;
use crate::side::for_each;
use crate::wording::listed;

impl Inspection<'_> {
    /// Fills `found.mirrors` with the wanted topics that can follow, and adds findings on the others.
    pub(super) async fn inspect_topics(&self, found: &mut Inspected, is_wanted: Scope<'_>) {
        let Mirror { settings, journal, .. } = self.mirror;
        for name in found.offer.echoes.clone() {
            let problem = format!(
                "{name} is skipped, because it is a mirror of this cluster or already has the \
                 prefix"
            );
            found.add(Level::Warning, problem, "");
        }
        for (name, finding) in self.mirror.left_out(&found.survey, &found.offer).await {
            found.readiness.findings.extend(is_wanted(&name).then_some(finding));
        }
        self.inspect_listed_names(found, is_wanted);
        let missing = self.mirror.missing(&found.survey, &found.offer).await;
        let mut missing = Vec::from_iter(missing.iter().map(|name| settings.name_here(name)));
        missing.retain(|name| is_wanted(name));
        let notes = journal.known().await;
        for topic in found.survey.topics.clone().into_iter().filter(|topic| topic.is_mirror) {
            let status = notes.status(topic.id, journal.read_at());
            let stop = (status.state == State::Stopped).then_some(status.problem);
            if self.can_follow(found, &topic, stop) {
                let origin = found.offer.origin_of(&topic);
                if origin.is_some_and(|origin| origin.partitions.len() > topic.partitions as usize)
                {
                    missing.push(topic.name.clone());
                }
                found.mirrors.push(topic);
            }
        }
        drop(notes);
        found.mirrors.sort_by(|one, other| one.name.cmp(&other.name));
        if !missing.is_empty() {
            let problem =
                format!("not created here yet, or without all partitions: {}", listed(missing));
            found.add(Level::Pending, problem, "");
        }
        if let Some(topic) = found.mirrors.iter().find(|topic| !topic.note.is_resumed)
            && access::have_ended(self.mirror).await
        {
            let remedy = format!(
                "to copy them from the source again, including removals, run `millrace mirror \
                 demote --topic {}`",
                topic.name
            );
            let problem =
                "ACLs and quotas are no longer copied, because all topics had been promoted";
            found.add(Level::Warning, problem, remedy);
        }
    }

    /// Names the parts of the file's `topics` that match nothing. A misspelt name would otherwise stay behind.
    fn inspect_listed_names(&self, found: &mut Inspected, is_wanted: Scope<'_>) {
        let settings = &self.mirror.settings;
        for part in settings.listed_topics.iter() {
            let there = found.offer.topics.keys().chain(&found.offer.echoes);
            let here = found.survey.topics.iter().map(|topic| &topic.source_name);
            if found.offer.topics.contains_key(&part.text)
                || there.chain(here).any(|name| part.filter.matches(name))
                || !is_wanted(&settings.name_here(&part.text))
                || settings.is_excluded(&part.text)
            {
                continue;
            }
            // A pattern may be meant for topics that are created later.
            found.add(
                if part.is_name() { self.unless_forced() } else { Level::Warning },
                format!("'{}' in the file's topics matches no topic of the source", part.text),
                "correct or remove it, or grant Describe on the topic at the source",
            );
        }
    }

    /// Names the parts of the file's `exclude` that match nothing.
    pub(super) async fn inspect_exclusions(&self, found: &mut Inspected) -> Result<()> {
        for mut finding in unmatched_exclusions(self.mirror).await? {
            finding.level = finding.level.max(self.unless_forced());
            found.readiness.findings.push(finding);
        }
        Ok(())
    }

    /// Whether a mirror can follow its source. If not, it adds the reason. `stop` is why a process has stopped.
    fn can_follow(&self, found: &mut Inspected, topic: &Topic, stop: Option<String>) -> bool {
        let name = &topic.name;
        let origin = found.offer.topics.get(&topic.source_name);
        if topic.note.has_gap() {
            let problem = format!("a failover of {name} has begun");
            found.add(Level::Obstacle, problem, "finish it with `millrace mirror failover`");
        } else if !self.mirror.settings.has_topic(&topic.source_name) {
            found.add(
                Level::Warning,
                format!(
                    "the file no longer selects {name}, so it stays a mirror and refuses producers"
                ),
                "select it again, or make it writable with `millrace mirror failover`",
            );
        } else if let Some(why) = found.offer.replacement_of(topic).or(stop) {
            found.add_divergence(topic, &why);
        } else if origin.is_none_or(|origin| origin.partitions.len() < topic.partitions as usize) {
            found.add_cured_by_copy(
                topic,
                Level::Obstacle,
                format!("the source lacks topic {name} or some of its partitions"),
                "this may be the last copy, so keep it with `millrace mirror failover`, or add it to \
                 the file's exclude; if only partitions are missing, add them there",
            );
        } else if topic.note.is_swapping && found.offer.may_follow(topic) {
            let is_promotion = matches!(self.goal, Goal::Promotion(_) | Goal::Rehearsal);
            found.add(
                if is_promotion { Level::Obstacle } else { Level::Pending },
                format!("{name} was demoted, and the source has not promoted it yet"),
                "run `promote` with the file of the other direction, or cancel the swap with \
                 `demote --undo`",
            );
        } else {
            return true;
        }
        false
    }

    /// Warns if ACLs and quotas will go on following after a promotion, since other topics stay mirrors.
    pub(super) async fn inspect_access(&self, found: &mut Inspected) -> Result<()> {
        let mirror = self.mirror;
        if !matches!(self.goal, Goal::Promotion(_) | Goal::Rehearsal)
            || !mirror.settings.copies_rights()
            || access::have_ended(mirror).await
        {
            return Ok(());
        }
        let mut staying = mirror.survey().await?.topics;
        staying.retain(|topic| topic.is_copied() && !(self.scope)(&topic.name));
        if !staying.is_empty() {
            found.add(
                Level::Warning,
                format!(
                    "ACLs and quotas are still copied from the source while these topics are \
                     mirrors: {}",
                    listed(staying.iter().map(|topic| &topic.name))
                ),
                "permissions that you revoke at the source are revoked here too, so stop the \
                 mirror before you lock clients out of the source",
            );
        }
        Ok(())
    }

    /// Completes the remedy of each finding that a new copy would cure. Deleting the topic is advised only
    /// if no group has moved to it, since the deletion would remove that group's offsets (MIRROR-21).
    pub(super) async fn advise_new_copies(&self, found: &mut Inspected) {
        if found.cured_by_copy.is_empty() {
            return;
        }
        let readers = self.moved_readers(&found.survey.topics).await;
        for (place, topic) in std::mem::take(&mut found.cured_by_copy) {
            let advice = match readers.as_ref().map(|readers| readers.get(&topic)) {
                None => continue,
                Some(None) => {
                    ". No group reads the topic here, so you can also delete it here; the \
                               mirror then copies what the source has"
                        .to_owned()
                }
                Some(Some(groups)) => format!(
                    ". Keep the topic here: these groups read it and would lose their offsets: {}",
                    listed(groups)
                ),
            };
            found.readiness.findings[place].remedy += &advice;
        }
    }

    /// The groups that have run here, by the topics that they read. `None` if that is not known.
    async fn moved_readers(&self, topics: &[Topic]) -> Option<BTreeMap<String, Vec<String>>> {
        let groups = Groups::list_all_here(self.mirror, topics).await.ok()?;
        let listings = Vec::from_iter(groups.here.values());
        let standings = for_each(&listings, |group| groups.confirmed_standing(group, false)).await;
        let mut readers = BTreeMap::<String, Vec<String>>::new();
        for (group, standing) in listings.iter().zip(standings) {
            let standing = standing.ok()?;
            for (topic, _) in standing.here.keys().filter(|_| standing.is_moved()) {
                let ids = readers.entry(topic.clone()).or_default();
                if ids.last() != Some(&group.id) {
                    ids.push(group.id.clone());
                }
            }
        }
        Some(readers)
    }
}

/// A finding for each part of `exclude` that matches no topic of either cluster, since the mirror then copies what it
/// was meant to leave out. A pattern may be meant for later topics, and a topic may have been deleted since the first
/// `run`, so those are only warnings.
pub async fn unmatched_exclusions(mirror: &Mirror) -> Result<Vec<Finding>> {
    let Mirror { source, here, settings, journal } = mirror;
    let mut parts = Vec::from_iter(settings.listed_exclusions.iter());
    for (side, prefix) in [(source, ""), (here, settings.prefix.as_str())] {
        if parts.is_empty() {
            return Ok(Vec::new());
        }
        let listed = side.ask("list the topics", side.client.list_topics()).await?;
        let names = Vec::from_iter(listed.iter().filter_map(|(name, _)| name.strip_prefix(prefix)));
        parts.retain(|part| !names.iter().any(|name| part.filter.matches(name)));
    }
    parts.retain(|part| !is_internal(&part.text));
    let is_new = !journal.exists().await?;
    let findings = parts.into_iter().map(|part| {
        let text = &part.text;
        let (level, remedy) = if part.is_doubtful() {
            let remedy = "separate names with commas, write .* for any text, and put a comment on \
                          its own line";
            (Level::Obstacle, remedy.to_owned())
        } else if is_new && part.is_name() {
            let remedy = format!("correct it, or write ({text}) if the topic does not exist yet");
            (Level::Obstacle, remedy)
        } else {
            (Level::Warning, "correct it if it is misspelt".to_owned())
        };
        Finding {
            level,
            problem: format!("'{text}' in the file's exclude matches no topic"),
            remedy,
        }
    });
    Ok(findings.collect())
}

impl Inspected {
    /// Adds the obstacle of a topic whose source has another history.
    pub(super) fn add_divergence(&mut self, topic: &Topic, why: &str) {
        self.add_cured_by_copy(
            topic,
            Level::Obstacle,
            format!("{} can no longer be copied from its source ({why})", topic.name),
            "this may be the last copy of some records, so keep it with `millrace mirror failover`, \
             or save what you need of it",
        );
    }
}

//! Findings on copies that are less safe than their source (MIRROR-26).

use millrace_command_support::mirror_notes::{Level, Risk};
use millrace_model::set_of;

use super::{Goal, Inspected, Inspection, Scope};
use crate::error::Result;
use crate::limits::COMMAND_SEARCH;
use crate::mirror::Topic;
use crate::{queues, risks};

impl Inspection<'_> {
    /// Adds the risks of the wanted topics.
    pub(super) async fn inspect_risks(&mut self, found: &mut Inspected, is_wanted: Scope<'_>) {
        let mirror = self.mirror;
        let topics = found.mirrors.clone();
        let mut missing = mirror.missing(&found.survey, &found.offer).await;
        missing.retain(|name| is_wanted(&mirror.settings.name_here(name)));
        let assessed = [
            Ok(risks::replicas::assess(mirror, &found.offer, &topics, &missing).await),
            Box::pin(risks::erasures::assess(mirror, &topics, &mut self.comparisons)).await,
            Box::pin(self.queue_risks(found, &topics)).await,
            Box::pin(self.schema_risks(found, &topics)).await,
        ];
        for outcome in assessed {
            for mut finding in risks::findings(&found.take(outcome).unwrap_or_default()) {
                if self.is_forced {
                    finding.level = Level::Warning;
                } else if finding.level == Level::Obstacle {
                    finding.remedy += ". Use --force to accept that risk";
                }
                found.readiness.findings.push(finding);
            }
        }
    }

    async fn schema_risks(&mut self, found: &Inspected, topics: &[Topic]) -> Result<Vec<Risk>> {
        if let Some(search) = &mut self.schemas {
            return search.assess(self.mirror, &found.offer, topics, COMMAND_SEARCH).await;
        }
        let names = set_of(topics.iter().map(|topic| topic.name.as_str()));
        let notes = self.mirror.journal.known().await;
        Ok(notes.risks_of_kind(risks::schemas::KIND, |name| names.contains(name)))
    }

    async fn queue_risks(&self, found: &Inspected, topics: &[Topic]) -> Result<Vec<Risk>> {
        let mut queues = queues::read(self.mirror, topics).await?;
        if let Goal::Groups(ids) = self.goal {
            queues.retain(|queue| ids.contains(&queue.id));
        }
        risks::queues::assess(self.mirror, &found.offer, &queues).await
    }
}

//! Finds everything that stands between a mirror and its promotion (MIRROR-20). `check`, `wait`, `promote`,
//! `describe`, `demote` and the manager's note for the console all call [`Inspection::look`], so none of them
//! passes what another refuses. It changes nothing in either cluster.

mod groups;
mod records;
mod risks;
mod topics;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use millrace_command_support::mirror_notes::{Finding, Level, Readiness};

pub use self::records::Partition;
use self::records::Watch;
pub use self::topics::unmatched_exclusions;
use crate::core::positions::Positions;
use crate::error::{Error, Obstacles, Result};
use crate::journal::LEFT_OUT;
use crate::limits::{COMMAND_SEARCH, PENDING_IN_A_LINE};
use crate::mirror::{Mirror, Offer, Survey, Topic, check_source};
use crate::risks::erasures::OwnComparisons;
use crate::risks::schemas::SchemaSearch;

/// Chooses topics by their names here.
pub type Scope<'a> = &'a (dyn Fn(&str) -> bool + Sync);

/// What the caller waits for. All goals have the same obstacles, and differ in what is pending.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Goal<'a> {
    /// Each topic follows its source. This goal trusts the processes, and does not compare the logs.
    Following,
    /// The topics have all that the source had at the first look.
    CaughtUp,
    /// Like `CaughtUp`, and the mirror will also copy whatever the source still receives.
    Rehearsal,
    /// The topics equal those of the source, which have received nothing for this long.
    Promotion(Duration),
    /// These groups can start here. Only the topics that they read are inspected.
    Groups(&'a [String]),
}

/// The inspection of some topics. It remembers what earlier looks have seen.
pub struct Inspection<'a> {
    mirror: &'a Mirror,
    scope: Scope<'a>,
    goal: Goal<'a>,
    /// Whether the obstacles that `--force` overrides are only warnings.
    is_forced: bool,
    watch: Watch,
    /// The offsets at the source when each group was last read. A group whose offsets change is running,
    /// also if it has no members.
    group_offsets: BTreeMap<String, Positions>,
    /// How often each group was seen to commit in that way.
    commits_seen: BTreeMap<String, usize>,
    comparisons: OwnComparisons,
    /// `None` if the schema ids are judged by the notes.
    schemas: Option<SchemaSearch>,
    has_looked: bool,
}

/// The result of one look.
pub struct Inspected {
    pub offer: Offer,
    pub survey: Survey,
    /// The topics that are still mirrors and can follow their source, sorted by name.
    pub mirrors: Vec<Topic>,
    /// Their partitions in order, as far as the leaders in both clusters have answered.
    pub partitions: Vec<Partition>,
    pub readiness: Readiness,
    /// The topics that the goal's groups read, and whose offsets the mirror does not copy.
    pub other_topics: BTreeSet<String>,
    /// The findings that a new copy of a topic would cure: the place in `readiness.findings`, and the topic.
    cured_by_copy: Vec<(usize, String)>,
}

impl Goal<'_> {
    /// Whether a trouble counts although the topics have all records now, since it would hold up later ones.
    fn looks_ahead(self) -> bool {
        matches!(self, Goal::Following | Goal::Rehearsal)
    }
}

impl<'a> Inspection<'a> {
    pub fn new(
        mirror: &'a Mirror,
        scope: Scope<'a>,
        goal: Goal<'a>,
        is_forced: bool,
    ) -> Inspection<'a> {
        Inspection {
            mirror,
            scope,
            goal,
            is_forced,
            watch: Watch::default(),
            group_offsets: BTreeMap::new(),
            commits_seen: BTreeMap::new(),
            comparisons: OwnComparisons::within(COMMAND_SEARCH),
            schemas: Some(SchemaSearch::default()),
            has_looked: false,
        }
    }

    /// The same inspection for a process, which searches for erased records and checks schema ids in another loop.
    pub fn without_searches(self) -> Inspection<'a> {
        Inspection { comparisons: OwnComparisons::default(), schemas: None, ..self }
    }

    /// Looks at both clusters.
    ///
    /// # Errors
    /// If the topics of a cluster or the mirror's notes cannot be read. All other errors become findings.
    pub async fn look(&mut self) -> Result<Inspected> {
        let mirror = self.mirror;
        let inspected_ms = mirror.host().clock.wall().get();
        let offer = mirror.offer().await?;
        let survey = mirror.survey_of(self.scope).await?;
        check_source(&survey, &offer)?;
        let mut found = Inspected {
            offer,
            survey,
            mirrors: Vec::new(),
            partitions: Vec::new(),
            readiness: Readiness { inspected_ms, ..Readiness::default() },
            other_topics: BTreeSet::new(),
            cured_by_copy: Vec::new(),
        };
        let read = Box::pin(self.topics_of_groups(&mut found)).await?;
        let scope = self.scope;
        let is_wanted =
            |name: &str| scope(name) && read.as_ref().is_none_or(|read| read.contains(name));
        found.survey.topics.retain(|topic| is_wanted(&topic.name));
        Box::pin(self.inspect_topics(&mut found, &is_wanted)).await;
        Box::pin(self.inspect_records(&mut found)).await?;
        // A long wait for records does not ask the source for all its groups again and again.
        let is_only_waiting = found.has(Level::Pending) && !found.has(Level::Obstacle);
        if !self.has_looked || self.goal.looks_ahead() || !is_only_waiting {
            let inspected = Box::pin(self.inspect_old_records(&mut found)).await;
            found.take(inspected);
            let inspected = Box::pin(self.inspect_access(&mut found)).await;
            found.take(inspected);
            let inspected = Box::pin(self.inspect_groups(&mut found)).await;
            found.take(inspected);
            let inspected = Box::pin(self.inspect_exclusions(&mut found)).await;
            found.take(inspected);
            Box::pin(self.inspect_risks(&mut found, &is_wanted)).await;
        }
        Box::pin(self.advise_new_copies(&mut found)).await;
        self.inspect_processes(&mut found).await;
        found.readiness.findings.sort_by_key(|finding| finding.level);
        self.has_looked = true;
        Ok(found)
    }

    /// The level of an obstacle that `--force` overrides.
    fn unless_forced(&self) -> Level {
        if self.is_forced { Level::Warning } else { Level::Obstacle }
    }

    async fn inspect_processes(&self, found: &mut Inspected) {
        let Mirror { journal, .. } = self.mirror;
        let notes = journal.known().await;
        let has_work = self.goal.looks_ahead() && !found.mirrors.is_empty();
        if notes.processes(journal.read_at()) == 0 && (has_work || found.has(Level::Pending)) {
            found.add(
                Level::Pending,
                "no mirror process is running",
                "start `millrace mirror run`",
            );
        }
        // The topics that are left out have findings of their own, if they are in the scope.
        let left_out: BTreeMap<String, String> = notes.get(LEFT_OUT).unwrap_or_default();
        let is_relevant = self.goal.looks_ahead() || found.has(Level::Pending);
        let level = if is_relevant { Level::Pending } else { Level::Warning };
        for problem in notes.problems(journal.read_at()) {
            if !left_out.values().any(|sentence| *sentence == problem) {
                found.add(level, format!("the mirror's last round failed: {problem}"), "");
            }
        }
    }
}

impl Inspected {
    /// The findings of one level.
    pub fn findings(&self, level: Level) -> impl Iterator<Item = &Finding> {
        self.readiness.findings.iter().filter(move |finding| finding.level == level)
    }

    /// Succeeds if the goal is reached.
    ///
    /// # Errors
    /// A refusal with all obstacles, or else a temporary error with what is pending.
    pub fn verdict(&self) -> Result<()> {
        Obstacles::from_iter(self.findings(Level::Obstacle)).check()?;
        let pending = self.findings(Level::Pending).take(PENDING_IN_A_LINE);
        let pending = Vec::from_iter(pending.map(Finding::to_string));
        if pending.is_empty() { Ok(()) } else { Err(Error::not_yet(pending.join(" | "))) }
    }

    fn has(&self, level: Level) -> bool {
        self.findings(level).next().is_some()
    }

    fn add(&mut self, level: Level, problem: impl Into<String>, remedy: impl Into<String>) {
        let finding = Finding { level, problem: problem.into(), remedy: remedy.into() };
        self.readiness.findings.push(finding);
    }

    /// Adds a finding whose remedy is completed by [`Inspection::advise_new_copies`].
    fn add_cured_by_copy(&mut self, topic: &Topic, level: Level, problem: String, remedy: &str) {
        self.cured_by_copy.push((self.readiness.findings.len(), topic.name.clone()));
        self.add(level, problem, remedy);
    }

    /// The value of a step. Its error becomes a finding, so that the other steps still find theirs.
    fn take<T>(&mut self, outcome: Result<T>) -> Option<T> {
        let error = match outcome {
            Ok(value) => return Some(value),
            Err(error) => error,
        };
        let level = if error.is_temporary { Level::Pending } else { Level::Obstacle };
        self.add(level, error.to_string(), "");
        None
    }
}

//! What follows from a topology and the cluster's topics: the partitions of internal topics and the
//! number of tasks, or why the group is not ready (Kafka class `InternalTopicManager`).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use millrace_model::limits::MAX_STREAMS_TASKS;
use millrace_model::set_of;
use millrace_protocol::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use millrace_protocol::messages::streams_group_topology_value::{
    CopartitionGroup, StreamsGroupTopologyValue, Subtopology, TopicInfo,
};

use super::tasks::Task;
use super::topology::{Topology, in_order, inputs};
use crate::group::Topics;

/// How many topics a status names.
const NAMED_TOPICS: usize = 3;

/// The tasks of a group, and the topics that it needs.
#[derive(Debug, Default, PartialEq)]
pub(crate) struct Plan {
    /// The tasks of each subtopology; none while there is an obstacle.
    pub tasks: BTreeMap<Arc<str>, TaskCount>,
    /// The partitions of each internal topic; none while there is an obstacle.
    pub partitions: BTreeMap<String, i32>,
    /// Why the group is not ready.
    pub obstacle: Option<Obstacle>,
}

/// The tasks of one subtopology.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct TaskCount {
    pub count: i32,
    /// Whether the tasks have changelogs, and so can have standbys.
    pub is_stateful: bool,
}

/// Why a group has no tasks, with the text for its members.
#[derive(Debug, PartialEq)]
pub(crate) enum Obstacle {
    MissingSources(String),
    WrongPartitions(String),
    /// Also has the topics to create.
    MissingInternalTopics(String, Vec<CreatableTopic>),
}

/// Partitions by topic.
type Counts<'a> = BTreeMap<&'a str, i32>;

impl Plan {
    pub fn new(topology: &Topology, cluster: &dyn Topics) -> Plan {
        let blocked = |obstacle| Plan { obstacle: Some(obstacle), ..Plan::default() };
        Plan::try_new(topology, cluster).unwrap_or_else(blocked)
    }

    /// Whether the group has this task.
    pub fn has(&self, task: &Task) -> bool {
        let tasks = self.tasks.get(&task.subtopology);
        tasks.is_some_and(|tasks| (0..tasks.count).contains(&task.partition))
    }

    fn try_new(topology: &Topology, cluster: &dyn Topics) -> Result<Plan, Obstacle> {
        let existing = |name: &str| cluster.by_name(name).map(|topic| topic.partitions);
        let subtopologies = topology.subtopologies();
        let sources = subtopologies.iter().flat_map(|each| &each.source_topics).map(String::as_str);
        let missing = set_of(sources.filter(|name| existing(name).is_none()));
        if !missing.is_empty() {
            let text = format!("Source topics {} are missing.", summary(missing.into_iter()));
            return Err(Obstacle::MissingSources(text));
        }
        let mut counts = repartition_counts(&topology.recorded, &existing);
        for subtopology in subtopologies {
            for group in &subtopology.copartition_groups {
                copartition(subtopology, group, &existing, &mut counts)?;
            }
        }
        let mut plan = Plan::default();
        let mut internal = BTreeMap::new();
        for subtopology in subtopologies {
            let partitions = |name: &str| counts.get(name).copied().or_else(|| existing(name));
            let count = inputs(subtopology).filter_map(partitions).max().unwrap_or(0);
            for topic in &subtopology.repartition_source_topics {
                let partitions = partitions(&topic.name).unwrap_or(count);
                internal.insert(topic.name.as_str(), (topic, partitions));
            }
            for topic in &subtopology.state_changelog_topics {
                internal.insert(topic.name.as_str(), (topic, count));
            }
            let is_stateful = !subtopology.state_changelog_topics.is_empty();
            let id = subtopology.subtopology_id.as_str().into();
            plan.tasks.insert(id, TaskCount { count, is_stateful });
        }
        plan.check_size()?;
        check_internal_topics(&internal, &existing)?;
        let partitions = internal.iter().map(|(name, (_, count))| ((*name).to_owned(), *count));
        Ok(Plan { partitions: partitions.collect(), ..plan })
    }

    fn check_size(&self) -> Result<(), Obstacle> {
        let total: i64 = self.tasks.values().map(|tasks| i64::from(tasks.count)).sum();
        if total <= MAX_STREAMS_TASKS as i64 {
            return Ok(());
        }
        Err(Obstacle::WrongPartitions(format!(
            "The topics give the application {total} tasks, and a group may have \
             {MAX_STREAMS_TASKS}. Use topics with fewer partitions, or split the application."
        )))
    }
}

/// The partitions of repartition topics: the stated number, or the largest input of their writers.
/// A topic that no source leads to is left out.
///
/// Joins by foreign key make loops, so a writer counts as soon as one of its inputs is known. Writers
/// take their turns in the order of their ids, as in Kafka, whose topics a group may inherit.
pub(super) fn repartition_counts<'a>(
    topology: &'a StreamsGroupTopologyValue,
    source_partitions: &dyn Fn(&str) -> Option<i32>,
) -> Counts<'a> {
    let subtopologies = in_order(topology);
    let mut stated = Counts::new();
    let mut readers = BTreeMap::<&str, Vec<usize>>::new();
    let mut due = BTreeSet::new();
    for (place, subtopology) in subtopologies.iter().copied().enumerate() {
        if !subtopology.source_topics.is_empty() {
            due.insert(place);
        }
        for topic in &subtopology.repartition_source_topics {
            if topic.partitions == 0 {
                readers.entry(&topic.name).or_default().push(place);
            } else {
                stated.insert(&topic.name, topic.partitions);
                due.insert(place);
            }
        }
    }
    let mut counts = stated.clone();
    let mut done = BTreeSet::new();
    while let Some(place) = due.pop_first() {
        done.insert(place);
        let writer = subtopologies[place];
        let sources = writer.source_topics.iter().filter_map(|name| source_partitions(name));
        let repartitioned = writer.repartition_source_topics.iter();
        let known = repartitioned.filter_map(|topic| counts.get(topic.name.as_str()).copied());
        let largest = sources.chain(known).max().unwrap_or(0);
        let sinks = writer.repartition_sink_topics.iter().map(String::as_str);
        for sink in sinks.filter(|sink| !stated.contains_key(sink)) {
            let count = counts.entry(sink).or_default();
            *count = largest.max(*count);
            let waiting = readers.remove(sink).into_iter().flatten();
            due.extend(waiting.filter(|reader| !done.contains(reader)));
        }
    }
    counts
}

/// Gives the flexible repartition topics of a copartition group the partitions of its other topics.
fn copartition<'a>(
    subtopology: &'a Subtopology,
    group: &CopartitionGroup,
    existing: &dyn Fn(&str) -> Option<i32>,
    counts: &mut Counts<'a>,
) -> Result<(), Obstacle> {
    let sources = picked(&subtopology.source_topics, &group.source_topics);
    let sources = sources.filter_map(|name| Some((name.as_str(), existing(name)?)));
    let mut leading = Counts::from_iter(sources);
    let repartitioned =
        || picked(&subtopology.repartition_source_topics, &group.repartition_source_topics);
    let stated = || repartitioned().filter(|topic| topic.partitions != 0);
    if leading.is_empty() {
        leading.extend(stated().map(|topic| (topic.name.as_str(), topic.partitions)));
    }
    let present =
        |topic: &TopicInfo| existing(&topic.name).or_else(|| counts.get(&*topic.name).copied());
    let first = leading.values().next().copied();
    let Some(agreed) = first.or_else(|| repartitioned().filter_map(present).max()) else {
        return Ok(());
    };
    if leading.values().any(|count| *count != agreed) {
        let all = Vec::from_iter(leading.iter().map(|(name, count)| format!("{name}={count}")));
        return Err(Obstacle::WrongPartitions(format!(
            "Following topics do not have the same number of partitions: [{{{}}}]",
            all.join(", ")
        )));
    }
    if let Some(TopicInfo { name, partitions, .. }) =
        stated().find(|topic| topic.partitions != agreed)
    {
        return Err(Obstacle::WrongPartitions(format!(
            "Number of partitions [{partitions}] of repartition topic [{name}] doesn't match \
             number of partitions [{agreed}] of the source topic."
        )));
    }
    counts.extend(repartitioned().map(|topic| (topic.name.as_str(), agreed)));
    Ok(())
}

/// The items at these places.
pub(super) fn picked<'a, Item>(
    items: &'a [Item],
    places: &[i16],
) -> impl Iterator<Item = &'a Item> {
    places.iter().filter_map(|place| items.get(usize::try_from(*place).ok()?))
}

/// Checks that the internal topics exist, each with its number of partitions.
fn check_internal_topics(
    internal: &BTreeMap<&str, (&TopicInfo, i32)>,
    existing: &dyn Fn(&str) -> Option<i32>,
) -> Result<(), Obstacle> {
    let mut missing = Vec::new();
    for (name, &(topic, expected)) in internal {
        match existing(name) {
            None => missing.push(creatable(topic, expected)),
            Some(found) if found == expected => {}
            Some(found) => {
                return Err(Obstacle::WrongPartitions(format!(
                    "Existing topic {name} has different number of partitions: expected \
                     {expected}, found {found}"
                )));
            }
        }
    }
    if missing.is_empty() {
        return Ok(());
    }
    let names = summary(missing.iter().map(|topic| topic.name.as_str()));
    Err(Obstacle::MissingInternalTopics(format!("Internal topics are missing: {names}"), missing))
}

fn creatable(topic: &TopicInfo, num_partitions: i32) -> CreatableTopic {
    let configs = topic.topic_configs.iter().map(|config| CreatableTopicConfig {
        name: config.key.clone(),
        value: Some(config.value.clone()),
        ..Default::default()
    });
    CreatableTopic {
        name: topic.name.clone(),
        num_partitions,
        replication_factor: match topic.replication_factor {
            0 => -1,
            stated => stated,
        },
        configs: configs.collect(),
        ..Default::default()
    }
}

/// The first names, and how many more there are.
fn summary<'a>(names: impl ExactSizeIterator<Item = &'a str>) -> String {
    let more = names.len().saturating_sub(NAMED_TOPICS);
    let named = Vec::from_iter(names.take(NAMED_TOPICS)).join(", ");
    if more == 0 { named } else { format!("{named} and {more} additional topics") }
}

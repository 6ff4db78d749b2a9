//! Streams groups, in every description of the group: a task has one active holder, and one holder
//! within a process; a stable group assigns every task. No commit of a lost task counts.

use std::collections::BTreeSet;

use millrace_protocol::messages::streams_group_describe_response::{DescribedGroup, TaskIds};

use super::Invariant;
use super::groups_keep_their_place::commits_that_went_back;
use crate::book::Book;
use crate::cluster::Cluster;
use crate::workload::streams::{GROUP, TASKS};

/// The check.
pub struct Check;

impl Invariant for Check {
    fn judge(&mut self, _: &Cluster, book: &Book) -> Vec<String> {
        let mut findings = Vec::from_iter(book.streams.iter().find_map(fault_of));
        let commits = book.groups.get(GROUP).map(commits_that_went_back);
        findings.extend(commits.into_iter().flatten().next());
        findings
    }
}

fn fault_of(group: &DescribedGroup) -> Option<String> {
    let epoch = group.group_epoch;
    let tasks =
        |list: &[TaskIds]| Vec::from_iter(list.iter().flat_map(|ids| ids.partitions.clone()));
    let mut active = BTreeSet::new();
    let mut in_process = BTreeSet::new();
    for member in &group.members {
        let own = tasks(&member.assignment.active_tasks);
        if let Some(task) = own.iter().find(|task| !active.insert(**task)) {
            return Some(format!("in epoch {epoch} task {task} has two active holders"));
        }
        let process = &member.process_id;
        let mut held = own.into_iter().chain(tasks(&member.assignment.standby_tasks));
        if let Some(task) = held.find(|task| !in_process.insert((process, *task))) {
            return Some(format!("in epoch {epoch} {process} holds task {task} twice"));
        }
    }
    let is_short = group.group_state == "Stable" && active.len() != TASKS;
    is_short.then(|| format!("in epoch {epoch} the stable group assigns only {active:?}"))
}

//! Tasks, and the roles in which members hold them.

use std::collections::BTreeMap;
use std::sync::Arc;

use millrace_protocol::messages::streams_group_heartbeat_request::StreamsGroupHeartbeatRequest;

/// The work on one partition of each input of a subtopology.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Task {
    pub subtopology: Arc<str>,
    pub partition: i32,
}

/// How a member holds a task. Warm-up tasks are never assigned, and count as standbys where a log
/// or a request has them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Role {
    /// The member processes the task's input.
    Active = 0,
    /// The member keeps a copy of the task's state.
    Standby = 1,
}

/// The tasks of one member.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Tasks(pub BTreeMap<Task, Role>);

impl Tasks {
    /// The tasks that a request reports as owned; `None` if it omits them.
    pub fn owned_in(request: &StreamsGroupHeartbeatRequest) -> Option<Tasks> {
        let lists = [
            (Role::Standby, request.warmup_tasks.as_ref()?),
            (Role::Standby, request.standby_tasks.as_ref()?),
            (Role::Active, request.active_tasks.as_ref()?),
        ];
        let mut owned = Tasks::default();
        for (role, list) in lists {
            for ids in list {
                owned.add(role, &ids.subtopology_id, &ids.partitions);
            }
        }
        Some(owned)
    }

    /// Adds tasks of one subtopology. A task that is there already takes the new role.
    pub fn add(&mut self, role: Role, subtopology: &str, partitions: &[i32]) {
        let subtopology = Arc::<str>::from(subtopology);
        for &partition in partitions {
            self.0.insert(Task { subtopology: subtopology.clone(), partition }, role);
        }
    }

    /// The role in which the task is held.
    pub fn role_of(&self, task: &Task) -> Option<Role> {
        self.0.get(task).copied()
    }

    /// Whether these tasks entitle a member to hold `task` in `role`. An active task covers the
    /// standby that it was promoted from.
    pub fn covers(&self, task: &Task, role: Role) -> bool {
        self.role_of(task).is_some_and(|own| own == role || own == Role::Active)
    }

    /// The tasks with this role.
    pub fn with_role(&self, role: Role) -> impl Iterator<Item = &Task> {
        self.0.iter().filter(move |(_, own)| **own == role).map(|(task, _)| task)
    }

    /// The tasks with this role as messages list them: `list` gets each subtopology with its
    /// partitions.
    pub fn lists<List>(&self, role: Role, list: impl Fn(String, Vec<i32>) -> List) -> Vec<List> {
        let tasks = Vec::from_iter(self.with_role(role));
        let runs = tasks.chunk_by(|one, next| one.subtopology == next.subtopology);
        let partitions = |run: &[&Task]| run.iter().map(|task| task.partition).collect();
        runs.map(|run| list(run[0].subtopology.to_string(), partitions(run))).collect()
    }
}

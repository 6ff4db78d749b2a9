//! `--describe`: offsets, members and states, in the columns of the stock tool.

use std::collections::BTreeSet;

use millrace_client::{ClusterClient, CommittedOffset, StreamsGroup, TopicPartition};
use millrace_command_support::failure::{self, Failure};
use millrace_command_support::table::Table;
use millrace_command_support::{dialect, java};
use millrace_model::set_of;
use millrace_model::special_timestamps::{EARLIEST, LATEST};
use millrace_protocol::messages::streams_group_describe_response::{Assignment, TaskIds};
use serde_json::{Value, json};

use super::super::list::print_table;
use super::super::{MISSING, java_failure};
use super::{StreamsGroupsArgs, topology, wanted};
use crate::admin::join;

/// How far a group has come in one partition. Ends are `None` where no leader has answered.
struct StreamsLag {
    partition: TopicPartition,
    committed: Option<CommittedOffset>,
    end: Option<i64>,
    lag: Option<i64>,
}

pub(super) async fn describe(
    cluster: &ClusterClient,
    args: &StreamsGroupsArgs,
) -> Result<(), Failure> {
    let mut documents = Vec::new();
    let mut lacks_topology = false;
    for id in wanted(cluster, args).await? {
        let group = cluster.describe_streams_group(&id, args.topology).await;
        let group = group.map_err(|error| java_failure(&error))?;
        let description = group.described.topology_description.as_ref().map(topology::text);
        if args.topology && description.is_none() {
            let reason = format!("No topology description is stored for streams group '{id}'.");
            args.output.fail_later("\nError: ", reason);
            lacks_topology = true;
        }
        if args.output.is_json() {
            documents.push(document(&group, &rows(cluster, &group).await?, description));
        } else if args.topology {
            description.iter().for_each(|text| println!("{text}"));
        } else if args.members {
            print_members(&group, args.verbose);
        } else if args.state.is_some() {
            print_state(&group, args.verbose);
        } else {
            print_offsets(&id, &rows(cluster, &group).await?, args.verbose);
        }
    }
    args.output.json(&documents.into());
    if lacks_topology { Err(Failure::silent(1)) } else { Ok(()) }
}

/// The partitions of the active tasks. Outside Kafka's dialect also the others that have offsets, so
/// that a stopped application shows its lag.
async fn rows(cluster: &ClusterClient, group: &StreamsGroup) -> Result<Vec<StreamsLag>, Failure> {
    let committed = cluster.committed_offsets(&group.described.group_id).await;
    let committed = committed.map_err(|error| java_failure(&error))?;
    let members = group.described.members.iter();
    let mut partitions = BTreeSet::new();
    for (topic, indexes) in members.flat_map(|member| group.partitions_of(&member.assignment)) {
        let count = cluster.topic(&topic).await.map_or(0, |known| known.partitions.len());
        let existing = indexes.into_iter().filter(|index| (*index as usize) < count);
        partitions.extend(existing.map(|index| (topic.clone(), index)));
    }
    if !dialect::is_stock() {
        partitions.extend(committed.keys().cloned());
    }
    let mut partitions = Vec::from_iter(partitions);
    let topics = set_of(partitions.iter().map(|(topic, _)| topic.as_str()));
    let refreshed = cluster.refresh(Some(&Vec::from_iter(topics)), false).await;
    refreshed.map_err(|error| java_failure(&error))?;
    let starts = cluster.list_offsets(&partitions, EARLIEST, false).await;
    let ends = cluster.list_offsets(&partitions, LATEST, false).await;
    if dialect::is_stock() {
        java::sort_as_hash_map(&mut partitions, |(topic, index)| {
            java::partition_hash(topic, *index)
        });
    }
    let rows = partitions.into_iter().map(|partition| {
        let committed = committed.get(&partition).copied();
        let start = starts.get(&partition).map(|(start, _)| *start);
        let end = ends.get(&partition).map(|(end, _)| end.get());
        if end.is_none() {
            let (topic, index) = &partition;
            failure::defer(format!("No leader of {topic}-{index} answers."), || {});
        }
        let next = committed.map(|committed| committed.offset).or(start);
        let lag = end.zip(next).map(|(end, next)| end - next.get());
        StreamsLag { partition, committed, end, lag }
    });
    Ok(rows.collect())
}

fn print_offsets(id: &str, rows: &[StreamsLag], is_verbose: bool) {
    if rows.is_empty() {
        return;
    }
    let shown = |number: Option<i64>| number.map_or_else(|| MISSING.into(), |n| n.to_string());
    let more: &[&str] =
        if is_verbose { &["CURRENT-OFFSET", "LEADER-EPOCH", "LOG-END-OFFSET"] } else { &[] };
    let mut table = Table::new(&[&["GROUP", "TOPIC", "PARTITION"], more, &["OFFSET-LAG"]].concat());
    for StreamsLag { partition: (topic, index), committed, end, lag } in rows {
        let offset = committed.map(|committed| committed.offset.get());
        let epoch = committed.map(|committed| i64::from(committed.leader_epoch.get()));
        let mut cells = vec![id.to_owned(), topic.clone(), index.to_string()];
        if is_verbose {
            cells.extend([offset, epoch.filter(|epoch| *epoch >= 0), *end].map(shown));
        }
        cells.push(shown(*lag));
        table.row(cells);
    }
    print_table(&table, &[15, 15, 10, 15, 15, 15]);
}

fn print_members(group: &StreamsGroup, is_verbose: bool) {
    let group = &group.described;
    if group.members.is_empty() {
        return;
    }
    let topology_epoch = group.topology.as_ref().map_or(0, |topology| topology.epoch);
    let header = ["GROUP", "MEMBER", "PROCESS", "CLIENT-ID", "ASSIGNMENTS"];
    let mut table = Table::new(&header);
    if is_verbose {
        // Kafka's tool has no space between the topology epoch and the member.
        let member = format!("{:<15}MEMBER", "TOPOLOGY-EPOCH");
        let more = ["GROUP", "TARGET-ASSIGNMENT-EPOCH", &member, "MEMBER-PROTOCOL", "MEMBER-EPOCH"];
        table = Table::new(&[&more[..], &header[2..]].concat());
    }
    for member in &group.members {
        let mut cells = vec![group.group_id.clone()];
        let mut tasks = tasks_text("", &member.assignment);
        if is_verbose {
            cells.push(group.assignment_epoch.to_string());
            cells.push(format!("{topology_epoch:<15}{}", member.member_id));
            cells.push(if member.is_classic { "classic" } else { "streams" }.to_owned());
            cells.push(member.member_epoch.to_string());
            tasks += &tasks_text("TARGET-", &member.target_assignment);
        } else {
            cells.push(member.member_id.clone());
        }
        cells.extend([member.process_id.clone(), member.client_id.clone(), tasks]);
        table.row(cells);
    }
    print_table(&table, if is_verbose { &[15, 25, 30, 15, 15, 15, 15] } else { &[15; 4] });
}

fn roles(assignment: &Assignment) -> [(&'static str, &[TaskIds]); 3] {
    let Assignment { active_tasks, standby_tasks, warmup_tasks, .. } = assignment;
    [("ACTIVE", active_tasks), ("STANDBY", standby_tasks), ("WARMUP", warmup_tasks)]
}

/// Tasks as `ACTIVE: 0:[0,1]; 1:[0]; `.
fn tasks_text(prefix: &str, assignment: &Assignment) -> String {
    let mut text = String::new();
    for (role, tasks) in roles(assignment).into_iter().filter(|(_, tasks)| !tasks.is_empty()) {
        text += &format!("{prefix}{role}: ");
        for ids in tasks {
            text += &format!("{}:[{}]; ", ids.subtopology_id, join(&ids.partitions, ","));
        }
    }
    text
}

fn print_state(group: &StreamsGroup, is_verbose: bool) {
    let StreamsGroup { coordinator, described } = group;
    if described.members.is_empty() && dialect::is_stock() {
        println!("\nError: Streams group '{}' has no active members.", described.group_id);
    }
    let mut header = vec!["GROUP", "COORDINATOR (ID)", "ASSIGNOR", "STATE"];
    let mut cells = vec![
        described.group_id.clone(),
        format!("{}:{} ({})", coordinator.host, coordinator.port, coordinator.id),
        described.assignor_name.clone().unwrap_or_default(),
        described.group_state.clone(),
    ];
    if is_verbose {
        header.extend(["GROUP-EPOCH", "TARGET-ASSIGNMENT-EPOCH"]);
        cells.extend([described.group_epoch.to_string(), described.assignment_epoch.to_string()]);
    }
    header.push("#MEMBERS");
    cells.push(described.members.len().to_string());
    let mut table = Table::new(&header);
    table.row(cells);
    print_table(&table, &[15, 25, 15, 25, 15, 25]);
}

/// The state, the members and the offsets in one. Tasks have the names that Kafka Streams logs.
fn document(group: &StreamsGroup, rows: &[StreamsLag], topology: Option<String>) -> Value {
    let tasks = |assignment: &Assignment| {
        Value::from_iter(roles(assignment).map(|(role, tasks)| {
            let names = tasks.iter().flat_map(|ids| {
                ids.partitions.iter().map(|index| format!("{}_{index}", ids.subtopology_id))
            });
            (role.to_lowercase(), Value::from_iter(names))
        }))
    };
    let members = group.described.members.iter().map(|member| {
        json!({
            "id": member.member_id,
            "instanceId": member.instance_id,
            "process": member.process_id,
            "host": member.client_host,
            "clientId": member.client_id,
            "assignment": tasks(&member.assignment),
            "targetAssignment": tasks(&member.target_assignment),
        })
    });
    let offsets = rows.iter().map(|row| {
        json!({
            "topic": row.partition.0,
            "partition": row.partition.1,
            "offset": row.committed.map(|committed| committed.offset.get()),
            "logEndOffset": row.end,
            "lag": row.lag,
        })
    });
    json!({
        "group": group.described.group_id,
        "state": group.described.group_state,
        "coordinator": group.coordinator.id.get(),
        "members": Value::from_iter(members),
        "offsets": Value::from_iter(offsets),
        "topology": topology,
    })
}

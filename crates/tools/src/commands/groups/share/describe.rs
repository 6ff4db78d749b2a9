//! `--describe`: start offsets, members and states, in the columns of the stock tool.

use std::collections::BTreeMap;

use millrace_client::{
    ClusterClient, GroupDescription, GroupMember, ShareProgress, TopicPartition,
};
use millrace_command_support::failure::Failure;
use millrace_command_support::table::Table;
use serde_json::{Value, json};

use super::super::list::print_table;
use super::super::{MISSING, java_failure};
use super::{ShareGroupsArgs, wanted};
use crate::admin::join;

type Progress = BTreeMap<TopicPartition, ShareProgress>;

pub(super) async fn describe(
    cluster: &ClusterClient,
    args: &ShareGroupsArgs,
) -> Result<(), Failure> {
    let mut documents = Vec::new();
    for id in wanted(cluster, args).await? {
        let group = cluster.describe_share_group(&id).await;
        let mut group = group.map_err(|error| java_failure(&error))?.summary();
        group.members.sort_by(|one, other| one.id.cmp(&other.id));
        let progress =
            async || cluster.share_progress(&id).await.map_err(|error| java_failure(&error));
        if args.output.is_json() {
            documents.push(document(&group, &progress().await?));
        } else if args.members {
            print_members(&group, args.verbose);
        } else if args.state.is_some() {
            print_state(&group, args.verbose);
        } else {
            print_offsets(&id, &progress().await?, args.verbose);
        }
    }
    args.output.json(&documents.into());
    Ok(())
}

/// Prints a table after an empty line, without the columns that are `hidden`.
fn print(header: &[(&str, usize)], rows: Vec<Vec<String>>, hidden: &[&str]) {
    let is_shown = |(name, _): &&(&str, usize)| !hidden.contains(name);
    let (names, widths): (Vec<&str>, Vec<usize>) = header.iter().filter(is_shown).copied().unzip();
    let mut table = Table::new(&names);
    for row in rows {
        table.row(header.iter().zip(row).filter(|(column, _)| is_shown(column)).map(|cell| cell.1));
    }
    println!();
    print_table(&table, &widths);
}

fn print_offsets(id: &str, progress: &Progress, is_verbose: bool) {
    if progress.is_empty() {
        return println!("\nShare group '{id}' has no offset information.");
    }
    let header = [
        ("GROUP", 15),
        ("TOPIC", 15),
        ("PARTITION", 10),
        ("LEADER-EPOCH", 13),
        ("START-OFFSET", 13),
        ("LAG", 0),
    ];
    let shown = |number: Option<i64>| number.map_or_else(|| MISSING.into(), |n| n.to_string());
    let rows = progress.iter().map(|((topic, index), progress)| {
        let epoch = Some(progress.leader_epoch.get().into()).filter(|epoch| *epoch >= 0);
        let numbers = [Some((*index).into()), epoch, Some(progress.start.get()), progress.lag];
        [id.to_owned(), topic.clone()].into_iter().chain(numbers.map(shown)).collect()
    });
    print(&header, rows.collect(), if is_verbose { &[] } else { &["LEADER-EPOCH"] });
}

fn note_if_empty(group: &GroupDescription) {
    if group.members.is_empty() {
        eprintln!("\nShare group '{}' has no active members.", group.id);
    }
}

fn print_members(group: &GroupDescription, is_verbose: bool) {
    note_if_empty(group);
    if group.members.is_empty() {
        return;
    }
    let header = [
        ("GROUP", 15),
        ("CONSUMER-ID", 15),
        ("HOST", 15),
        ("CLIENT-ID", 15),
        ("#PARTITIONS", 12),
        ("MEMBER-EPOCH", 13),
        ("ASSIGNMENT", 0),
    ];
    let rows = group.members.iter().map(|member| {
        let GroupMember { id, host, client_id, assignment, target_assignment, .. } = member;
        let topics =
            assignment.iter().map(|(topic, indexes)| format!("{topic}:{}", join(indexes, ",")));
        vec![
            group.id.clone(),
            id.clone(),
            host.clone(),
            client_id.clone(),
            assignment.values().map(Vec::len).sum::<usize>().to_string(),
            target_assignment.as_ref().map_or(0, |(epoch, _)| *epoch).to_string(),
            join(topics, ";"),
        ]
    });
    print(&header, rows.collect(), if is_verbose { &[] } else { &["MEMBER-EPOCH"] });
}

fn print_state(group: &GroupDescription, is_verbose: bool) {
    note_if_empty(group);
    let header = [
        ("GROUP", 15),
        ("COORDINATOR (ID)", 25),
        ("STATE", 15),
        ("GROUP-EPOCH", 12),
        ("ASSIGNMENT-EPOCH", 17),
        ("#MEMBERS", 0),
    ];
    let GroupDescription { id, coordinator, state, epochs, members, .. } = group;
    let (group_epoch, assignment_epoch) = epochs.unwrap_or_default();
    let row = vec![
        id.clone(),
        format!("{}:{}  ({})", coordinator.host, coordinator.port, coordinator.id),
        state.clone(),
        group_epoch.to_string(),
        assignment_epoch.to_string(),
        members.len().to_string(),
    ];
    print(&header, vec![row], if is_verbose { &[] } else { &["GROUP-EPOCH", "ASSIGNMENT-EPOCH"] });
}

/// The state, the members and the start offsets in one.
fn document(group: &GroupDescription, progress: &Progress) -> Value {
    let members = group.members.iter().map(|member| {
        json!({
            "id": member.id,
            "host": member.host,
            "clientId": member.client_id,
            "assignment": member.assignment,
        })
    });
    let offsets = progress.iter().map(|((topic, index), progress)| {
        json!({
            "topic": topic,
            "partition": index,
            "startOffset": progress.start.get(),
            "lag": progress.lag,
        })
    });
    json!({
        "group": group.id,
        "state": group.state,
        "coordinator": group.coordinator.id.get(),
        "members": Value::from_iter(members),
        "offsets": Value::from_iter(offsets),
    })
}

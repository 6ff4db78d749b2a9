//! `--describe`: offsets, members and states, in the columns of the stock tool.

use std::collections::BTreeMap;

use millrace_client::{
    ClusterClient, CommittedOffset, GroupDescription, GroupMember, TopicPartition,
};
use millrace_command_support::failure::{self, Failure};
use millrace_model::special_timestamps::LATEST;
use serde_json::{Value, json};

use super::{GroupsArgs, MISSING, java_failure, wanted};

pub(super) async fn describe(cluster: &ClusterClient, args: &GroupsArgs) -> Result<(), Failure> {
    let mut documents = Vec::new();
    for group in wanted(cluster, args).await? {
        let described = cluster.describe_group(&group).await;
        let described = described.map_err(|error| java_failure(&error))?;
        let offsets = async || {
            let committed =
                cluster.committed_offsets(&group).await.map_err(|error| java_failure(&error))?;
            Ok::<_, Failure>(rows(cluster, &described, &committed).await)
        };
        if args.output.is_json() {
            documents.push(document(&described, &offsets().await?));
        } else if args.members {
            print_members(&described, args.verbose);
        } else if args.state.is_some() {
            print_state(&described, args.verbose);
        } else {
            print_offsets(&described, &offsets().await?, args.verbose);
        }
    }
    args.output.json(&documents.into());
    Ok(())
}

/// The state, the members and the offsets in one.
fn document(group: &GroupDescription, rows: &[PartitionLag]) -> Value {
    let members = group.members.iter().map(|member| {
        json!({
            "id": member.id,
            "instanceId": (!member.instance.is_empty()).then_some(&member.instance),
            "host": member.host,
            "clientId": member.client_id,
            "assignment": member.assignment,
            "targetAssignment": member.target_assignment.as_ref().map(|(_, target)| target),
        })
    });
    let offsets = rows.iter().map(|row| {
        let (topic, partition) = row.partition.clone().unzip();
        let offset = row.committed.map(|committed| committed.offset.get());
        json!({
            "topic": topic,
            "partition": partition,
            "offset": offset,
            "logEndOffset": row.end,
            "lag": row.end.zip(offset).map(|(end, offset)| end - offset),
            "member": row.member.as_ref().map(|(id, ..)| id),
        })
    });
    json!({
        "group": group.id,
        "state": group.state,
        "coordinator": group.coordinator.id.get(),
        "assignor": group.assignor,
        "epoch": group.epochs.map(|(epoch, _)| epoch),
        "members": Value::from_iter(members),
        "offsets": Value::from_iter(offsets),
    })
}

/// Prints what the group's state means. Returns whether there are rows to show.
fn tell_state(group: &GroupDescription, rows: usize) -> bool {
    let id = &group.id;
    match group.state.as_str() {
        "Dead" => {
            let reason = format!("Consumer group '{id}' does not exist.");
            failure::defer(&reason, || println!("\nError: {reason}"));
        }
        "Empty" => eprintln!("\nConsumer group '{id}' has no active members."),
        "Stable" => {}
        _ => eprintln!("\nWarning: Consumer group '{id}' is rebalancing."),
    }
    group.state != "Dead" && rows > 0
}

/// One partition of a group.
struct PartitionLag {
    partition: Option<TopicPartition>,
    committed: Option<CommittedOffset>,
    end: Option<i64>,
    member: Option<(String, String, String)>,
}

async fn rows(
    cluster: &ClusterClient,
    group: &GroupDescription,
    committed: &BTreeMap<TopicPartition, CommittedOffset>,
) -> Vec<PartitionLag> {
    let mut members: Vec<&GroupMember> = group.members.iter().collect();
    let owned = |member: &GroupMember| member.assignment.values().map(Vec::len).sum::<usize>();
    members.sort_by_key(|member| std::cmp::Reverse(owned(member)));
    let mut left = committed.clone();
    let mut rows = Vec::new();
    for member in members {
        for (topic, indexes) in &member.assignment {
            let mut indexes = indexes.clone();
            indexes.sort_unstable();
            for index in indexes {
                let partition = (topic.clone(), index);
                rows.push(PartitionLag {
                    committed: left.remove(&partition),
                    end: end_of(cluster, &partition).await,
                    partition: Some(partition),
                    member: Some((
                        member.id.clone(),
                        member.host.clone(),
                        member.client_id.clone(),
                    )),
                });
            }
        }
    }
    for (partition, committed) in left {
        rows.push(PartitionLag {
            committed: Some(committed),
            end: end_of(cluster, &partition).await,
            partition: Some(partition),
            member: None,
        });
    }
    rows
}

/// Where a partition ends, if its leader answers.
async fn end_of(cluster: &ClusterClient, (topic, index): &TopicPartition) -> Option<i64> {
    let end = cluster.list_offset(topic, *index, LATEST).await;
    end.ok().map(|end| end.get())
}

fn print_offsets(group: &GroupDescription, rows: &[PartitionLag], verbose: bool) {
    if !tell_state(group, rows.len()) {
        return;
    }
    let id = &group.id;
    let missing = MISSING.to_owned();
    let widest =
        |text: &dyn Fn(&PartitionLag) -> usize| rows.iter().map(text).max().unwrap_or(0).max(15);
    let group_width = id.len().max(15);
    let topic_width = widest(&|row| row.partition.as_ref().map_or(1, |(topic, _)| topic.len()));
    let member_width = widest(&|row| row.member.as_ref().map_or(1, |(id, ..)| id.len()));
    let host_width = widest(&|row| row.member.as_ref().map_or(1, |(_, host, _)| host.len()));
    let print = |cells: [&str; 10]| {
        let [group, topic, partition, epoch, offset, end, lag, member, host, client] = cells;
        print!("\n{group:<group_width$} {topic:<topic_width$} {partition:<10} ");
        if verbose {
            print!("{epoch:<15} ");
        }
        print!("{offset:<15} {end:<15} {lag:<15} ");
        print!("{member:<member_width$} {host:<host_width$} {client}");
    };
    print([
        "GROUP",
        "TOPIC",
        "PARTITION",
        "LEADER-EPOCH",
        "CURRENT-OFFSET",
        "LOG-END-OFFSET",
        "LAG",
        "CONSUMER-ID",
        "HOST",
        "CLIENT-ID",
    ]);
    for row in rows {
        let or_missing = |text: Option<String>| text.unwrap_or_else(|| missing.clone());
        let offset = row.committed.map(|committed| committed.offset.get());
        let epoch = row.committed.map(|committed| committed.leader_epoch.get());
        let lag = row.end.zip(offset).map(|(end, offset)| end - offset);
        let (topic, index) = row.partition.clone().unzip();
        let (member, host, client) = match &row.member {
            Some((member, host, client)) => (member.as_str(), host.as_str(), client.as_str()),
            None => (MISSING, MISSING, MISSING),
        };
        print([
            id,
            &or_missing(topic),
            &or_missing(index.map(|index| index.to_string())),
            &or_missing(epoch.filter(|epoch| *epoch >= 0).map(|e| e.to_string())),
            &or_missing(offset.map(|offset| offset.to_string())),
            &or_missing(row.end.map(|end| end.to_string())),
            &or_missing(lag.map(|lag| lag.to_string())),
            member,
            host,
            client,
        ]);
    }
    println!();
}

fn print_members(group: &GroupDescription, verbose: bool) {
    tell_state(group, group.members.len());
    let widest = |least: usize, text: &dyn Fn(&GroupMember) -> usize| {
        let widest = group.members.iter().map(text).max();
        widest.unwrap_or(0).max(least)
    };
    let group_width = group.id.len().max(15);
    let id_width = widest(15, &|member| member.id.len());
    let instance_width = widest(17, &|member| member.instance.len());
    let host_width = widest(15, &|member| member.host.len());
    let client_width = widest(15, &|member| member.client_id.len());
    let has_instances = group.members.iter().any(|member| !member.instance.is_empty());
    let (owned, target): (Vec<String>, Vec<String>) = group.members.iter().map(assignments).unzip();
    let column = |texts: &[String]| texts.iter().map(String::len).max().unwrap_or(0).max(20);
    let owned_width = column(&owned);
    let target_width = column(&target);
    let is_migrating = group.members.windows(2).any(|two| two[0].is_classic != two[1].is_classic);
    let print = |cells: [&str; 6], more: [&str; 5]| {
        let [group, id, instance, host, client, partitions] = cells;
        print!("{group:<group_width$} {id:<id_width$} ");
        if has_instances {
            print!("{instance:<instance_width$} ");
        }
        print!("{host:<host_width$} {client:<client_width$} {partitions:<15} ");
        if verbose {
            let [epoch, owned, target_epoch, target, upgraded] = more;
            print!("{epoch:<15} {owned:<owned_width$} {target_epoch:<15} {target:<target_width$}");
            if is_migrating {
                print!(" {upgraded}");
            }
        }
        println!();
    };
    println!();
    print(
        ["GROUP", "CONSUMER-ID", "GROUP-INSTANCE-ID", "HOST", "CLIENT-ID", "#PARTITIONS"],
        ["CURRENT-EPOCH", "CURRENT-ASSIGNMENT", "TARGET-EPOCH", "TARGET-ASSIGNMENT", "UPGRADED"],
    );
    for ((member, owned), target) in group.members.iter().zip(&owned).zip(&target) {
        let count: usize = member.assignment.values().map(Vec::len).sum();
        let epoch = member.target_assignment.as_ref().map(|(epoch, _)| epoch.to_string());
        let target_epoch = group.epochs.map(|(_, target)| target.to_string());
        print(
            [
                &group.id,
                &member.id,
                &member.instance,
                &member.host,
                &member.client_id,
                &count.to_string(),
            ],
            [
                epoch.as_deref().unwrap_or(MISSING),
                owned,
                target_epoch.as_deref().unwrap_or(MISSING),
                target,
                &(!member.is_classic).to_string(),
            ],
        );
    }
}

/// What a member owns and shall own, as `t:0,1;u:2`.
fn assignments(member: &GroupMember) -> (String, String) {
    let text = |topics: &BTreeMap<String, Vec<i32>>| {
        let topics = topics.iter().map(|(topic, indexes)| {
            let mut indexes = indexes.clone();
            indexes.sort_unstable();
            let indexes: Vec<String> = indexes.iter().map(i32::to_string).collect();
            format!("{topic}:{}", indexes.join(","))
        });
        let topics: Vec<String> = topics.collect();
        if topics.is_empty() { MISSING.to_owned() } else { topics.join(";") }
    };
    let target = member.target_assignment.as_ref().map(|(_, target)| text(target));
    (text(&member.assignment), target.unwrap_or_else(|| MISSING.to_owned()))
}

fn print_state(group: &GroupDescription, verbose: bool) {
    if !tell_state(group, 1) {
        return;
    }
    let node = &group.coordinator;
    let coordinator = format!("{}:{}  ({})", node.host, node.port, node.id);
    let group_width = group.id.len().max(15);
    let coordinator_width = coordinator.len().max(25);
    let print = |cells: [&str; 7]| {
        let [group, coordinator, assignor, state, epoch, target, members] = cells;
        print!("\n{group:<group_width$} {coordinator:<coordinator_width$} ");
        print!("{assignor:<20} {state:<20} ");
        if verbose {
            print!("{epoch:<15} {target:<25} ");
        }
        print!("{members}");
    };
    print([
        "GROUP",
        "COORDINATOR (ID)",
        "ASSIGNMENT-STRATEGY",
        "STATE",
        "GROUP-EPOCH",
        "TARGET-ASSIGNMENT-EPOCH",
        "#MEMBERS",
    ]);
    let epochs = group.epochs;
    let text =
        |epoch: Option<i32>| epoch.map_or_else(|| MISSING.to_owned(), |epoch| epoch.to_string());
    let assignor = match group.assignor.as_str() {
        "" => MISSING,
        assignor => assignor,
    };
    print([
        &group.id,
        &coordinator,
        assignor,
        &group.state,
        &text(epochs.map(|(epoch, _)| epoch)),
        &text(epochs.map(|(_, target)| target)),
        &group.members.len().to_string(),
    ]);
    println!();
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn assignments_name_topics_and_partitions() {
        let assignment = BTreeMap::from([("t".to_owned(), vec![2, 0]), ("u".to_owned(), vec![1])]);
        let member = GroupMember { assignment, ..GroupMember::default() };
        assert_eq!(assignments(&member), ("t:0,2;u:1".to_owned(), MISSING.to_owned()));
        let idle =
            GroupMember { target_assignment: Some((3, BTreeMap::new())), ..GroupMember::default() };
        assert_eq!(assignments(&idle), (MISSING.to_owned(), MISSING.to_owned()));
    }
}

//! Shows a plan: each broker before and after it, and the moves.

use millrace_command_support::output::Output;
use millrace_command_support::table::Table;
use millrace_model::space::Size;
use millrace_protocol::messages::describe_moves_response::{
    DescribeMovesResponse, PlannedBroker, PlannedMove,
};
use serde_json::{Value, json};

use super::job::is_partial;
use crate::admin::join;
use crate::commands::reassign_partitions::plan::plural;

/// The most moves that the text lists. JSON has those of the first job.
const MAX_LISTED: usize = 10;

/// Prints the plan. Its JSON is also a plan for `kafka-reassign-partitions.sh`.
pub fn print(plan: &DescribeMovesResponse, output: Output) {
    let mut table =
        Table::new(&["BROKER", "RACK", "STATE", "REPLICAS", "LEADERS", "SIZE", "FULLEST DISK"]);
    for broker in &plan.brokers {
        table.row([
            broker.broker_id.to_string(),
            broker.rack.as_deref().unwrap_or("-").to_owned(),
            broker.state.clone(),
            change(broker.replicas.iter().map(i64::to_string)),
            change(broker.leaders.iter().map(i64::to_string)),
            change(broker.bytes.iter().map(|bytes| Size(bytes.unsigned_abs()).to_string())),
            change([0, 1].into_iter().map(|side| {
                fullest(broker, side).map_or_else(|| "-".to_owned(), |used| format!("{used}%"))
            })),
        ]);
    }
    output.line(table.spaced(&[7, 5, 9, 14, 14]));
    list(plan, output);
    if output.is_json() {
        output.json(&json!({
            "brokers": Value::from_iter(plan.brokers.iter().map(broker_document)),
            "partitions": Value::from_iter(plan.moves.iter().map(move_document)),
            "complete": !is_partial(plan),
        }));
    }
    warn(plan);
}

/// The value before the plan, and the one after it if that differs.
fn change(values: impl Iterator<Item = String>) -> String {
    let mut values = Vec::from_iter(values);
    values.dedup();
    values.join(" -> ")
}

/// The percentage in use of the broker's fullest disk, before the plan (side 0) or after it.
fn fullest(broker: &PlannedBroker, side: usize) -> Option<i128> {
    let percents = broker.directories.iter().filter_map(|directory| {
        (i128::from(*directory.used_bytes.get(side)?) * 100)
            .checked_div(directory.total_bytes.into())
    });
    percents.max()
}

fn broker_document(broker: &PlannedBroker) -> Value {
    let [before, after] = [0, 1].map(|side| {
        json!({
            "replicas": broker.replicas.get(side),
            "leaders": broker.leaders.get(side),
            "bytes": broker.bytes.get(side),
            "fullest_disk_percent": fullest(broker, side).map(|percent| percent as i64),
        })
    });
    json!({"id": broker.broker_id, "rack": broker.rack, "state": broker.state, "before": before, "after": after})
}

fn move_document(planned: &PlannedMove) -> Value {
    let mut document = json!({
        "topic": planned.topic,
        "partition": planned.partition_index,
        "from": planned.before,
        "replicas": planned.after,
        "bytes": planned.bytes,
    });
    if !planned.directories.is_empty() {
        let place = |id: &i32| planned.directories.iter().find(|place| place.broker_id == *id);
        let paths = planned.after.iter().map(|id| place(id).map_or("any", |place| &place.path));
        document["log_dirs"] = Value::from_iter(paths);
    }
    document
}

fn list(plan: &DescribeMovesResponse, output: Output) {
    let count = plan.move_count as usize;
    if count == 0 {
        return output.line("There is nothing to move.");
    }
    for PlannedMove { topic, partition_index, before, after, directories, .. } in
        plan.moves.iter().take(MAX_LISTED)
    {
        let relocated = directories.iter().filter(|place| before.contains(&place.broker_id));
        let relocated =
            relocated.map(|place| format!("to {} on broker {}", place.path, place.broker_id));
        let reassigned =
            (before != after).then(|| format!("{} -> {}", join(before, ","), join(after, ",")));
        let changes =
            reassigned.into_iter().chain(relocated).reduce(|all, one| format!("{all}, {one}"));
        let changes =
            changes.unwrap_or_else(|| format!("broker {} leads again", join(after.first(), "")));
        output.line(format!("  {topic}-{partition_index}: {changes}"));
    }
    if count > MAX_LISTED {
        output.line(format!("  and {} more, which -o json lists", count - MAX_LISTED));
    }
    let copies = plan.copies as usize;
    output.line(format!(
        "\nThe plan changes {count} partition{} and copies {copies} replica{} ({}).",
        plural(count),
        plural(copies),
        Size(plan.copied_bytes.unsigned_abs())
    ));
}

fn warn(plan: &DescribeMovesResponse) {
    if let narrowed @ 1.. = plan.narrowed as usize {
        eprintln!("WARN: {narrowed} partition{} will span fewer racks than now.", plural(narrowed));
    }
    let limit = plan.disk_percent;
    for broker in &plan.brokers {
        let id = broker.broker_id;
        if let Some(used) = fullest(broker, 1).filter(|used| *used > limit.into()) {
            eprintln!("WARN: A disk of broker {id} will be {used}% full at the end of the plan.");
        } else if broker.lacks_room {
            eprintln!(
                "WARN: Broker {id} gets less than its share, because its disks would come close to \
                 the limit of {limit}% (millrace.balancer.disk.percent)."
            );
        }
    }
    if is_partial(plan) {
        eprintln!(
            "WARN: The cluster moves {} partitions in one job, and -o json lists only those. Keep \
             this command running, so that it starts the further jobs.",
            plan.moves.len()
        );
    }
    if !plan.obstacle.is_empty() {
        eprintln!("WARN: {}.", plan.obstacle);
    }
}

//! Shows a plan: each broker before and after it, and the moves.

use indicatif::HumanBytes;
use millrace_command_support::moves::layout::{Broker, Layout, Load, Move, State};
use millrace_command_support::output::Output;
use millrace_command_support::table::Table;
use serde_json::json;

use crate::admin::{join, partition_name};
use crate::commands::reassign_partitions::plan::{numbers, plural};

/// The most moves that the text lists. JSON has them all.
const MAX_LISTED: usize = 10;

/// Prints the plan. Its JSON is also a plan for `kafka-reassign-partitions.sh`.
pub fn print(layout: &Layout, moves: &[Move], output: Output) {
    let before = layout.loads();
    let after = layout.loads_after(moves);
    let mut table = Table::new(&["BROKER", "RACK", "STATE", "REPLICAS", "LEADERS", "SIZE"]);
    let mut brokers = Vec::new();
    for (id, Broker { rack, state }) in &layout.brokers {
        let state = match state {
            State::Open => "up",
            State::Cordoned => "cordoned",
            State::Down => "down",
        };
        let loads = [before[id], after[id]];
        let change = |show: fn(Load) -> String| match loads.map(show) {
            [before, after] if before == after => before,
            both => both.join(" -> "),
        };
        table.row([
            id.to_string(),
            rack.as_deref().unwrap_or("-").to_owned(),
            state.to_owned(),
            change(|load| load.replicas.to_string()),
            change(|load| load.leaders.to_string()),
            change(|load| HumanBytes(load.bytes).to_string()),
        ]);
        let document = |load: Load| json!({"replicas": load.replicas, "leaders": load.leaders, "bytes": load.bytes});
        let before = document(before[id]);
        let after = document(after[id]);
        brokers.push(json!({
            "id": id.get(), "rack": rack, "state": state, "before": before, "after": after,
        }));
    }
    output.line(table.spaced(&[7, 5, 9, 14, 14]));
    list(moves, output);
    let partitions = moves.iter().map(|Move { partition: (topic, index), from, to, bytes }| {
        let from = numbers(from);
        let to = numbers(to);
        json!({"topic": topic, "partition": index, "from": from, "replicas": to, "bytes": bytes})
    });
    if output.is_json() {
        output.json(&json!({"brokers": brokers, "partitions": Vec::from_iter(partitions)}));
    }
    let narrowed = moves
        .iter()
        .filter(|planned| layout.racks(&planned.to) < layout.racks(&planned.from))
        .count();
    if narrowed > 0 {
        eprintln!("WARN: {narrowed} partition{} will span fewer racks than now.", plural(narrowed));
    }
}

fn list(moves: &[Move], output: Output) {
    if moves.is_empty() {
        return output.line("There is nothing to move.");
    }
    for Move { partition, from, to, .. } in moves.iter().take(MAX_LISTED) {
        let change = if from == to {
            format!("broker {} leads again", to[0])
        } else {
            format!("{} -> {}", join(from, ","), join(to, ","))
        };
        output.line(format!("  {}: {change}", partition_name(partition)));
    }
    if moves.len() > MAX_LISTED {
        output.line(format!("  and {} more, which -o json lists", moves.len() - MAX_LISTED));
    }
    let count = moves.len();
    let copies = moves.iter().flat_map(Move::added).count();
    let bytes = HumanBytes(moves.iter().map(Move::copied_bytes).sum());
    output.line(format!(
        "\nThe plan changes {count} partition{} and copies {copies} replica{} ({bytes}).",
        plural(count),
        plural(copies)
    ));
}

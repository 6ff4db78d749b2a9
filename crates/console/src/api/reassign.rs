//! The start of a reassignment: a preview of new replicas for one topic, and then a job with exactly those moves.

use millrace_command_support::moves::{jobs, survey};
use millrace_model::{BrokerId, ErrorCode, set_of};
use millrace_protocol::messages::alter_moves_request::{AlterMovesRequest, WantedMove};
use millrace_protocol::messages::describe_moves_request::DescribeMovesRequest;
use millrace_protocol::moves::{action, goal};
use serde_json::{Value, json};

use super::{Call, chosen_partitions, long};
use crate::error::{Error, Kind, Result};
use crate::limits::MAX_REASSIGNED_PARTITIONS;
use crate::params::{Params, invalid};

/// The moves that spread a topic, or one of its partitions, over the field `brokers`.
pub async fn preview(Call { client, params, .. }: Call) -> Result<Value> {
    let name = params.text("topic")?;
    let topic = client.fetch_topic(name, false).await?;
    let keys = chosen_partitions(&topic, &params)?;
    check_count(keys.len())?;
    let layout = survey::places(&client, Some([name].into())).await?;
    let brokers = set_of(params.brokers("brokers")?);
    if let Some(id) = brokers.iter().find(|id| layout.is_down(**id)) {
        return Err(invalid("brokers", &format!("names broker {id}, which is not running")));
    }
    let places = keys.iter().filter_map(|key| layout.partitions.get(key));
    let present = places.map(|place| place.replicas.len()).max().unwrap_or(1);
    let factor = params.optional_number("replication_factor")?.unwrap_or(present);
    if !(1..=brokers.len()).contains(&factor) {
        return Err(Kind::Invalid.because(format!(
            "The replication factor must be from 1 to the number of chosen brokers, {}; it is {factor}.",
            brokers.len()
        )));
    }
    let request = DescribeMovesRequest {
        goal: goal::ASSIGN,
        brokers: brokers.iter().map(|id| id.get()).collect(),
        topics: vec![name.to_owned()],
        partition_index: params.optional_number("partition")?.unwrap_or(-1),
        replication_factor: factor as i32,
        ..Default::default()
    };
    let mut plan = client.describe_moves(&request).await?;
    if plan.moves.is_empty() && jobs::running(&plan).is_some_and(|job| job.title == plan.title) {
        return Err(already_running(&plan.title));
    }
    if !plan.obstacle.is_empty() {
        return Err(Kind::Conflict.because(format!("{}.", plan.obstacle)));
    }
    plan.moves.sort_by_key(|planned| planned.partition_index);
    let text = |ids: &[i32]| Vec::from_iter(ids.iter().map(i32::to_string)).join(", ");
    let items = plan.moves.iter().map(|planned| {
        json!({
            "partition": planned.partition_index,
            "from": text(&planned.before),
            "to": text(&planned.after),
            "bytes": long(planned.bytes),
        })
    });
    Ok(json!({"items": Value::from_iter(items), "has_fewer_replicas": factor < present}))
}

/// Starts the moves of a preview as a job with the default throttle, unless one of its partitions has changed since.
pub async fn start(Call { client, mut params, .. }: Call) -> Result<Value> {
    let items = params.take_list("items", "partition from to bytes")?;
    let name = params.text("topic")?;
    let topic = client.fetch_topic(name, false).await?;
    check_count(items.len())?;
    let numbers = |ids: Vec<BrokerId>| ids.into_iter().map(BrokerId::get).collect();
    let wanted = |item: &Params| -> Result<WantedMove> {
        let index: i32 = item.number("partition")?;
        if !usize::try_from(index).is_ok_and(|index| index < topic.partitions.len()) {
            return Err(Kind::NotFound.because(format!("There is no partition {name}-{index}.")));
        }
        Ok(WantedMove {
            topic_id: topic.id.0,
            partition_index: index,
            before: numbers(item.brokers("from")?),
            after: numbers(item.brokers("to")?),
            bytes: item.number("bytes")?,
            ..Default::default()
        })
    };
    let request = AlterMovesRequest {
        action: action::START,
        job_id: client.host().random.uuid(),
        // No command uses this title, so the request cannot change the throttle of a command's job.
        title: format!("move of {name}"),
        moves: items.iter().map(wanted).collect::<Result<_>>()?,
        ..Default::default()
    };
    match client.alter_moves(&request).await {
        Ok(id) if id == request.job_id => Ok(json!({})),
        Ok(_) => Err(already_running(&request.title)),
        Err(error) if error.code() == Some(ErrorCode::InvalidReplicaAssignment) => {
            Err(Kind::Conflict.because(Error::from(error).message))
        }
        Err(error) => Err(error.into()),
    }
}

fn check_count(partitions: usize) -> Result<()> {
    if partitions > MAX_REASSIGNED_PARTITIONS {
        return Err(Kind::TooLarge.because(format!(
            "The console moves at most {MAX_REASSIGNED_PARTITIONS} partitions at a time; use \
             `millrace reassign-partitions`."
        )));
    }
    Ok(())
}

fn already_running(title: &str) -> Error {
    Kind::Conflict.because(format!("The {title} is running; wait for its end, or cancel it."))
}

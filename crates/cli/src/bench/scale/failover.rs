//! Times the loss of a broker.
//!
//! A write to every topic would measure how fast brokers open logs. So a sample is written, and all
//! leaders are then asked where their logs end.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use futures::future::join_all;
use millrace_client::ClientError;
use millrace_command_support::failure::Failure;
use millrace_model::BrokerId;
use millrace_model::special_timestamps::LATEST;
use millrace_protocol::messages::list_offsets_request::{
    ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic,
};

use super::ScaleArgs;
use super::records::{NO_LEADER, Records};
use super::topics::{Led, Topics, temporary};
use crate::bench::report::rounded;

/// How many topics are written until the loss, and how many others after it.
const SAMPLE: u64 = 100;

/// A prime above any number of topics. Its multiples scatter a sample over all of them.
const SCATTER: u64 = 2_654_435_761;

/// The pause between two writes to the sample before the loss.
const PROBE_PAUSE: Duration = Duration::from_millis(20);

/// Writes until a write fails, and prints how long the cluster takes to recover. The time counts
/// from the start of the failed write.
pub async fn measure(
    args: &ScaleArgs,
    topics: &mut Topics,
    records: &mut Records,
) -> Result<(), Failure> {
    let count = u64::from(topics.count());
    let sample =
        |size: u64| Vec::from_iter((0..size.min(count)).map(|n| (n * SCATTER % count) as u32));
    records.write(topics, sample(SAMPLE)).await?;
    args.print("probe", "writing; kill a broker now".to_owned(), &[]);
    let waiting_since = Instant::now();
    let lost_at = loop {
        let sent_at = Instant::now();
        if records.try_write(topics, &mut sample(SAMPLE), false).await?.is_some() {
            break sent_at;
        }
        if waiting_since.elapsed().as_secs() >= args.timeout.into() {
            return Err(Failure::new(format!("no write failed within {} s", args.timeout)));
        }
        tokio::time::sleep(PROBE_PAUSE).await;
    };
    records.write(topics, sample(2 * SAMPLE)).await?;
    let seconds = lost_at.elapsed().as_secs_f64();
    for batch in topics.batches() {
        wait_for_leaders(topics, batch).await?;
    }
    let all_seconds = lost_at.elapsed().as_secs_f64();
    let text = format!(
        "the sample took writes after {seconds:.2} s; all {count} leaders had answered after \
         {all_seconds:.2} s"
    );
    let fields = [
        ("seconds", rounded(seconds)),
        ("topics", count.into()),
        ("all_seconds", rounded(all_seconds)),
    ];
    args.print("failover", text, &fields);
    Ok(())
}

async fn wait_for_leaders(topics: &mut Topics, mut open: Vec<u32>) -> Result<(), Failure> {
    let patience = topics.patience();
    loop {
        let leaders = topics.by_leader(&open, true).await;
        let asking = leaders.iter().map(|(leader, led)| ask_for_ends(topics, *leader, led));
        let mut obstacle = NO_LEADER.to_owned();
        let mut answered = BTreeSet::new();
        for result in join_all(asking).await.into_iter().flatten() {
            match result {
                Ok(topic) => _ = answered.insert(topic),
                Err(error) => obstacle = temporary(error)?,
            }
        }
        open.retain(|topic| !answered.contains(topic));
        if open.is_empty() {
            return Ok(());
        }
        patience.wait(&obstacle).await?;
    }
}

/// The topics whose log ends this leader tells.
async fn ask_for_ends(
    topics: &Topics,
    leader: BrokerId,
    led: &Led,
) -> Vec<Result<u32, ClientError>> {
    let end = ListOffsetsPartition { timestamp: LATEST, ..Default::default() };
    let asked = led.iter().map(|(_, name)| ListOffsetsTopic::new(name.clone(), vec![end.clone()]));
    let request =
        ListOffsetsRequest { replica_id: -1, topics: asked.collect(), ..Default::default() };
    let answer = match topics.ask(leader, &request).await {
        Ok(answer) => answer,
        Err(error) => return vec![Err(error)],
    };
    let results = answer.topics.iter().filter_map(|answered| {
        let topic = topics.number(&answered.name, Default::default())?;
        Some(ClientError::check(answered.partitions.first()?.error_code, None).map(|()| topic))
    });
    results.collect()
}

//! `millrace tier`: brings a cluster that was put back to the newest objects of its store, attaches the topics of a
//! cluster that is gone, or gives a store up.
//!
//! The brokers do the work, since they have the store's keys and the logs. This command orders their steps.

mod attach;

use std::collections::BTreeMap;
use std::time::Duration;

use clap::{Args, Subcommand};
use millrace_client::{ClientError, ClusterClient, TopicPartition};
use millrace_command_support::connect::Bootstrap;
use millrace_command_support::failure::{self, Failure, refuse_if};
use millrace_command_support::output::Output;
use millrace_command_support::table::Table;
use millrace_model::BrokerId;
use millrace_protocol::messages::manage_store_request::ManageStoreRequest;
use millrace_protocol::messages::manage_store_response::{ManageStoreResponse, SurveyedPartition};
use millrace_protocol::store_steps::{StoreFinding, StoreStep};
use serde_json::json;

use crate::admin::{confirm, join, partition_name};

/// The longest pause between two looks at the claim of another cluster.
const LOOK: Duration = Duration::from_secs(1);

/// How long a broker may take for a long step. To attach a topic, it reads and writes some objects of each partition.
/// For its first look at a store in which release 0.4.0 has left its old claims, it lists them all.
const LONG_STEP: Duration = Duration::from_secs(1800);

/// Look after the store of tiered topics.
#[derive(Args, Debug)]
pub struct TierArgs {
    #[command(subcommand)]
    verb: Verb,
    #[command(flatten)]
    output: Output,
}

#[derive(Subcommand, Debug)]
enum Verb {
    /// Make this cluster the owner of its object store, and continue each partition after its last
    /// uploaded offset
    Adopt(AdoptArgs),
    /// Recreate topics from the tiered data of a cluster that no longer exists
    Attach(attach::AttachArgs),
    /// Stop using an object store that holds no tiered topic, so that you can switch to another
    /// object store
    Forget(ForgetArgs),
}

#[derive(Args, Debug)]
struct AdoptArgs {
    #[command(flatten)]
    bootstrap: Bootstrap,
    /// If this cluster has written different records at the same offsets, delete the diverged
    /// records in the object store
    #[arg(long)]
    drop_diverged: bool,
    /// If this cluster's last records have expired or are missing in the object store, delete them
    /// in this cluster too
    #[arg(long)]
    drop_uncompared: bool,
    /// Delete segments that no manifest lists, for example after an interrupted upload
    #[arg(long)]
    drop_unlisted: bool,
    /// Accept unencrypted tiered data even though the brokers have a master key
    #[arg(long)]
    allow_plain: bool,
    /// Only show what would change
    #[arg(long)]
    dry_run: bool,
    /// Do not ask for confirmation
    #[arg(short, long)]
    yes: bool,
}

#[derive(Args, Debug)]
struct ForgetArgs {
    #[command(flatten)]
    bootstrap: Bootstrap,
    /// Do not ask for confirmation
    #[arg(short, long)]
    yes: bool,
}

type Surveyed = BTreeMap<TopicPartition, SurveyedPartition>;

/// Runs `millrace tier`.
pub async fn run(args: TierArgs) -> Result<(), Failure> {
    match args.verb {
        Verb::Adopt(adopting) => Box::pin(adopt(&adopting, args.output)).await,
        Verb::Attach(attaching) => Box::pin(attach::run(&attaching, args.output)).await,
        Verb::Forget(forgetting) => Box::pin(forget(&forgetting, args.output)).await,
    }
}

async fn adopt(args: &AdoptArgs, output: Output) -> Result<(), Failure> {
    let cluster = &args.bootstrap.cluster("tier")?;
    let first = first_broker(cluster).await?;
    let store = wait_for_silence(cluster, first).await?;
    let surveyed = visit_all(cluster, &store, args.step(StoreStep::Survey)).await?;
    print_survey(&surveyed, output);
    let count = |wanted| surveyed.values().filter(|one| one.finding == wanted as i8).count();
    let moved = [StoreFinding::Newer, StoreFinding::Diverged, StoreFinding::Uncompared].map(count);
    let moved: usize = moved.iter().sum();
    if store.is_owner && moved == 0 {
        let text = format!("This cluster owns {}, and there is nothing to adopt.", store.store);
        output.print(text, &json!({"store": store.store, "adopted": 0}));
        return refuse_lost(&surveyed);
    }
    args.check_consent(&surveyed)?;
    if args.dry_run {
        return Ok(());
    }
    if !args.yes {
        let question = format!(
            "Stop all producers of tiered topics first. Take over {}? No other copy of this \
             cluster can use it afterwards.",
            store.store
        );
        confirm(&question, "Nothing was changed")?;
    }
    let erasures = cluster.list_erasures().await?;
    let lacking_epochs = surveyed.values().map(|one| one.lacking_epochs).max().unwrap_or_default();
    ask(cluster, first, &ManageStoreRequest { lacking_epochs, ..request(StoreStep::Begin) })
        .await?;
    let finishing = async {
        visit_all(cluster, &store, args.step(StoreStep::Move)).await?;
        ask(cluster, first, &request(StoreStep::End)).await
    };
    finishing.await.map_err(|why| {
        Failure::new(format!("{why}\nNothing is uploaded until this command has completed."))
    })?;
    let text =
        format!("This cluster owns {} now. Partitions that were adopted: {moved}.", store.store);
    output.print(text, &json!({"store": store.store, "adopted": moved}));
    for erasure in erasures.iter().filter(|one| one.completed_at.or(one.cancelled_at).is_none()) {
        let id = erasure.id;
        output.fail_later(
            "",
            format!(
                "erasure {id} does not cover the records that were adopted; erase its keys again"
            ),
        );
    }
    refuse_lost(&surveyed)
}

impl AdoptArgs {
    /// Refuses an adoption that would delete records without the option for it.
    fn check_consent(&self, surveyed: &Surveyed) -> Result<(), Failure> {
        let has = |wanted: StoreFinding| surveyed.values().any(|one| one.finding == wanted as i8);
        refuse_if(
            has(StoreFinding::Diverged) && !self.drop_diverged,
            "Nothing was changed: in the partitions that have diverged, this cluster has \
             different records than the object store from KNOWN-END on. Copy the object store \
             if you need its records, and give --drop-diverged to delete them.",
        )?;
        refuse_if(
            has(StoreFinding::Uncompared) && !self.drop_uncompared,
            "Nothing was changed: in the partitions that cannot be compared, this cluster has \
             records from KNOWN-END on whose offsets have expired or are missing in the \
             object store. Save those that you need, and give --drop-uncompared to delete \
             them.",
        )?;
        let unlisted = surveyed.iter().filter(|(_, one)| one.unlisted_segments > 0);
        let unlisted = join(unlisted.map(|(partition, _)| partition_name(partition)), ", ");
        let why = format!(
            "Nothing was changed: the object store has segments of {unlisted} that no manifest \
             lists. Their upload was interrupted, or their manifest is lost. Restore that \
             manifest, or give --drop-unlisted to delete them."
        );
        refuse_if(!unlisted.is_empty() && !self.drop_unlisted, why)
    }

    fn step(&self, step: StoreStep) -> ManageStoreRequest {
        ManageStoreRequest {
            drops_diverged: self.drop_diverged,
            drops_uncompared: self.drop_uncompared,
            allows_plain: self.allow_plain,
            ..request(step)
        }
    }
}

fn refuse_lost(surveyed: &Surveyed) -> Result<(), Failure> {
    for ((topic, index), one) in surveyed.iter().filter(|(_, one)| one.missing_objects > 0) {
        report_missing(one.missing_objects, &format!("{topic}-{index}"));
    }
    let count = surveyed.values().filter(|one| one.finding == StoreFinding::Lost as i8).count();
    let why = format!(
        "The object store has no manifest for {count} partition(s). If you moved to another object \
         store, copy the objects from the old one again; otherwise delete those topics or their \
         old records."
    );
    refuse_if(count > 0, why)
}

/// Has the command fail at its end.
fn report_missing(objects: i64, owner: &str) {
    let why = format!(
        "the object store is missing {objects} object(s) of {owner}, so consumers stop there; \
         restore them from the bucket's earlier object versions"
    );
    failure::defer(why, || {});
}

async fn forget(args: &ForgetArgs, output: Output) -> Result<(), Failure> {
    let cluster = &args.bootstrap.cluster("tier")?;
    let first = first_broker(cluster).await?;
    if !args.yes {
        confirm(
            "Stop using the object store? Objects that remain there are not deleted.",
            "Nothing was changed",
        )?;
    }
    let ManageStoreResponse { store, removed_tiers, .. } =
        ask(cluster, first, &request(StoreStep::Forget)).await?;
    let mut text =
        "The cluster has forgotten its object store. The next tiered topic uses the object store \
         in millrace.remote.url."
            .to_owned();
    if removed_tiers > 0 {
        text += &format!(
            " {removed_tiers} removed tier(s) may have left objects; delete them yourself."
        );
    }
    output.print(text, &json!({"store": store, "removedTiers": removed_tiers}));
    Ok(())
}

fn request(step: StoreStep) -> ManageStoreRequest {
    ManageStoreRequest { step: step as i8, ..Default::default() }
}

async fn first_broker(cluster: &ClusterClient) -> Result<BrokerId, Failure> {
    cluster.refresh(Some(&[]), false).await?;
    let first = cluster.nodes().iter().map(|node| node.id).min();
    first.ok_or_else(|| Failure::new("No broker is running; start the cluster first."))
}

async fn ask(
    cluster: &ClusterClient,
    broker: BrokerId,
    request: &ManageStoreRequest,
) -> Result<ManageStoreResponse, Failure> {
    let is_long = matches!(
        StoreStep::of(request.step),
        Some(StoreStep::Describe | StoreStep::Inspect | StoreStep::Attach)
    );
    let limit = if is_long { LONG_STEP } else { cluster.request_timeout() };
    let attempt = || async {
        let answer = cluster.broker(broker).await?.call(request, limit).await?;
        ClientError::check(answer.error_code, answer.error_message.clone())?;
        Ok(answer)
    };
    Ok(cluster.retry(&format!("broker {broker}"), attempt).await?)
}

/// Describes the store once no other cluster has renewed its claim for long enough.
async fn wait_for_silence(
    cluster: &ClusterClient,
    broker: BrokerId,
) -> Result<ManageStoreResponse, Failure> {
    let mut store = ask(cluster, broker, &request(StoreStep::Describe)).await?;
    let generation = store.generation;
    if store.wait_ms > 0 {
        let seconds = store.wait_ms.unsigned_abs().div_ceil(1_000);
        eprintln!("Waiting {seconds} s to see whether another cluster uses the object store.");
    }
    let mut has_moved = false;
    while store.wait_ms > 0 {
        // This cluster's own first claim after its start shows as a move too, but only for a moment.
        refuse_if(
            has_moved,
            "Nothing was changed: another copy of this cluster is running, and uses the object \
             store. If this cluster is a clone, leave the object store to the original. Otherwise \
             stop the other copy first.",
        )?;
        has_moved = store.generation != generation;
        tokio::time::sleep(Duration::from_millis(store.wait_ms.unsigned_abs()).min(LOOK)).await;
        store = ask(cluster, broker, &request(StoreStep::Describe)).await?;
    }
    Ok(store)
}

/// Has each broker take a step for all tiered partitions that it leads. Fails unless that covers all of them.
async fn visit_all(
    cluster: &ClusterClient,
    store: &ManageStoreResponse,
    step: ManageStoreRequest,
) -> Result<Surveyed, Failure> {
    let mut surveyed = Surveyed::new();
    for node in cluster.nodes() {
        let mut next = step.clone();
        loop {
            let page = ask(cluster, node.id, &next).await?.partitions;
            let Some(last) = page.last() else { break };
            next.after_topic_id = last.topic_id;
            next.after_partition = last.partition_index;
            for one in page {
                surveyed.insert((one.topic.clone(), one.partition_index), one);
            }
        }
    }
    match usize::try_from(store.tiered_partitions).unwrap_or(0).saturating_sub(surveyed.len()) {
        0 => Ok(surveyed),
        lacking => Err(Failure::new(format!(
            "{lacking} tiered partition(s) have no leader, or have just changed their leader; see \
             `millrace doctor`, and run the command again."
        ))),
    }
}

fn print_survey(surveyed: &Surveyed, output: Output) {
    let mut table = Table::new(&["TOPIC", "PARTITION", "KNOWN-END", "STORE-END", "THE STORE"]);
    let mut rows = 0;
    for ((topic, index), one) in surveyed {
        let (name, words) = match StoreFinding::of(one.finding) {
            Some(StoreFinding::Newer) => ("newer", "has newer records"),
            Some(StoreFinding::Diverged) => ("diverged", "has diverged"),
            Some(StoreFinding::Uncompared) => ("uncompared", "cannot be compared"),
            Some(StoreFinding::Lost) => ("lost", "has no manifest; these records stay unreadable"),
            Some(StoreFinding::Current) | None => continue,
        };
        rows += 1;
        let known_end = one.known_end.to_string();
        let store_end = one.store_end.to_string();
        table.row([topic.clone(), index.to_string(), known_end, store_end, words.to_owned()]);
        output.json(&json!({
            "topic": topic, "partition": index, "knownEnd": one.known_end,
            "storeEnd": one.store_end, "finding": name,
        }));
    }
    if rows > 0 {
        table.spaced(&[]).lines().for_each(|line| output.line(line.trim_end()));
    }
}

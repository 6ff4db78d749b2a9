//! `millrace schemas adopt`: gives the topic of another registry to the brokers' own (SCHEMA-13).

use clap::Args;
use millrace_client::admin::configs::ConfigKind;
use millrace_client::{ClientError, ClusterClient, Consumer, ConsumerOptions, StartPosition};
use millrace_command_support::connect::Bootstrap;
use millrace_command_support::failure::Failure;
use millrace_command_support::mirror_notes::FAILOVER_GAP;
use millrace_command_support::output::Output;
use millrace_host::Backoff;
use millrace_model::ErrorCode;
use millrace_model::special_timestamps::{EARLIEST, LATEST};
use millrace_model::topic_names::{REGISTRY_MARK, SCHEMAS};
use millrace_schemas::limits::{FIRST_PAUSE, LONGEST_PAUSE, MAX_BATCH_BYTES, SEGMENT_BYTES};
use millrace_schemas::{GENERAL_DIFFERENCES, Survey};
use serde_json::{Value, json};

/// The protocol of the group in which the servers of another registry elect their leader.
const REGISTRY_PROTOCOL: &str = "sr";

/// The arguments of `adopt`.
#[derive(Args, Debug)]
pub struct AdoptArgs {
    /// Only read the topic, and list where the built-in registry will respond differently. The
    /// other registry may still be running
    #[arg(long)]
    dry_run: bool,
    /// Stop the built-in registry, so that another registry can use its topic
    #[arg(long, conflicts_with = "dry_run")]
    undo: bool,
    /// Adopt even if the schemas exceed the registry's size limit. The registry then refuses new
    /// schemas, and the broker that leads it may refuse new groups
    #[arg(long, conflicts_with = "undo")]
    force: bool,
    #[command(flatten)]
    bootstrap: Bootstrap,
}

/// Runs the verb.
pub async fn run(args: AdoptArgs, output: Output) -> Result<(), Failure> {
    let cluster = args.bootstrap.cluster("schemas")?;
    // Kafka and older releases fail here, with the reason.
    cluster.call_registry("GET", "/", b"").await?;
    cluster.fetch_topic(SCHEMAS, false).await.map_err(|error| match error.code() {
        Some(ErrorCode::UnknownTopicOrPartition) => Failure::new("there is no topic _schemas; mirror or restore it first. A new registry needs no adoption"),
        _ => error.into(),
    })?;
    if args.undo {
        cluster
            .alter_configs(ConfigKind::Topic, SCHEMAS, &[(REGISTRY_MARK, Some("false"))])
            .await?;
        let line = "_schemas is an ordinary topic now. Topics with schema validation refuse all \
                    records until you turn validation off, or adopt again. If you delete _schemas, \
                    a new registry reuses its ids for other schemas.";
        output.print(line, &json!({"adopted": false}));
        return Ok(());
    }
    let was_adopted = is_adopted(&cluster).await?;
    let adopts = !was_adopted && !args.dry_run;
    if adopts {
        Box::pin(check_unused(&cluster)).await?;
    }
    let (mut survey, loss) = Box::pin(read_topic(&cluster)).await?;
    if !was_adopted
        && let Some(why) = Box::pin(obstacle(&cluster, survey.bytes(), args.force)).await?
    {
        if adopts {
            return Err(Failure::new(why));
        }
        survey.note(format!("Adoption would be refused: {why}."));
    }
    let (subjects, versions) = survey.finish();
    let Survey { problems, problem_count, .. } = survey;
    problems.iter().for_each(|problem| output.line(problem));
    if problem_count > problems.len() {
        output.line(format!("There are {} further problems.", problem_count - problems.len()));
    }
    if args.dry_run {
        output.line("For all subjects:");
        GENERAL_DIFFERENCES.iter().for_each(|difference| output.line(format!("  {difference}")));
    }
    if adopts {
        if let Some(offset) = loss {
            Box::pin(note_loss(&cluster, offset)).await?;
            output.line("_schemas may be missing schemas, so new schemas get much higher ids.");
        }
        Box::pin(set_mark(&cluster)).await?;
    }
    let verb = match (was_adopted, adopts) {
        (true, _) => "The built-in registry already has",
        (_, true) => "Adopted",
        _ => "Would adopt",
    };
    let document = json!({
        "adopted": was_adopted || adopts,
        "subjects": subjects,
        "versions": versions,
        "problems": problems,
        "problem_count": problem_count,
        "general_differences": GENERAL_DIFFERENCES,
    });
    output.print(format!("{verb} {subjects} subject(s) with {versions} version(s)."), &document);
    Ok(())
}

/// Whether the topic `_schemas`, which must exist, is that of the brokers' own registry.
pub(crate) async fn is_adopted(cluster: &ClusterClient) -> Result<bool, ClientError> {
    Ok(setting(cluster, REGISTRY_MARK).await?.eq_ignore_ascii_case("true"))
}

/// A setting of the topic; empty if it has none.
async fn setting(cluster: &ClusterClient, name: &str) -> Result<String, ClientError> {
    let entries = Box::pin(cluster.describe_configs(ConfigKind::Topic, SCHEMAS)).await?;
    Ok(entries
        .into_iter()
        .find(|entry| entry.name == name)
        .and_then(|entry| entry.value)
        .unwrap_or_default())
}

/// Why the topic cannot be adopted, whose records count so many `bytes`.
async fn obstacle(
    cluster: &ClusterClient,
    bytes: usize,
    forces: bool,
) -> Result<Option<String>, ClientError> {
    // A restore holds its topics with another policy, until they are complete.
    if setting(cluster, "cleanup.policy").await? != "compact" {
        let why = "_schemas does not have cleanup.policy=compact, so it may be missing schemas; if \
                   a restore is writing to it, finish the restore; otherwise set the policy first";
        return Ok(Some(why.to_owned()));
    }
    if cluster.fetch_topic(SCHEMAS, false).await?.partitions.len() != 1 {
        return Ok(Some(
            "_schemas must have one partition; import its subjects instead".to_owned(),
        ));
    }
    let status = cluster.call_registry("GET", "/v1/status", b"").await?;
    let status: Value = serde_json::from_slice(&status.body).unwrap_or_default();
    Ok(status["maxBytes"].as_u64().filter(|limit| !forces && bytes as u64 > *limit).map(|limit| {
        format!(
            "the schemas need {bytes} bytes, and the built-in registry holds at most {limit}; give \
             the brokers more memory, or add --force, after which new schemas and perhaps new \
             groups are refused"
        )
    }))
}

async fn check_unused(cluster: &ClusterClient) -> Result<(), Failure> {
    let groups = cluster.list_groups(&[], &[]).await?;
    let running = groups.iter().find(|group| {
        group.protocol_type == REGISTRY_PROTOCOL
            && !["Empty", "Dead"].contains(&group.state.as_str())
    });
    let Some(group) = running else { return Ok(()) };
    Err(Failure::new(format!(
        "another schema registry is still running, in the group {}; stop all its servers first",
        group.id
    )))
}

/// What the topic has, and an offset before which records are missing: the end of a failover's gap, or the log start.
async fn read_topic(cluster: &ClusterClient) -> Result<(Survey, Option<i64>), Failure> {
    let end = cluster.list_offset(SCHEMAS, 0, LATEST).await?;
    let mut consumer = Consumer::new(
        cluster,
        ConsumerOptions { read_committed: false, ..ConsumerOptions::default() },
    );
    consumer.assign(SCHEMAS, 0, StartPosition::Earliest).await?;
    let mut survey = Survey::default();
    let start = cluster.list_offset(SCHEMAS, 0, EARLIEST).await?.get();
    if start > 0 {
        survey.note(format!("The records before offset {start} are gone, so schemas may be lost."));
    }
    let mut records_end = 0;
    while !consumer.is_drained()
        || consumer.position(SCHEMAS, 0).is_some_and(|(next, _)| next < end)
    {
        for record in consumer.poll().await? {
            survey.read(record.offset.get(), record.key.as_deref(), record.value.as_deref());
            records_end = record.offset.get() + 1;
        }
    }
    let gap_end = Some(end.get()).filter(|end| end - records_end >= FAILOVER_GAP);
    Ok((survey, gap_end.or_else(|| (start > 0).then_some(start))))
}

/// Makes the registry skip the ids that the missing records before `offset` may have had (SCHEMA-21).
async fn note_loss(cluster: &ClusterClient, offset: i64) -> Result<(), Failure> {
    let event = (-offset).to_string();
    let changes = [("millrace.registry.loss", Some(event.as_str()))];
    cluster.alter_configs(ConfigKind::Topic, SCHEMAS, &changes).await?;
    Ok(())
}

/// Gives the topic the mark and the settings of a new registry, and waits until the registry answers.
async fn set_mark(cluster: &ClusterClient) -> Result<(), Failure> {
    let [batch_bytes, segment_bytes] =
        [MAX_BATCH_BYTES, SEGMENT_BYTES].map(|bytes| bytes.to_string());
    let changes = [
        ("cleanup.policy", Some("compact")),
        ("max.message.bytes", Some(batch_bytes.as_str())),
        (REGISTRY_MARK, Some("true")),
        ("segment.bytes", Some(segment_bytes.as_str())),
        ("unclean.leader.election.enable", Some("false")),
    ];
    cluster.alter_configs(ConfigKind::Topic, SCHEMAS, &changes).await?;
    let clock = &cluster.host().clock;
    let deadline = clock.now() + cluster.request_timeout();
    let mut backoff = Backoff::doubling(FIRST_PAUSE, LONGEST_PAUSE);
    while cluster.call_registry("GET", "/", b"").await?.status != 200 {
        if clock.now() > deadline {
            return Err(Failure::new(
                "_schemas is adopted, but the registry does not answer yet; run `millrace doctor`",
            ));
        }
        backoff.pause().await;
    }
    Ok(())
}

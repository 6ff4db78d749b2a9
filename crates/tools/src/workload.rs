//! The producers and group members of the perf tests and the verifiable tools, which behave as
//! Kafka's Java clients do where scripts can tell.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use millrace_client::{
    ClientError, ClusterClient, ConsumerRecord, GroupConsumer, Producer, ProducerOptions,
    ProducerRecord, SendResult, this_host,
};
use millrace_command_support::connect::Bootstrap;
use millrace_command_support::failure::Failure;
use millrace_command_support::output::Output;
use millrace_command_support::properties::GivenProperties;
use millrace_model::ErrorCode;

use crate::client_options::{boolean, consumer_options, group_options, producer_options};

/// The pause after an error that the next call would meet again (Kafka's `retry.backoff.ms`).
const BACKOFF: Duration = Duration::from_millis(100);

/// Reads the file of `--command-config`, or that of the option's older name with Kafka's advice.
pub fn read_config(
    bootstrap: &Bootstrap,
    old_name: &str,
    old_file: Option<&PathBuf>,
    output: Output,
) -> Result<GivenProperties, Failure> {
    if old_file.is_some() {
        output.note(deprecation(old_name, "command-config"));
    }
    GivenProperties::read(bootstrap.command_config.as_ref().or(old_file))
}

/// Kafka's advice to use the newer name of an option.
pub fn deprecation(old: &str, new: &str) -> String {
    format!(
        "Option --{old} has been deprecated and will be removed in a future version. Use --{new} instead."
    )
}

/// Sets a property that the command decides, with a warning if another value was given.
pub fn impose(given: &mut GivenProperties, name: &str, value: impl ToString) {
    let value = value.to_string();
    if given.peek(name).is_some_and(|other| !other.trim().eq_ignore_ascii_case(&value)) {
        eprintln!("WARN: the property {name} has no effect in this command, which uses {value}");
    }
    given.set(name, value);
}

/// Connects with the properties of a producer and its connections, and warns of all other
/// properties.
pub fn connect_producer(
    bootstrap: &Bootstrap,
    command: &str,
    mut given: GivenProperties,
) -> Result<(ClusterClient, ProducerOptions), Failure> {
    given.set_default("max.request.size", 1 << 20);
    given.set_default("max.block.ms", 60_000);
    let options = producer_options(&mut given)?;
    let max_block = given.take_ms("max.block.ms")?;
    let cluster = bootstrap.cluster_with(command, &mut given, max_block)?;
    given.warn_of_unused();
    Ok((cluster, options))
}

/// A producer for one topic.
pub struct Writer {
    pub producer: Producer,
    pub topic: Arc<str>,
    /// How long the producer waits for the topic's metadata.
    pub max_block: Duration,
}

impl Writer {
    /// Queues a record and returns whether that worked. `done` gets the outcome in either case.
    pub async fn send(
        &self,
        record: ProducerRecord,
        done: impl FnOnce(SendResult) + Clone + Send + 'static,
    ) -> bool {
        let Err(mut error) =
            self.producer.send_with_callback(&self.topic, record, done.clone()).await
        else {
            return true;
        };
        if error.is_retriable() || matches!(error, ClientError::Timeout { .. }) {
            let topic = &self.topic;
            let ms = self.max_block.as_millis();
            eprintln!("WARN: {topic}: {error}");
            let message = Some(format!("Topic {topic} not present in metadata after {ms} ms."));
            error = ClientError::Broker { code: ErrorCode::RequestTimedOut, message };
        }
        let has_asked_a_broker = error.code() != Some(ErrorCode::MessageTooLarge);
        done(Err(Arc::new(error)));
        if has_asked_a_broker {
            tokio::time::sleep(BACKOFF).await;
        }
        false
    }
}

/// A member of a group that outlasts outages of the cluster.
pub struct Reader {
    pub cluster: ClusterClient,
    pub member: GroupConsumer,
    creates_topics: bool,
}

impl Reader {
    /// Connects with the properties of a consumer and its connections, and warns of all other
    /// properties.
    pub fn connect(
        bootstrap: &Bootstrap,
        command: &str,
        mut given: GivenProperties,
        group: &str,
    ) -> Result<Reader, Failure> {
        let reading = consumer_options(&mut given, this_host().clock.wall())?;
        let membership = group_options(&mut given, group, Vec::new(), reading.out_of_range)?;
        let creates_topics = boolean(&mut given, "allow.auto.create.topics")?.unwrap_or(true);
        let cluster = bootstrap.cluster_with(command, &mut given, None)?;
        given.warn_of_unused();
        let member = GroupConsumer::with_options(&cluster, membership, reading);
        Ok(Reader { cluster, member, creates_topics })
    }

    /// Waits until the topic exists, and subscribes to it.
    pub async fn subscribe(&mut self, topic: &str) -> Result<(), ClientError> {
        while let Err(error) = self.cluster.wait_topic_ready(topic, self.creates_topics).await {
            outlast(error).await?;
        }
        self.member.subscribe(vec![topic.to_owned()]);
        Ok(())
    }

    /// Waits for at least one record.
    pub async fn poll(&mut self) -> Result<Vec<ConsumerRecord>, ClientError> {
        loop {
            match self.member.poll().await {
                Ok(records) if records.is_empty() => {}
                Ok(records) => return Ok(records),
                Err(error) => outlast(error).await?,
            }
        }
    }

    /// Leaves the group. If that fails or takes longer than `limit`, the session ends by itself.
    pub async fn close(self, limit: Duration) {
        match tokio::time::timeout(limit, Box::pin(self.member.leave())).await {
            Ok(Ok(())) => {}
            Ok(Err(error)) => eprintln!("WARN: the consumer did not leave its group: {error}"),
            Err(_) => eprintln!("WARN: the consumer did not leave its group within {limit:?}"),
        }
    }
}

/// Pauses after an error that may pass, and returns any other.
pub async fn outlast(error: ClientError) -> Result<(), ClientError> {
    if !error.is_retriable() && !matches!(error, ClientError::Timeout { .. }) {
        return Err(error);
    }
    tokio::time::sleep(BACKOFF).await;
    Ok(())
}

/// The runs of records that belong to one partition.
pub fn by_partition(records: &[ConsumerRecord]) -> impl Iterator<Item = &[ConsumerRecord]> {
    records.chunk_by(|left, right| left.partition == right.partition && left.topic == right.topic)
}

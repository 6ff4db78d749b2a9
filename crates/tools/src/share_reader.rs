//! The member of a share group that the console consumer, the perf test and the verifiable consumer
//! have in common. It outlasts outages of the cluster.

use std::time::Duration;

use millrace_client::{
    Acknowledged, ClientError, ClusterClient, ConsumerRecord, ShareConsumer, ShareOptions,
};
use millrace_command_support::connect::Bootstrap;
use millrace_command_support::failure::Failure;
use millrace_command_support::properties::GivenProperties;

use crate::client_options::share_options;
use crate::workload::outlast;

/// How long a consumer tries to acknowledge its last records and to leave, as Kafka's does.
const CLOSE_LIMIT: Duration = Duration::from_secs(30);

/// A share consumer, and its cluster.
pub struct ShareReader {
    pub cluster: ClusterClient,
    pub member: ShareConsumer,
    options: ShareOptions,
    has_topic: bool,
}

impl ShareReader {
    /// Connects with the properties of a share consumer and its connections, and warns of all other
    /// properties.
    pub fn connect(
        bootstrap: &Bootstrap,
        command: &str,
        mut given: GivenProperties,
        group: &str,
        topic: &str,
    ) -> Result<ShareReader, Failure> {
        let options = share_options(&mut given, group, topic)?;
        let cluster = bootstrap.cluster_with(command, &mut given, None)?;
        given.warn_of_unused();
        Ok(ShareReader::new(cluster, options))
    }

    /// A further member of the group, with connections of its own.
    pub fn another(&self) -> ShareReader {
        ShareReader::new(self.cluster.with_own_connections(), self.options.clone())
    }

    fn new(cluster: ClusterClient, options: ShareOptions) -> ShareReader {
        let member = ShareConsumer::new(&cluster, options.clone());
        ShareReader { cluster, member, options, has_topic: false }
    }

    /// The next records, which may be none. Like Kafka's share consumer, it creates no topic.
    pub async fn poll(&mut self) -> Result<Vec<ConsumerRecord>, ClientError> {
        let polled = if self.has_topic {
            Box::pin(self.member.poll()).await
        } else {
            let found = self.cluster.wait_topic_ready(&self.options.topic, false).await;
            self.has_topic = found.is_ok();
            found.map(|_| Vec::new())
        };
        match polled {
            Err(error) => outlast(error).await.map(|()| Vec::new()),
            records => records,
        }
    }

    /// Sends the last verdicts, and leaves the group. If that fails, the session ends by itself.
    pub async fn close(&mut self) {
        match tokio::time::timeout(CLOSE_LIMIT, Box::pin(self.member.close())).await {
            Ok(Ok(())) => {}
            Ok(Err(error)) => eprintln!("WARN: the consumer did not leave its group: {error}"),
            Err(_) => eprintln!("WARN: the consumer did not leave its group in {CLOSE_LIMIT:?}"),
        }
    }

    /// Warns of the acknowledgements that have failed since the last call.
    pub fn warn_of_unconfirmed(&mut self) {
        for Acknowledged { partition, verdicts, error } in self.member.take_acknowledged() {
            let Some(error) = error else { continue };
            eprintln!(
                "WARN: {} records of {}-{partition} may be delivered again, because their \
                 acknowledgement failed: {error}",
                verdicts.len(),
                self.options.topic
            );
        }
    }
}

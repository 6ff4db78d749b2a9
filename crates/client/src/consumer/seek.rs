//! Moves a consumer within a partition that it reads.

use millrace_model::Offset;

use super::{Consumer, StartPosition};
use crate::ClientError;

impl Consumer {
    /// Goes on at `start`, and drops what was fetched of the partition. After an error nothing has
    /// changed.
    pub async fn seek(
        &mut self,
        topic: &str,
        partition: i32,
        start: StartPosition,
    ) -> Result<Offset, ClientError> {
        let next = self.assign(topic, partition, start).await?;
        self.unassign(&[(topic.to_owned(), partition)]);
        self.assign(topic, partition, StartPosition::At(next)).await
    }

    /// The offset of a partition from which on the caller has got no record yet.
    pub fn next_to_return(&self, topic: &str, partition: i32) -> Option<Offset> {
        let records = self.records.iter().map(|one| (&*one.topic, one.partition, one.offset));
        let batches = self.fetched_batches.iter().map(|one| (&*one.topic, one.partition, one.from));
        let mut waiting = records.chain(batches);
        let first = waiting.find(|(name, index, _)| *name == topic && *index == partition);
        first.map(|(.., offset)| offset).or_else(|| Some(self.position(topic, partition)?.0))
    }
}

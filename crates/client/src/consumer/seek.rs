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
        let first =
            self.unread.runs().find(|run| *run.topic == *topic && run.partition == partition);
        first.map(|run| run.from).or_else(|| Some(self.position(topic, partition)?.0))
    }

    /// Drops what was fetched and not returned, if other readers need its memory. It is fetched again.
    /// Call it when the last records are done with, and the next ones are not wanted soon.
    pub fn yield_memory(&mut self) {
        self.unread.end_loan();
        let memory = self.cluster.read_memory();
        if !memory.is_some_and(|memory| memory.fetched.is_short() || memory.decoded.is_short()) {
            return;
        }
        for run in self.unread.take_runs().into_iter().rev() {
            let positions = self.positions.get_mut(&run.topic);
            if let Some(position) =
                positions.and_then(|positions| positions.get_mut(&run.partition))
            {
                position.next = run.from;
            }
        }
        self.in_flight.clear();
        self.busy_leaders.clear();
    }
}

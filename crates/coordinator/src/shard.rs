//! Decide, append, replay: the contract between a coordinator and what drives it.

use std::convert::Infallible;

use millrace_model::{Offset, ProducerEpoch, ProducerId, Timestamp};

/// Identifies a waiting caller. It is opaque, so that a decision can store it with a waiting member
/// and answer much later.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ReplyTo(pub u64);

/// What a shard is asked to decide on.
#[derive(Clone, Debug, PartialEq)]
pub enum Input<Request, Event> {
    /// A caller's request.
    Request {
        /// The caller that waits for the answer.
        reply_to: ReplyTo,
        /// The request.
        request: Request,
    },
    /// News from the broker, which needs no answer.
    Event(Event),
    /// The whole log has been replayed, and this shard now leads. Comes once, before any other
    /// input.
    Loaded,
    /// The deadline of [`Shard::next_deadline`] has passed. An early or repeated tick does no harm.
    Tick,
}

/// The result of a decision, in this order: append the records, apply them, and deliver replies
/// and work once the high watermark covers the log end at the time of the decision.
#[derive(Clone, Debug, PartialEq)]
pub struct Effects<Record, Response, Work = Infallible> {
    /// Records to append.
    pub records: Vec<Record>,
    /// Whether the records must be in one batch. If not, the driver may split them into several
    /// batches and apply each as it is appended.
    pub atomic: bool,
    /// The transaction that the records belong to: the producer that its batch carries. None of
    /// them takes effect before the transaction's marker.
    pub producer: Option<(ProducerId, ProducerEpoch)>,
    /// Answers. Reads wait like writes, so that no client sees state that could still be lost.
    pub replies: Vec<(ReplyTo, Response)>,
    /// Work for the broker. Unlike a reply it never times out: it waits for the commit as long as
    /// the shard runs. If the records cannot be appended, it is dropped.
    pub after_commit: Vec<AfterCommit<Work>>,
}

/// Work that the broker must not begin before the decision's records are committed.
#[derive(Clone, Debug, PartialEq)]
pub struct AfterCommit<Work> {
    work: Work,
    /// How many of the decision's replies are delivered before this work.
    replies_before: usize,
}

/// A reply or a piece of work, on its way out of a shard.
#[derive(Clone, Debug, PartialEq)]
pub enum Delivery<Response, Work> {
    /// A response for a waiting caller.
    Reply(ReplyTo, Response),
    /// Work for the broker.
    Work(Work),
}

impl<Record, Response, Work> Default for Effects<Record, Response, Work> {
    fn default() -> Self {
        Effects {
            records: Vec::new(),
            atomic: true,
            producer: None,
            replies: Vec::new(),
            after_commit: Vec::new(),
        }
    }
}

impl<Record, Response, Work> Effects<Record, Response, Work> {
    /// Effects that consist of one answer.
    pub fn reply(to: ReplyTo, response: Response) -> Self {
        Effects { replies: vec![(to, response)], ..Effects::default() }
    }

    /// Has the broker do `work` after the commit.
    pub fn push_after_commit(&mut self, work: Work) {
        self.after_commit.push(AfterCommit { work, replies_before: self.replies.len() });
    }

    /// Takes out the replies and the work, in the order in which they were decided.
    pub fn take_deliveries(&mut self) -> Vec<Delivery<Response, Work>> {
        let replies = std::mem::take(&mut self.replies).into_iter();
        let mut deliveries: Vec<_> =
            replies.map(|(to, response)| Delivery::Reply(to, response)).collect();
        for (work_before, next) in self.after_commit.drain(..).enumerate() {
            deliveries.insert(next.replies_before + work_before, Delivery::Work(next.work));
        }
        deliveries
    }
}

/// The time of a decision, by two clocks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Now {
    /// Milliseconds of a clock that never goes back or jumps; its zero has no meaning. Sessions and
    /// deadlines use it, because a correction of the wall clock must not end every session.
    pub steady: Timestamp,
    /// The wall clock's time, for records, which may be read years later.
    pub wall: Timestamp,
    /// The wall clock's time, but for a recent jump ahead. Whatever is deleted for its age is judged by this.
    pub trusted: Timestamp,
}

impl Now {
    /// The time of a node whose wall clock has not jumped.
    pub fn of(steady: Timestamp, wall: Timestamp) -> Now {
        Now { steady, wall, trusted: wall }
    }
}

/// Where a record is in the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RecordOrigin {
    /// The record's offset.
    pub offset: Offset,
    /// The producer of the transactional batch that holds it; `None` outside of transactions.
    pub producer: Option<ProducerId>,
}

/// The end of a transaction, read from a control batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TransactionMarker {
    /// The producer whose transaction ended.
    pub producer: ProducerId,
    /// Whether the transaction committed.
    pub committed: bool,
}

/// One coordinator's state for one partition of an internal topic.
///
/// The contract, in words:
/// - [`handle`](Shard::handle) changes soft state only: timers and waiting callers. State that must
///   survive is returned as records.
/// - [`replay`](Shard::replay) is the only writer of replicated state, alike when a record was just
///   appended and when a log is loaded, so that any prefix of a log gives the state its leader had.
/// - A decision is taken only when the records of all earlier decisions that it could see have been
///   appended and replayed. Requests about different groups do not see each other's records, so
///   these may share a batch.
/// - A failed append applies nothing. The driver answers the callers among the effects' replies
///   with an error, and they ask again; soft state is such that asking again works.
/// - When leadership is lost the shard is dropped with its waiting callers, whom the driver answers
///   NOT_COORDINATOR; the next leader loads it by replay.
pub trait Shard {
    /// A caller's request.
    type Request;
    /// The response to a request.
    type Response;
    /// A record of the log.
    type Record;
    /// News that a shard must act on: a change of the cluster, or work that the broker has done.
    type Event;
    /// What the broker does for the shard after a commit; [`Infallible`] if there is nothing.
    type Work;
    /// What a decision may look at beside the shard's own state: settings and the cluster's topics.
    type ClusterView<'a>: Copy;

    /// Decides on one input.
    fn handle(
        &mut self,
        input: Input<Self::Request, Self::Event>,
        now: Now,
        view: Self::ClusterView<'_>,
    ) -> Effects<Self::Record, Self::Response, Self::Work>;

    /// Applies a record.
    fn replay(&mut self, record: Self::Record, origin: RecordOrigin);

    /// Applies the end of a transaction.
    fn replay_marker(&mut self, marker: TransactionMarker);

    /// When the shard needs [`Input::Tick`] next, by the steady clock; `None` for never. It may
    /// change with every input.
    fn next_deadline(&self) -> Option<Timestamp>;
}

#[cfg(test)]
mod tests {
    use super::Delivery::{Reply, Work};
    use super::*;

    #[test]
    fn replies_and_work_are_delivered_in_the_order_of_the_decision() {
        let mut effects = Effects::<(), char, u8>::default();
        effects.push_after_commit(1);
        effects.replies.push((ReplyTo(7), 'a'));
        effects.push_after_commit(2);
        effects.push_after_commit(3);
        effects.replies.push((ReplyTo(8), 'b'));
        let expected = [Work(1), Reply(ReplyTo(7), 'a'), Work(2), Work(3), Reply(ReplyTo(8), 'b')];
        assert_eq!(effects.take_deliveries(), expected);
        assert_eq!(effects, Effects::default());
    }
}

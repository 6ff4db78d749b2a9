//! A decision that a caller waits for.

use std::time::Duration;

use millrace_metadata::{Decision, Image, Record, Sessions};
use millrace_model::ImageVersion;
use tokio::sync::oneshot;
use tokio::time::Instant;

use crate::error::DecideError;

/// A decision whose reply type only the caller knows. It is decided again if the image changed
/// before its batch was applied.
pub(crate) trait PendingDecision: Send {
    /// Decides, keeps the reply, and returns the records.
    fn decide(&mut self, image: &Image, sessions: &mut Sessions, now: Duration) -> Vec<Record>;
    /// Hands the reply over, or tells why there is none.
    fn resolve(self: Box<Self>, outcome: Result<ImageVersion, DecideError>);
    /// After this the caller has given up.
    fn deadline(&self) -> Instant;
}

pub(crate) type DecisionResult<T> = Result<(T, ImageVersion), DecideError>;

struct TypedDecision<T, F> {
    decide: F,
    reply: Option<T>,
    answer: oneshot::Sender<DecisionResult<T>>,
    deadline: Instant,
}

/// A decision by a closure, and where its answer arrives.
pub(crate) fn new_decision<T, F>(
    deadline: Instant,
    decide: F,
) -> (Box<dyn PendingDecision>, oneshot::Receiver<DecisionResult<T>>)
where
    T: Send + 'static,
    F: FnMut(&Image, &mut Sessions, Duration) -> Decision<T> + Send + 'static,
{
    let (answer, receiver) = oneshot::channel();
    (decision_for(answer, deadline, decide), receiver)
}

/// A decision by a closure, for a caller that already waits for `answer`.
pub(super) fn decision_for<T, F>(
    answer: oneshot::Sender<DecisionResult<T>>,
    deadline: Instant,
    decide: F,
) -> Box<dyn PendingDecision>
where
    T: Send + 'static,
    F: FnMut(&Image, &mut Sessions, Duration) -> Decision<T> + Send + 'static,
{
    Box::new(TypedDecision { decide, reply: None, answer, deadline })
}

impl<T, F> PendingDecision for TypedDecision<T, F>
where
    T: Send + 'static,
    F: FnMut(&Image, &mut Sessions, Duration) -> Decision<T> + Send + 'static,
{
    fn decide(&mut self, image: &Image, sessions: &mut Sessions, now: Duration) -> Vec<Record> {
        let decision = (self.decide)(image, sessions, now);
        self.reply = Some(decision.reply);
        decision.records
    }

    fn resolve(self: Box<Self>, outcome: Result<ImageVersion, DecideError>) {
        let TypedDecision { reply, answer, .. } = *self;
        let outcome = outcome.map(|version| {
            let reply = reply.expect("what is resolved was decided");
            (reply, version)
        });
        // The caller may have given up.
        let _ = answer.send(outcome);
    }

    fn deadline(&self) -> Instant {
        self.deadline
    }
}

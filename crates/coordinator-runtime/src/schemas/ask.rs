//! Brings a question to the leader of `_schemas`, wherever that is, and takes those of other brokers (SCHEMA-1).

use std::sync::Arc;
use std::time::Duration;

use futures::future::{BoxFuture, join_all};
use millrace_host::Backoff;
use millrace_metadata::Image;
use millrace_model::topic_names::SCHEMAS;
use millrace_model::{BrokerId, Planted};
use millrace_rpc::proto::schemas::SchemasMessage;
use millrace_rpc::proto::schemas::schemas_server::SERVICE_NAME;
use millrace_rpc::tonic::Status;
use millrace_rpc::{ChannelPurpose, Routes, UnaryService, unary_routes};
use millrace_schemas::limits::{FIRST_PAUSE, LEADER_WAIT, LONGEST_PAUSE};
use millrace_schemas::{Answer, Code, Question, Registry, Reply};
use tokio::time::{Instant, timeout, timeout_at};

use super::lead::in_doubt;
use super::{Schemas, partition_in};

#[derive(Clone)]
struct Service(Arc<Schemas>);

impl Schemas {
    /// Asks until a leader answers, or the deadline comes. The reply is never [`Reply::Unavailable`].
    pub fn ask(&self, question: Question, deadline: Instant) -> BoxFuture<'_, Reply> {
        Box::pin(async move {
            let question = Arc::new(question);
            let mut backoff = Backoff::gentle(FIRST_PAUSE, LONGEST_PAUSE);
            let mut why = "its leader is silent, or checks for too long".to_owned();
            loop {
                match timeout_at(deadline, self.ask_once(&question))
                    .await
                    .unwrap_or_else(|_| in_doubt())
                {
                    Reply::Unavailable(reason) => why = reason,
                    Reply::Refused(refusal)
                        if refusal.code == Code::TimedOut && question.may_repeat() => {}
                    reply => return reply,
                }
                if self.host.clock.now() + backoff.peek() >= deadline {
                    return Reply::Refused(Code::NoLeader.because(format!(
                        "The schema registry is not available, because {why}; try again, or run `millrace doctor`."
                    )));
                }
                backoff.pause().await;
            }
        })
    }

    /// The gRPC service for other brokers.
    pub(crate) fn routes(self: &Arc<Self>) -> Routes {
        unary_routes(Service(self.clone()))
    }

    async fn ask_once(&self, question: &Arc<Question>) -> Reply {
        let mut images = self.quorum.images();
        let image = images.borrow_and_update().clone();
        if image.topic_named(SCHEMAS).is_none() {
            return tokio::select! {
                biased;
                reply = Box::pin(self.answer_without_topic(&image, question)) => reply,
                () = async { drop(images.wait_for(|newer| newer.topic_named(SCHEMAS).is_some()).await) } => lags(),
            };
        }
        let Some(partition) = partition_in(&image) else {
            let why = "The topic _schemas belongs to another registry, or is being restored. To take it \
                       over, stop that registry and run `millrace schemas adopt`. Delete it only if \
                       no record names one of its schemas.";
            return Reply::Refused(Code::Foreign.because(why));
        };
        let Some(leader) = partition.leader else {
            return Reply::Unavailable("_schemas has no leader".to_owned());
        };
        if leader == self.node {
            return Box::pin(self.lead(question)).await;
        }
        let has_moved =
            |newer: &Arc<Image>| partition_in(newer).and_then(|now| now.leader) != Some(leader);
        tokio::select! {
            biased;
            reply = Box::pin(self.send(leader, question)) => reply.unwrap_or_else(|_| in_doubt()),
            () = async { drop(images.wait_for(has_moved).await) } => in_doubt(),
        }
    }

    /// Answers as an empty registry. This broker's metadata may be old, so before a refusal the other live
    /// brokers must agree that there is no topic (SCHEMA-7).
    async fn answer_without_topic(&self, image: &Image, question: &Arc<Question>) -> Reply {
        let decision = self.decide(Registry::default(), question).await;
        if !decision.records.is_empty() {
            return Reply::NoTopic;
        }
        if !question.needs_proof(&decision.reply) {
            return decision.reply;
        }
        if Planted::StaleNotFound.is_here() {
            return decision.reply;
        }
        let others = image.brokers().filter(|broker| broker.id != self.node && !broker.fenced);
        let others = Vec::from_iter(others.map(|broker| broker.id));
        let replies =
            join_all(others.into_iter().map(|id| self.send(id, &Question::HasTopic))).await;
        let all_agree = replies.iter().all(|reply| matches!(reply, Ok(Reply::NoTopic)));
        if all_agree && self.quorum.has_controller() { decision.reply } else { lags() }
    }

    async fn send(&self, broker: BrokerId, question: &Question) -> Result<Reply, Status> {
        let channel = self.channels.channel(broker, ChannelPurpose::Queues);
        let answer =
            channel.ask::<Service>(&SchemasMessage { body: question.encode().into() }).await?;
        Reply::decode(&answer.body).ok_or_else(|| Status::internal("not a reply"))
    }
}

fn lags() -> Reply {
    Reply::Unavailable("this broker cannot tell whether the topic _schemas exists".to_owned())
}

impl UnaryService for Service {
    const SERVICE: &'static str = SERVICE_NAME;
    const METHOD: &'static str = "Ask";
    const REQUEST_TIMEOUT: Duration = LEADER_WAIT;
    type Request = SchemasMessage;
    type Answer = SchemasMessage;

    async fn answer(self, request: SchemasMessage) -> Result<SchemasMessage, Status> {
        let question = Question::decode(&request.body)
            .ok_or_else(|| Status::invalid_argument("not a question"))?;
        let reply = match question {
            Question::HasTopic if self.0.quorum.image().topic_named(SCHEMAS).is_none() => {
                Reply::NoTopic
            }
            Question::HasTopic => Reply::Answered(Answer::default()),
            question => timeout(LEADER_WAIT, Box::pin(self.0.lead(&Arc::new(question))))
                .await
                .unwrap_or_else(|_| in_doubt()),
        };
        Ok(SchemasMessage { body: reply.encode().into() })
    }
}

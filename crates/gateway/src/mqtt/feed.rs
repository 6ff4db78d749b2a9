//! The task that reads one topic for all its subscribers at this gateway.
//!
//! A gateway has no rights of its own, so the feed reads with the login of one subscriber. When that one
//! leaves or loses its right, the feed goes on at the same offsets with the login of the next.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use millrace_client::{
    ClientError, ClusterClient, Consumer, ConsumerOptions, ConsumerRecord, StartPosition,
};
use millrace_host::log_limited;
use millrace_model::{ErrorCode, Offset, TopicId};
use tokio::time::{Instant, sleep, timeout};

use super::audience::{Audience, Member};
use super::gateway::Gateway;
use super::job::Job;
use super::limits::{
    FEED_FETCH_BYTES, FEED_STEP, RETAINED_IDLE, RETRY_PAUSE, SUBSCRIBE_PATIENCE, SURVEY_INTERVAL,
};
use super::publication::{Publication, name_of};
use super::reason::Reason;
use super::retained::Retained;
use super::survey::{ReadFailure, Survey};
use crate::counters::count;

/// See the module.
pub struct Feed {
    gateway: Arc<Gateway>,
    topic: Arc<str>,
    audience: Arc<Audience>,
    retained: Option<Retained>,
    progress: Progress,
}

#[derive(Default)]
struct Progress {
    topic_id: Option<TopicId>,
    /// The time of the first survey, and its number of partitions. All records of later partitions are new.
    beginning: Option<(Instant, i32)>,
    places: BTreeMap<i32, Place>,
    /// The subscriptions up to this ticket are admitted when the feed has reached these offsets.
    goal: Option<(u64, BTreeMap<i32, Offset>)>,
    /// Whether a leader has said that an offset is outside its log.
    is_out_of_range: bool,
}

struct Place {
    /// Where a new consumer goes on.
    next: Offset,
    /// Earlier records are read only for their retained messages.
    live_from: Offset,
}

impl Feed {
    /// The feed of a routed topic.
    pub fn new(gateway: Arc<Gateway>, topic: Arc<str>, retains: bool) -> Feed {
        let hub = &gateway.hub;
        let audience = hub.audiences[&topic].clone();
        let retained =
            retains.then(|| Retained::new(topic.clone(), hub.retained_memory.share_of(&topic)));
        Feed { gateway, topic, audience, retained, progress: Progress::default() }
    }

    /// Reads whenever the topic has subscribers, for ever.
    pub async fn run(mut self) {
        let mut first = 0;
        loop {
            let Some(lender) = self.audience.member_from(first) else {
                self.rest().await;
                continue;
            };
            first = 0;
            match Box::pin(self.read_as(&lender)).await {
                Ok(()) => {}
                Err(ReadFailure::Denied) => lender.mailbox.end(Reason::NotAuthorized),
                Err(ReadFailure::Passing(error)) => {
                    let topic = &*self.topic;
                    log_limited!(warn, topic, topic, %error,
                        "the MQTT gateway cannot read a topic for its subscribers, and tries again");
                    first = lender.number + 1;
                    sleep(RETRY_PAUSE).await;
                }
            }
        }
    }

    /// Waits for a subscriber. Retained messages stay for a while, since they are costly to read.
    async fn rest(&mut self) {
        if let Some(retained) = &mut self.retained {
            if timeout(RETAINED_IDLE, self.audience.joined.notified()).await.is_ok() {
                return;
            }
            retained.clear();
        }
        self.progress = Progress::default();
        self.audience.joined.notified().await;
    }

    /// Reads until `lender` has left.
    async fn read_as(&mut self, lender: &Arc<Member>) -> Result<(), ReadFailure> {
        let client =
            self.gateway.logins.session(&lender.caller).await?.client.with_own_connections();
        let mut consumer = new_consumer(&client);
        let outcome = Box::pin(self.read(lender, &client, &mut consumer)).await;
        for (index, place) in &mut self.progress.places {
            place.next = consumer.next_to_return(&self.topic, *index).unwrap_or(place.next);
        }
        outcome
    }

    async fn read(
        &mut self,
        lender: &Arc<Member>,
        client: &ClusterClient,
        consumer: &mut Consumer,
    ) -> Result<(), ReadFailure> {
        let mut surveying = self.survey(lender, client, Duration::ZERO);
        while self.audience.has(lender.number) {
            tokio::select! {
                biased;
                surveyed = &mut surveying => {
                    let stopping = || ReadFailure::Passing("the gateway is stopping".to_owned());
                    let (ticket, survey) = surveyed.ok_or_else(stopping)??;
                    let pause = if survey.is_complete() { SURVEY_INTERVAL } else { RETRY_PAUSE };
                    surveying = self.survey(lender, client, pause);
                    if self.starts_over(&survey) {
                        *consumer = new_consumer(client);
                    }
                    Box::pin(self.assign(&survey, consumer)).await?;
                    self.set_goal(ticket, survey);
                }
                polled = Box::pin(consumer.poll_up_to(FEED_STEP)) => match polled {
                    // The next survey begins the new topic at its start.
                    Ok(_) if self.is_replaced(client) => {}
                    Ok(records) => self.distribute(&records).await,
                    Err(error) => Box::pin(self.recover(error, consumer)).await?,
                },
            }
            let reached = self.progress.goal.take_if(|(_, ends)| {
                ends.iter()
                    .all(|(index, end)| consumer.next_to_return(&self.topic, *index) >= Some(*end))
            });
            if let Some((ticket, _)) = reached {
                self.retained.iter_mut().for_each(Retained::forget_cleared);
                self.audience.admit(ticket, self.retained.as_ref(), self.gateway.now()).await;
            }
        }
        Ok(())
    }

    /// Whether the consumer has followed the name to a new topic.
    fn is_replaced(&self, client: &ClusterClient) -> bool {
        client
            .cached_topic(&self.topic)
            .is_some_and(|topic| Some(topic.id) != self.progress.topic_id)
    }

    /// Surveys the topic after `pause`, or sooner for a new subscription. Records flow meanwhile.
    fn survey(
        &self,
        lender: &Member,
        client: &ClusterClient,
        pause: Duration,
    ) -> Job<Result<(u64, Survey), ReadFailure>> {
        let logins = self.gateway.logins.clone();
        let audience = self.audience.clone();
        let caller = lender.caller.clone();
        let client = client.clone();
        let topic = self.topic.clone();
        let retains = self.retained.is_some();
        self.gateway.spawn(async move {
            timeout(pause, audience.joined.notified()).await.ok();
            logins.session(&caller).await?;
            let ticket = audience.last_ticket();
            Ok((ticket, Box::pin(Survey::take(&client, &topic, retains)).await?))
        })
    }

    /// Drops what a new topic of the same name, an erasure or a shorter log has made wrong. Returns
    /// whether the consumer must begin anew.
    fn starts_over(&mut self, survey: &Survey) -> bool {
        let progress = &mut self.progress;
        let now = self.gateway.now();
        progress.beginning.get_or_insert((now, survey.partitions));
        let is_replaced = progress.topic_id.zip(survey.id).is_some_and(|(old, new)| old != new);
        if is_replaced {
            *progress = Progress { beginning: Some((now, 0)), ..Progress::default() };
        }
        progress.topic_id = survey.id.or(progress.topic_id);
        let mut is_cut = false;
        if std::mem::take(&mut progress.is_out_of_range) {
            for (index, place) in &mut progress.places {
                if let Some(end) = survey.ends.get(index).filter(|end| **end < place.next) {
                    *place = Place { next: *end, live_from: *end };
                    is_cut = true;
                }
            }
            progress.goal = None;
        }
        // A broker that lags may not know the topic, so the places outlast its absence.
        let Some(retained) = &mut self.retained else { return is_replaced };
        retained.note_log_starts(&survey.starts);
        let is_erased = retained.note_erasures(survey.erasures.clone());
        let is_outdated = is_erased || is_replaced || is_cut || survey.id.is_none();
        if is_outdated {
            retained.clear();
            progress.places.values_mut().for_each(|place| place.next = Offset(0));
        }
        is_outdated
    }

    /// Has the consumer read each partition whose offsets are known.
    async fn assign(
        &mut self,
        survey: &Survey,
        consumer: &mut Consumer,
    ) -> Result<(), ClientError> {
        let old_partitions = self.progress.beginning.map_or(0, |(_, partitions)| partitions);
        for (index, end) in &survey.ends {
            let start = survey.starts[index];
            let live_from = if *index < old_partitions { *end } else { start };
            let next = if self.retained.is_some() { start } else { live_from };
            let place = self.progress.places.entry(*index).or_insert(Place { next, live_from });
            if consumer.position(&self.topic, *index).is_none() {
                consumer
                    .assign(&self.topic, *index, StartPosition::At(place.next.max(start)))
                    .await?;
            }
        }
        Ok(())
    }

    /// A goal stays until it is reached, since a busy topic would outrun a goal that moves.
    fn set_goal(&mut self, ticket: u64, survey: Survey) {
        let progress = &mut self.progress;
        let lacks_leaders = progress.beginning.is_some_and(|(since, partitions)| {
            (progress.places.len() as i32) < partitions
                && self.gateway.now() < since + SUBSCRIBE_PATIENCE
        });
        match &mut progress.goal {
            Some((_, ends)) => ends.retain(|index, _| survey.ends.contains_key(index)),
            None if lacks_leaders => {}
            None => progress.goal = Some((ticket, survey.ends)),
        }
    }

    async fn distribute(&mut self, records: &[ConsumerRecord]) {
        let topic = &self.topic;
        let mut deliveries = 0;
        for record in records {
            let Some(place) = self.progress.places.get_mut(&record.partition) else { continue };
            let is_live = record.offset >= place.live_from;
            place.live_from = place.live_from.max(Offset(record.offset.get() + 1));
            // Otherwise a writer of this topic could pose as one of another route.
            let is_routed_here =
                |name: &&str| self.gateway.routes.target_of(name).topic() == Some(topic);
            let Some(name) = name_of(record).filter(is_routed_here) else { continue };
            if self.retained.as_mut().is_some_and(|retained| !retained.note(name, record)) {
                log_limited!(warn, topic, %topic,
                    "the MQTT gateway lacks the memory to retain a message; clear retained messages, \
                     or give this process more memory");
            }
            if is_live && self.audience.wants(name) {
                let memory = self.gateway.hub.reserve(Publication::cost(record)).await;
                let publication = Arc::new(Publication::new(topic, name, record, memory));
                deliveries += self.audience.publish(&publication, self.gateway.now());
            }
            if deliveries >= FEED_STEP {
                deliveries = 0;
                tokio::task::yield_now().await;
            }
        }
        tokio::task::yield_now().await;
    }

    /// Steps over a record that is too large for this process. Any other error ends the consumer.
    async fn recover(
        &mut self,
        error: ClientError,
        consumer: &mut Consumer,
    ) -> Result<(), ClientError> {
        let topic = &*self.topic;
        if let ClientError::RecordTooLarge { partition, .. } = error
            && let Some(offset) = consumer.next_to_return(topic, partition)
        {
            count(&self.gateway.logins.counters.dropped_messages);
            log_limited!(warn, topic, %error, "MQTT subscribers do not get a record");
            consumer.seek(topic, partition, StartPosition::At(Offset(offset.get() + 1))).await?;
            return Ok(());
        }
        self.progress.is_out_of_range |= error.code() == Some(ErrorCode::OffsetOutOfRange);
        Err(error)
    }
}

fn new_consumer(client: &ClusterClient) -> Consumer {
    let options = ConsumerOptions {
        max_bytes: FEED_FETCH_BYTES,
        max_partition_bytes: FEED_FETCH_BYTES / 4,
        read_committed: true,
        ..ConsumerOptions::default()
    };
    Consumer::new(client, options)
}

//! The task that reads one topic for all its subscribers at this gateway.
//!
//! The feed reads only new records. `history` reads the earlier ones for their retained messages.
//!
//! A gateway has no rights of its own, so the feed reads with the login of one subscriber. When that one
//! leaves, loses its right or is throttled, the feed goes on at the same offsets with another login.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use millrace_client::{ClientError, ClusterClient, Consumer, ConsumerRecord, StartPosition};
use millrace_host::{Mutex, log_limited};
use millrace_model::{ErrorCode, Offset, TopicId};
use tokio::time::{Instant, sleep, timeout};

use super::allowance::Allowance;
use super::audience::{Audience, Member, Reach};
use super::gateway::{Gateway, short};
use super::history::{Found, History, new_consumer};
use super::job::Job;
use super::lenders::Lenders;
use super::limits::{
    BURST_PAUSE, BURST_PAUSE_ONE_IN, ERASURE_GRACE, FEED_STEP, MEMORY_PAUSE, RETAINED_IDLE,
    RETRY_PAUSE, SURVEY_INTERVAL,
};
use super::place::ReadPosition;
use super::publication::{Publication, name_of};
use super::reason::Reason;
use super::retained::{Erasures, Retained, Source};
use super::routes::Routes;
use super::survey::{ReadFailure, Survey};
use crate::counters::count;

/// See the module.
pub struct Feed {
    gateway: Arc<Gateway>,
    /// The routes at the feed's start. Later ones that differ for its topic get a new feed.
    routes: Arc<Routes>,
    topic: Arc<str>,
    audience: Arc<Audience>,
    retained: Arc<Mutex<Retained>>,
    lenders: Lenders,
    /// The pauses belong to the feed, so a subscriber gains none by connecting again.
    pauses: Allowance,
    progress: Progress,
}

#[derive(Default)]
struct Progress {
    topic_id: Option<TopicId>,
    /// Whether the last survey has found the topic.
    exists: bool,
    /// The number of partitions at the first survey. All records of later partitions are new.
    old_partitions: Option<i32>,
    erasures: Option<Erasures>,
    /// When the erasures changed, as long as mailboxes may have earlier messages.
    erased_at: Option<Instant>,
    places: BTreeMap<i32, ReadPosition>,
    /// The subscriptions up to this ticket are admitted when the feed has reached these offsets.
    goal: Option<(u64, BTreeMap<i32, Offset>)>,
    /// Whether a leader has said that an offset is outside its log.
    is_out_of_range: bool,
}

impl Feed {
    /// The feed of a routed topic.
    pub fn new(
        gateway: Arc<Gateway>,
        routes: Arc<Routes>,
        topic: Arc<str>,
        audience: Arc<Audience>,
    ) -> Feed {
        let hub = &gateway.hub;
        let cache_memory = hub.retained_memory.share_of(&topic);
        let retained = Retained::new(topic.clone(), cache_memory, hub.page_memory.clone());
        let retained = Arc::new(Mutex::new(retained));
        let pauses = Allowance::new(BURST_PAUSE, BURST_PAUSE_ONE_IN, gateway.now());
        Feed {
            gateway,
            routes,
            topic,
            audience,
            retained,
            lenders: Lenders::default(),
            pauses,
            progress: Progress::default(),
        }
    }

    /// Reads whenever the topic has subscribers, for ever.
    pub async fn run(mut self) {
        let mut failed = None;
        loop {
            let Some(lender) = self.next_lender(failed.take()) else {
                self.rest().await;
                continue;
            };
            self.lenders.restart();
            match Box::pin(self.read_as(&lender)).await {
                Ok(()) => {}
                Err(ReadFailure::Denied) => lender.mailbox.end(Reason::NotAuthorized),
                Err(ReadFailure::Passing(error)) => {
                    let topic = &*self.topic;
                    log_limited!(warn, topic, topic, %error,
                        "the MQTT gateway cannot read a topic for its subscribers, and tries again");
                    failed = Some(lender.number);
                    sleep(RETRY_PAUSE).await;
                }
            }
        }
    }

    /// The member behind the one whose login has `failed`, or else the most promising member.
    fn next_lender(&mut self, failed: Option<u64>) -> Option<Arc<Member>> {
        let members = self.audience.members();
        let next = failed.and_then(|failed| members.iter().find(|member| member.number > failed));
        next.cloned().or_else(|| self.lenders.choose(&members, self.gateway.now()))
    }

    /// Waits for a subscriber. Retained messages without copies stay for a while, since they are costly
    /// to read. The feed must then read all records that have come meanwhile.
    async fn rest(&mut self) {
        let is_costly = self.retained.lock().source() == Source::Log;
        if is_costly && timeout(RETAINED_IDLE, self.audience.joined.notified()).await.is_ok() {
            return;
        }
        self.retained.lock().clear();
        self.progress = Progress::default();
        self.audience.joined.notified().await;
    }

    /// Reads until `lender` has left, or another login may be faster.
    async fn read_as(&mut self, lender: &Arc<Member>) -> Result<(), ReadFailure> {
        let logins = &self.gateway.logins;
        let mut session = logins.session(&lender.caller).await?;
        if self.routes.has_placeholders(&self.topic) {
            session = session.with_route_grant(&*logins.brokers);
        }
        let client = session.client.with_own_connections();
        drop(session);
        let mut consumer = new_consumer(&client, None);
        let history = History {
            gateway: self.gateway.clone(),
            routes: self.routes.clone(),
            topic: self.topic.clone(),
            audience: self.audience.clone(),
            client,
        };
        let _scanning = self.gateway.spawn(history.clone().serve(self.retained.clone()));
        let _following = self.gateway.spawn(history.clone().follow_copies(self.retained.clone()));
        let outcome = Box::pin(self.read(lender, &history, &mut consumer)).await;
        for (index, place) in &mut self.progress.places {
            place.next = consumer.next_to_return(&self.topic, *index).unwrap_or(place.next);
        }
        outcome
    }

    async fn read(
        &mut self,
        lender: &Arc<Member>,
        history: &History,
        consumer: &mut Consumer,
    ) -> Result<(), ReadFailure> {
        let client = &history.client;
        let mut surveying = self.survey(lender, client, Duration::ZERO);
        while self.audience.has(lender.number) {
            tokio::select! {
                biased;
                surveyed = &mut surveying => {
                    let stopping = || ReadFailure::Passing("the gateway is stopping".to_owned());
                    let (ticket, survey) = surveyed.ok_or_else(stopping)??;
                    let pause = if survey.is_complete() { SURVEY_INTERVAL } else { RETRY_PAUSE };
                    surveying = self.survey(lender, client, pause);
                    self.end_holders_of_erased(&survey);
                    if self.starts_over(&survey) {
                        *consumer = new_consumer(client, None);
                    }
                    Box::pin(self.assign(&survey, consumer)).await?;
                    self.note_positions(consumer);
                    self.start_subscriptions(ticket, &survey);
                    if self.has_better_lender(lender, &survey, consumer) {
                        break;
                    }
                }
                polled = Box::pin(consumer.poll_up_to(FEED_STEP)) => match polled {
                    // The next survey begins the new topic at its start.
                    Ok(_) if self.is_replaced(client) => {}
                    Ok(records) => self.distribute(&records, history).await,
                    Err(error) => Box::pin(self.recover(error, history, consumer)).await?,
                },
            }
            let reached = self.progress.goal.take_if(|(_, ends)| {
                ends.iter()
                    .all(|(index, end)| consumer.next_to_return(&self.topic, *index) >= Some(*end))
            });
            if let Some((ticket, _)) = reached {
                self.admit(ticket);
            }
        }
        Ok(())
    }

    /// Gives the subscriptions up to `ticket` their retained messages.
    fn admit(&self, ticket: u64) {
        let admitted = self.audience.admit(ticket);
        if !self.progress.exists {
            return;
        }
        let retained = &self.retained;
        let admission = retained.lock().admit(&self.gateway.hub.filter_memory);
        let now = self.gateway.now();
        for (member, filter, options) in admitted {
            member.greet(&self.topic, retained, filter, options, admission.clone(), now);
        }
    }

    fn has_better_lender(&mut self, lender: &Member, survey: &Survey, consumer: &Consumer) -> bool {
        let user = &lender.caller.principal;
        let position = |index| consumer.next_to_return(&self.topic, index);
        let has_better = self.lenders.lags(user, &survey.ends, position, self.gateway.now())
            && self.next_lender(None).is_some_and(|next| next.caller.principal != *user);
        let topic = &*self.topic;
        if has_better {
            log_limited!(
                warn,
                topic,
                topic,
                user = user.as_str(),
                "the MQTT gateway lags with a subscriber's login, and tries another; check the user's quota"
            );
        } else if self.lenders.has_lasting_lag(self.gateway.now()) {
            log_limited!(
                warn,
                topic,
                topic,
                user = user.as_str(),
                "the MQTT gateway keeps lagging behind a topic, so subscribers get messages late; \
                 check the user's quota"
            );
        }
        has_better
    }

    /// An erasure does not name its keys, so a subscriber that is behind with earlier messages is ended.
    fn end_holders_of_erased(&mut self, survey: &Survey) {
        let now = self.gateway.now();
        let progress = &mut self.progress;
        if let Some(new) = &survey.erasures
            && progress.erasures.replace(new.clone()).is_some_and(|old| old != *new)
        {
            progress.erased_at = Some(now);
        }
        let Some(erased_at) = progress.erased_at else { return };
        progress.erased_at.take_if(|_| erased_at + ERASURE_GRACE <= now);
        let is_overdue = |came_at| came_at <= erased_at && came_at + ERASURE_GRACE <= now;
        self.gateway
            .hub
            .end_outdated(|mailbox| mailbox.oldest_of(&self.topic).is_some_and(is_overdue));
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
        let gateway = self.gateway.clone();
        let audience = self.audience.clone();
        let caller = lender.caller.clone();
        let client = client.clone();
        let topic = self.topic.clone();
        self.gateway.spawn(async move {
            timeout(pause, audience.joined.notified()).await.ok();
            gateway.logins.session(&caller).await?;
            let ticket = audience.last_ticket();
            Ok((ticket, Box::pin(Survey::take(&client, &topic, &gateway.copies)).await?))
        })
    }

    /// Drops what a new topic of the same name, an erasure or a shorter log has made wrong. Returns
    /// whether the consumer must begin anew.
    fn starts_over(&mut self, survey: &Survey) -> bool {
        let progress = &mut self.progress;
        progress.old_partitions.get_or_insert(survey.partitions);
        if survey.id.is_none() {
            progress.old_partitions = Some(0);
            let topic = &*self.topic;
            log_limited!(
                warn,
                topic,
                topic,
                "MQTT subscribers wait for a topic that does not exist; create it"
            );
        }
        let is_replaced = progress.topic_id.zip(survey.id).is_some_and(|(old, new)| old != new);
        if is_replaced {
            *progress = Progress { old_partitions: Some(0), ..Progress::default() };
        }
        progress.topic_id = survey.id.or(progress.topic_id);
        progress.exists = survey.id.is_some();
        let mut is_cut = false;
        if std::mem::take(&mut progress.is_out_of_range) {
            for (index, place) in &mut progress.places {
                if let Some(end) = survey.ends.get(index).filter(|end| **end < place.next) {
                    *place = ReadPosition::new(*end);
                    is_cut = true;
                }
            }
            progress.goal = None;
        }
        // A broker that lags may not know the topic, so the places outlast its absence.
        let mut retained = self.retained.lock();
        if let Some(id) = survey.id {
            retained.note_source(if survey.has_copies { Source::Copies(id) } else { Source::Log });
        }
        let is_erased = retained.note_erasures(survey.erasures.clone().unwrap_or_default());
        if is_erased || is_replaced || is_cut || survey.id.is_none() {
            retained.clear();
        }
        // A copy outlives its original.
        if !survey.has_copies {
            retained.forget_before(&survey.starts);
        }
        is_replaced
    }

    /// Has the consumer read each partition whose offsets are known.
    async fn assign(
        &mut self,
        survey: &Survey,
        consumer: &mut Consumer,
    ) -> Result<(), ClientError> {
        let old_partitions = self.progress.old_partitions.unwrap_or(0);
        for (index, end) in &survey.ends {
            let start = survey.starts[index];
            let live_from = if *index < old_partitions { *end } else { start };
            let places = self.progress.places.entry(*index);
            let place = places.or_insert_with(|| ReadPosition::new(live_from));
            let position = consumer.next_to_return(&self.topic, *index);
            // Markers and aborted records that the consumer has passed are no gap.
            place.skip_to(position.unwrap_or(place.next));
            let next = position.unwrap_or_else(|| place.next.max(start));
            if position.is_none() {
                if let Some((offsets, late_from)) = place.skip_to(start) {
                    self.note_gap(*index, offsets, late_from);
                }
                consumer.assign(&self.topic, *index, StartPosition::At(next)).await?;
            }
        }
        Ok(())
    }

    /// Tells the retained messages where their history ends.
    fn note_positions(&self, consumer: &Consumer) {
        if !self.progress.exists {
            return;
        }
        let positions = self.progress.places.iter().map(|(index, place)| {
            (*index, consumer.next_to_return(&self.topic, *index).unwrap_or(place.next))
        });
        self.retained.lock().note_positions(positions.collect());
    }

    /// The keys of deleted records are unknown, so each subscriber that came before them is ended.
    fn note_gap(&self, partition: i32, offsets: u64, late_from: u64) {
        if self.audience.end_before(late_from) {
            let topic = &*self.topic;
            self.gateway.logins.counters.dropped_messages.fetch_add(offsets, Ordering::Relaxed);
            log_limited!(
                warn,
                topic,
                topic,
                partition,
                offsets,
                "records were deleted before the MQTT gateway read them, so it disconnects their subscribers; \
                 check the topic's retention and the users' quotas"
            );
        }
    }

    /// Lets the subscriptions that are not granted yet start at the high watermarks.
    fn start_subscriptions(&mut self, ticket: u64, survey: &Survey) {
        let progress = &mut self.progress;
        let first = self.audience.start(ticket, survey.id.is_none() || survey.is_complete());
        for (index, place) in &mut progress.places {
            if let Some(offset) = survey.high_watermarks.get(index) {
                place.start_at(first, *offset);
            }
        }
        match &mut progress.goal {
            // A goal stays until it is reached, since a busy topic would outrun a goal that moves.
            Some((_, ends)) => ends.retain(|index, _| survey.ends.contains_key(index)),
            None if !self.audience.is_started(ticket) => {}
            None => progress.goal = Some((ticket, survey.ends.clone())),
        }
    }

    async fn distribute(&mut self, records: &[ConsumerRecord], history: &History) {
        let topic = &self.topic.clone();
        let mut deliveries = 0;
        self.lenders.records += records.len();
        for record in records {
            let Some(place) = self.progress.places.get_mut(&record.partition) else { continue };
            let late_from = place.pass(record.offset);
            let Some(name) = history.routed_name(record) else {
                if late_from.is_some() {
                    self.note_stray(record);
                }
                continue;
            };
            self.retained.lock().note_live(name, record);
            if let Some(late_from) = late_from
                && self.audience.wants(name)
            {
                let memory = self.gateway.hub.reserve(Publication::cost(record)).await;
                let publication = Arc::new(Publication::new(topic, name, record, memory));
                let is_retained = self.retained.lock().counts(record);
                let reach = Reach { late_from, is_retained };
                let (filters, crowded) =
                    self.audience.publish(&publication, reach, self.gateway.now());
                deliveries += filters;
                if !crowded.is_empty() {
                    self.pause_for(&crowded).await;
                }
            }
            if deliveries >= FEED_STEP {
                deliveries = 0;
                tokio::task::yield_now().await;
            }
        }
        tokio::task::yield_now().await;
    }

    /// Lets subscribers work off a burst, as far as the feed's allowance goes.
    async fn pause_for(&mut self, crowded: &[Arc<Member>]) {
        let mut now = self.gateway.now();
        let deadline = self.pauses.begin(now);
        while now + MEMORY_PAUSE <= deadline
            && crowded.iter().any(|member| member.mailbox.needs_pause(now))
        {
            sleep(MEMORY_PAUSE).await;
            self.lenders.restart();
            now = self.gateway.now();
        }
        self.pauses.end(now);
    }

    fn note_stray(&self, record: &ConsumerRecord) {
        let topic = &*self.topic;
        count(&self.gateway.logins.counters.dropped_messages);
        let Some(name) = name_of(record) else {
            let key = record.key.as_deref().map(String::from_utf8_lossy);
            log_limited!(warn, topic, topic, partition = record.partition, offset = record.offset.get(),
                key = ?short(key.as_deref().unwrap_or_default()),
                "MQTT subscribers do not get a record, because its key is not a valid MQTT topic; \
                 use text without wildcards and control characters");
            return;
        };
        log_limited!(warn, topic, topic, partition = record.partition, offset = record.offset.get(),
            mqtt_topic = ?short(name),
            "MQTT subscribers do not get a record, because no route leads from its key to this topic");
    }

    /// Reads a record that is too large for the consumer on its own. Any other error ends the consumer.
    async fn recover(
        &mut self,
        error: ClientError,
        history: &History,
        consumer: &mut Consumer,
    ) -> Result<(), ClientError> {
        let topic = &*history.topic;
        self.progress.is_out_of_range |= error.code() == Some(ErrorCode::OffsetOutOfRange);
        let ClientError::RecordTooLarge { partition, .. } = error else { return Err(error) };
        let Some(offset) = consumer.next_to_return(topic, partition) else { return Err(error) };
        // This frees the consumer's copy of the batch.
        *consumer = self.copy_of(consumer, &history.client).await?;
        let Some(found) = history.read_one(partition, offset).await? else { return Err(error) };
        let is_scanned = self.retained.lock().source() == Source::Log;
        history.note_unsent(partition, &found, is_scanned.then_some(&self.retained));
        let next = match &found {
            Found::Whole(record) | Found::TooLarge(record) => record.offset.next(),
            Found::Unreadable(end) => *end,
        };
        if let Found::TooLarge(record) = &found
            && let Some(name) = history.routed_name(record)
        {
            self.retained.lock().note_live(name, record);
        }
        match found {
            Found::Whole(record) => self.distribute(&[record], history).await,
            _ => count(&self.gateway.logins.counters.dropped_messages),
        }
        consumer.seek(topic, partition, StartPosition::At(next)).await?;
        Ok(())
    }

    /// A consumer at the same offsets that has fetched nothing.
    async fn copy_of(
        &self,
        old: &mut Consumer,
        client: &ClusterClient,
    ) -> Result<Consumer, ClientError> {
        let mut consumer = new_consumer(client, None);
        for index in self.progress.places.keys() {
            if let Some(next) = old.next_to_return(&self.topic, *index) {
                consumer.assign(&self.topic, *index, StartPosition::At(next)).await?;
            }
        }
        Ok(consumer)
    }
}

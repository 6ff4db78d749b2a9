//! What all requests share.

use std::collections::BTreeMap;
use std::sync::Arc;

use millrace_client::schemas::SchemaCache;
use millrace_host::{Budget, Mutex, Reservation};
use tokio::time::Instant;

use super::error::{Error, Result};
use super::leases::Leases;
use super::limits::{
    ALL_BODIES_BYTES, FILES_PER_READER, LEAST_BODIES_BYTES, MAX_INSTANCES, MAX_READERS,
    READER_BYTES, TAIL_BYTES,
};
use super::settings::Settings;
use crate::limits::FILES_PER_SESSION;
use crate::logins::{Caller, Logins};

/// The state of an HTTP gateway.
pub struct State {
    pub logins: Arc<Logins>,
    pub settings: Settings,
    pub has_tls: bool,
    /// Bytes of the bodies of running requests.
    pub body_memory: Arc<Budget>,
    /// The most consumer instances.
    pub max_instances: usize,
    /// The open receipts of queues.
    pub leases: Leases,
    /// The id that the cluster last named.
    pub cluster_id: Mutex<String>,
    /// When a principal last prepared a group for a topic.
    pub prepared_queues: Mutex<BTreeMap<[String; 3], Instant>>,
    /// The schemas that callers have used.
    pub schemas: SchemaCache,
    readers: Arc<Budget>,
    tails: Arc<Budget>,
}

impl State {
    /// The state before the first request.
    pub fn new(logins: Arc<Logins>, settings: Settings, has_tls: bool) -> State {
        let room = &logins.room;
        // Each kind of reader may take a third of the files.
        let files = room.files / 3;
        let fitting =
            |bytes: usize| (room.readers.limit() / bytes).min(files / FILES_PER_READER).max(1);
        let tails = fitting(TAIL_BYTES);
        if tails < settings.max_tails && !settings.is_registry {
            tracing::info!(
                "the HTTP gateway takes only {tails} tails; for more, raise the limits of memory and open files"
            );
        }
        let bodies = room.writer_bytes.clamp(LEAST_BODIES_BYTES, ALL_BODIES_BYTES);
        State {
            body_memory: Budget::new(bodies + settings.max_body_bytes),
            max_instances: (files / FILES_PER_SESSION).clamp(1, MAX_INSTANCES),
            tails: Budget::new(tails.min(settings.max_tails)),
            leases: Leases::default(),
            schemas: SchemaCache::default(),
            cluster_id: Mutex::default(),
            prepared_queues: Mutex::default(),
            readers: Budget::new(fitting(READER_BYTES).min(MAX_READERS)),
            logins,
            settings,
            has_tls,
        }
    }

    /// The gateway's time.
    pub fn now(&self) -> Instant {
        self.logins.host.clock.now()
    }

    /// The part of a budget that a caller may take. Without logins, callers cannot be told apart.
    pub fn share(&self, budget: &Arc<Budget>, caller: &Caller) -> Arc<Budget> {
        if self.logins.are_required() {
            budget.share_of(caller.principal.as_str())
        } else {
            budget.clone()
        }
    }

    /// The budget of a caller's answers with records.
    pub fn answer_memory(&self, caller: &Caller) -> Arc<Budget> {
        self.share(&self.logins.reader_memory.answers, caller)
    }

    /// Refuses to read further records while too many wait for their callers.
    pub fn check_answer_memory(&self, caller: &Caller) -> Result<()> {
        if self.answer_memory(caller).free() == 0 {
            return Err(Error::busy("answers that callers have not taken"));
        }
        Ok(())
    }

    /// The place of one page, look-up or receive, until the result is dropped.
    pub fn admit_reader(&self, caller: &Caller) -> Result<Reservation> {
        self.check_answer_memory(caller)?;
        self.share(&self.readers, caller).try_take(1).ok_or_else(|| Error::busy("readers"))
    }

    /// The place of one tail, until the result is dropped.
    pub fn admit_tail(&self, caller: &Caller) -> Result<Reservation> {
        let busy = || Error::busy("tails (millrace.gateway.http.max.tails)");
        self.share(&self.tails, caller).try_take(1).ok_or_else(busy)
    }
}

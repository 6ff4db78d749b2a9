//! Divides a node's memory and open files among its budgets. `docs/reference/budgets.md` gives the reasons.

use millrace_host::Capacity;
use millrace_model::limits::{
    BORROWED_CONNECTION_BYTES, MAX_DIRTY_FILES, MAX_RECORDS_BYTES_IN_FLIGHT,
    MAX_REQUEST_BYTES_IN_FLIGHT, OWN_BYTES,
};

use crate::key::LongCount;
use crate::{Key, Settings, broker, unless_negative};

/// Three quarters of the memory are divided into so many parts. The rest is for the program, the
/// metadata, the allocator, and what one request takes for a moment.
const PARTS: usize = 64;

/// That rest is at least this much, and an eighth of the memory. On a larger node, the pool gets what the fourth
/// quarter has beyond it.
const LEAST_UNPLANNED_BYTES: usize = 128 << 20;

/// The parts of each use of memory. They add up to 68, because the cleaner and the caches are never all full
/// while clients fill everything else.
mod parts {
    pub const REQUESTS: usize = 8;
    pub const RECORDS: usize = 4;
    pub const TAIL: usize = 4;
    pub const KEY_CACHE: usize = 1;
    pub const CLEANER: usize = 4;
    // The parts of a feature that is turned off go to the pool.
    pub const REMOTE_CACHE: usize = 4;
    pub const GATEWAY_READERS: usize = 6;
    pub const WRITERS_OF_A_GATEWAY: usize = 4;
    // What each member of the pool is guaranteed.
    pub const WAITING: usize = 4;
    pub const SESSIONS: usize = 1;
    pub const SHARE_SESSIONS: usize = 1;
    pub const COORDINATORS: usize = 2;
    pub const TRANSACTIONS: usize = 1;
    pub const PRODUCERS: usize = 2;
    pub const CONNECTIONS: usize = 6;
    /// What the members of the pool may borrow.
    pub const SPARE: usize = 12;
    /// The schema registry counts in `COORDINATORS`, up to this.
    pub const REGISTRY: usize = 10;
}

/// Below this, the budgets are too small for ordinary clients.
const LEAST_MEMORY_BYTES: usize = 256 << 20;
/// Below this, a node cannot keep its reserve of files.
const LEAST_OPEN_FILES: usize = 1024;

/// The files of the node's own work are these, and a tenth of the limit.
const LEAST_RESERVED_FILES: usize = 256;
/// That reserve holds the connections of a cluster of a hundred nodes.
const MOST_RESERVED_FILES: usize = 4096;
/// The most connections in each of the states that last only a moment.
const MOST_PASSING_CONNECTIONS: usize = 256;

/// The size of each budget of a node; for a member of the pool, what it is guaranteed. It does not change while the
/// node runs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BudgetPlan {
    /// What the plan divides.
    pub capacity: Capacity,
    /// Requests as they were received: `queued.max.request.bytes`.
    pub request_bytes: usize,
    /// What the next seven budgets may borrow beyond their own sizes.
    pub spare_bytes: usize,
    /// What waiting requests have made, and answers that clients have not taken.
    pub waiting_bytes: usize,
    /// Fetch sessions, and the order of batches on producers' connections.
    pub session_bytes: usize,
    /// Share sessions.
    pub share_session_bytes: usize,
    /// Groups, offsets, the states of queues, and schemas.
    pub coordinator_bytes: usize,
    /// Transactional ids.
    pub transaction_bytes: usize,
    /// The idempotent producers of all logs.
    pub producer_bytes: usize,
    /// The connections that borrow nothing.
    pub guaranteed_connections: usize,
    /// The most that the schema registry takes of the coordinators' budget.
    pub registry_bytes: usize,
    /// Records in the answers to fetches.
    pub records_bytes: usize,
    /// Records that the gateways' readers have fetched and decoded.
    pub gateway_reader_bytes: usize,
    /// Records that each gateway has received and not written.
    pub gateway_writer_bytes: usize,
    /// `millrace.tail.bytes`.
    pub tail_bytes: usize,
    /// `millrace.log.journal.bytes`. A start after a crash reads a journal into memory, before the node serves.
    pub journal_bytes: usize,
    /// `millrace.remote.cache.bytes`.
    pub remote_cache_bytes: usize,
    /// `millrace.key.index.cache.bytes`.
    pub key_cache_bytes: usize,
    /// The most for `log.cleaner.dedupe.buffer.size`, unless that is set.
    pub cleaner_bytes: usize,
    /// Sockets of clients, the gateways and the console.
    pub client_connections: usize,
    /// Connections that other nodes have opened.
    pub node_connections: usize,
    /// Connections of one listener that may still prove to be a node's.
    pub unproven_connections: usize,
    /// Refused connections of one listener that wait for their client to close.
    pub closing_connections: usize,
    /// `millrace.open.files`.
    pub log_files: usize,
    /// Files that a log directory opens to sync them together.
    pub dirty_files: usize,
    /// Files that the answers to consumers keep open.
    pub answer_files: usize,
    /// What the operator should change.
    pub warnings: Vec<String>,
}

impl BudgetPlan {
    /// The plan of a process with this capacity. A size that the settings give holds; one that they leave
    /// at its default shrinks with the memory.
    pub fn new(settings: &Settings, mut capacity: Capacity) -> BudgetPlan {
        let given = unless_negative(settings.get::<i64>(broker::MILLRACE_MEMORY_BYTES));
        capacity.memory_bytes = given.filter(|bytes| *bytes > 0).unwrap_or(capacity.memory_bytes);
        let bytes = |count: usize| (capacity.memory_bytes / 4 * 3 / PARTS * count).max(1 << 20);
        let requests = unless_negative(settings.get::<i64>(broker::QUEUED_MAX_REQUEST_BYTES));
        let requests = requests.filter(|bytes: &usize| *bytes > 0);
        let files = capacity.open_files;
        let log_files = match settings.given(broker::MILLRACE_OPEN_FILES) {
            Some(_) => files / 3,
            None => files / 6,
        };
        let log_files = log_files.min(settings.get(broker::MILLRACE_OPEN_FILES)).max(1);
        let dirty_files = (files / 16).clamp(1, MAX_DIRTY_FILES);
        let reserved = (LEAST_RESERVED_FILES + files / 10).min(MOST_RESERVED_FILES);
        // A group commit, the writer and a checkpoint may sync files at the same time.
        let for_clients = files.saturating_sub(log_files + 3 * dirty_files + reserved);
        let unplanned_bytes = LEAST_UNPLANNED_BYTES.max(capacity.memory_bytes / 8);
        let spare_bytes = bytes(parts::SPARE + unused_parts(settings))
            + (capacity.memory_bytes / 4).saturating_sub(unplanned_bytes);
        let guaranteed_connections = bytes(parts::CONNECTIONS) / OWN_BYTES;
        let most_connections = guaranteed_connections + spare_bytes / BORROWED_CONNECTION_BYTES;
        let mut plan = BudgetPlan {
            capacity,
            request_bytes: requests
                .unwrap_or_else(|| bytes(parts::REQUESTS).min(MAX_REQUEST_BYTES_IN_FLIGHT)),
            spare_bytes,
            waiting_bytes: bytes(parts::WAITING),
            session_bytes: bytes(parts::SESSIONS),
            share_session_bytes: bytes(parts::SHARE_SESSIONS),
            coordinator_bytes: bytes(parts::COORDINATORS),
            transaction_bytes: bytes(parts::TRANSACTIONS),
            producer_bytes: bytes(parts::PRODUCERS),
            guaranteed_connections,
            registry_bytes: bytes(parts::REGISTRY),
            records_bytes: bytes(parts::RECORDS).min(MAX_RECORDS_BYTES_IN_FLIGHT),
            gateway_reader_bytes: bytes(parts::GATEWAY_READERS),
            gateway_writer_bytes: bytes(parts::WRITERS_OF_A_GATEWAY),
            journal_bytes: fitted(
                settings,
                broker::MILLRACE_LOG_JOURNAL_BYTES,
                capacity.memory_bytes / 4,
            ),
            tail_bytes: fitted(settings, broker::MILLRACE_TAIL_BYTES, bytes(parts::TAIL)),
            remote_cache_bytes: fitted(
                settings,
                broker::MILLRACE_REMOTE_CACHE_BYTES,
                bytes(parts::REMOTE_CACHE),
            ),
            key_cache_bytes: fitted(
                settings,
                broker::MILLRACE_KEY_INDEX_CACHE_BYTES,
                bytes(parts::KEY_CACHE),
            ),
            cleaner_bytes: bytes(parts::CLEANER),
            client_connections: for_clients.max(files / 4).min(most_connections),
            node_connections: (reserved / 4).max(reserved.saturating_sub(1024) / 2),
            unproven_connections: (reserved / 10).min(MOST_PASSING_CONNECTIONS),
            closing_connections: (reserved / 20).min(MOST_PASSING_CONNECTIONS / 2),
            log_files,
            dirty_files,
            answer_files: reserved / 8,
            warnings: Vec::new(),
        };
        plan.warnings = plan.memory_warnings(settings, bytes(1));
        plan.warnings.extend(plan.file_warnings(settings));
        plan
    }

    /// The memory of the cleaner by these settings, which may have changed since the start.
    pub fn dedupe_bytes(&self, settings: &Settings) -> u64 {
        let key = broker::LOG_CLEANER_DEDUPE_BUFFER_SIZE;
        let wanted: u64 = crate::or_zero(settings.get(key));
        if settings.given(key).is_some() { wanted } else { wanted.min(self.cleaner_bytes as u64) }
    }

    fn memory_warnings(&self, settings: &Settings, part: usize) -> Vec<String> {
        let memory = self.capacity.memory_bytes;
        let mut warnings = Vec::new();
        if memory < LEAST_MEMORY_BYTES {
            warnings.push(format!(
                "This node has {} MiB of memory, so it will refuse ordinary clients; give it at least \
                 {} MiB, or correct {}.",
                memory >> 20,
                LEAST_MEMORY_BYTES >> 20,
                broker::MILLRACE_MEMORY_BYTES
            ));
        }
        let dedupe = usize::try_from(self.dedupe_bytes(settings)).unwrap_or(usize::MAX);
        let set = [
            (broker::QUEUED_MAX_REQUEST_BYTES.name, self.request_bytes, parts::REQUESTS),
            (broker::MILLRACE_TAIL_BYTES.name, self.tail_bytes, parts::TAIL),
            (
                broker::MILLRACE_REMOTE_CACHE_BYTES.name,
                self.remote_cache_bytes,
                parts::REMOTE_CACHE,
            ),
            (broker::MILLRACE_KEY_INDEX_CACHE_BYTES.name, self.key_cache_bytes, parts::KEY_CACHE),
            (broker::LOG_CLEANER_DEDUPE_BUFFER_SIZE.name, dedupe, parts::CLEANER),
        ];
        let excess = set.map(|(name, bytes, count)| (name, bytes.saturating_sub(count * part)));
        if excess.iter().map(|(_, bytes)| *bytes).fold(0, usize::saturating_add) > memory / 8 {
            let names = excess.iter().filter(|(_, bytes)| *bytes > 0).map(|(name, _)| *name);
            warnings.push(format!(
                "With {}, clients can make this node use more than its {} MiB of memory; lower or \
                 remove that, or give the node more memory.",
                Vec::from_iter(names).join(" and "),
                memory >> 20
            ));
        }
        warnings
    }

    fn file_warnings(&self, settings: &Settings) -> Vec<String> {
        let files = self.capacity.open_files;
        let mut warnings = Vec::new();
        let raise = "raise the hard limit of open files (ulimit -Hn)";
        if files < LEAST_OPEN_FILES {
            warnings.push(format!(
                "This node may open only {files} files; {raise} to at least {LEAST_OPEN_FILES}."
            ));
        }
        let key = broker::MILLRACE_OPEN_FILES;
        if settings.given(key).is_some() && self.log_files < settings.get(key) {
            warnings.push(format!(
                "{key} counts only as {}, a third of the {files} files that this node may open; {raise}.",
                self.log_files
            ));
        }
        let key = broker::MAX_CONNECTIONS;
        let wanted: usize = settings.get(key);
        if (self.client_connections + 1..i32::MAX as usize).contains(&wanted) {
            warnings.push(format!(
                "{key} is {wanted}, but the files and memory of this node allow only {} connections; \
                 {raise}, or give the node more memory.",
                self.client_connections
            ));
        }
        warnings
    }
}

/// The parts of the features that the settings leave off.
fn unused_parts(settings: &Settings) -> usize {
    let has_http =
        [broker::MILLRACE_GATEWAY_HTTP_LISTENER, broker::MILLRACE_GATEWAY_SCHEMAS_LISTENER]
            .into_iter()
            .any(|key| !settings.text(key).is_empty());
    let has_mqtt = !settings.text(broker::MILLRACE_GATEWAY_MQTT_LISTENER).is_empty();
    let features = [
        (!settings.text(broker::MILLRACE_REMOTE_URL).is_empty(), parts::REMOTE_CACHE),
        (has_http || has_mqtt, parts::GATEWAY_READERS),
        (has_http, parts::WRITERS_OF_A_GATEWAY),
        (has_mqtt, parts::WRITERS_OF_A_GATEWAY),
    ];
    features.into_iter().filter(|(is_on, _)| !is_on).map(|(_, count)| count).sum()
}

/// The size that the settings give, or else the default as far as it fits into `room`.
fn fitted(settings: &Settings, key: Key<LongCount>, room: usize) -> usize {
    let bytes: usize = settings.get(key);
    if settings.given(key).is_some() { bytes } else { bytes.min(room) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Config;

    fn plan(properties: &str, memory_mib: usize, open_files: usize) -> BudgetPlan {
        let text = format!(
            "process.roles=broker,controller\nnode.id=1\nlisteners=PLAINTEXT://:0,CONTROLLER://:0\n\
             controller.listener.names=CONTROLLER\ncontroller.quorum.voters=1@localhost:1\n{properties}"
        );
        let capacity = Capacity { memory_bytes: memory_mib << 20, open_files };
        BudgetPlan::new(&Config::parse(&text).unwrap().settings, capacity)
    }

    #[test]
    fn defaults_hold_on_a_large_machine_and_shrink_on_a_small_one() {
        let sizes = |plan: BudgetPlan| {
            assert_eq!(plan.warnings, [""; 0]);
            let mib =
                [plan.request_bytes, plan.records_bytes, plan.tail_bytes].map(|size| size >> 20);
            (mib, plan.log_files, plan.client_connections)
        };
        assert_eq!(sizes(plan("", 16_384, 524_288)), ([1024, 128, 128], 4096, 513_024));
        assert_eq!(sizes(plan("", 512, 1024)), ([48, 24, 24], 170, 304));
        assert_eq!(sizes(plan("millrace.memory.bytes=536870912", 16_384, 1024)).0, [48, 24, 24]);
        assert_eq!(sizes(plan("millrace.tail.bytes=50331648", 512, 1024)).0, [48, 24, 48]);
    }

    #[test]
    fn the_pool_gets_the_memory_of_features_that_are_off() {
        let spare_mib = |properties| plan(properties, 512, 1024).spare_bytes >> 20;
        assert_eq!(spare_mib(""), 180);
        assert_eq!(plan("", 2048, 1024).spare_bytes >> 20, 4 * 180 + 256);
        assert_eq!(spare_mib("millrace.gateway.http.listener=http://localhost:8082"), 120);
    }

    #[test]
    fn settings_that_do_not_fit_are_named() {
        for (properties, memory_mib, files, words) in [
            ("", 128, 4096, "128 MiB of memory"),
            ("", 1024, 512, "only 512 files"),
            ("queued.max.request.bytes=1000000000", 1024, 4096, "With queued.max.request.bytes,"),
            ("millrace.open.files=4096", 1024, 1024, "counts only as 341"),
            ("max.connections=1000", 1024, 1024, "allow only 304 connections"),
        ] {
            let warnings = plan(properties, memory_mib, files).warnings;
            assert!(warnings.len() == 1 && warnings[0].contains(words), "{warnings:?}");
        }
    }
}

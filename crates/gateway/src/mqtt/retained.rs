//! The retained messages of one topic: for each MQTT topic, the newest record with the retain flag.
//!
//! All subscribers share one [`Page`], the cache. If the messages do not fit into it, a subscription
//! that goes beyond its range gets pages of its own, one after the other. A *scan* of the log loads all
//! pages that are wanted at that time. The feed adds its live records to each page, so none is outdated.
//!
//! The log that is scanned is the topic with the `copies`, or else the topic itself: see [`Source`].

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::task::Poll;

use millrace_client::ConsumerRecord;
use millrace_host::{Budget, Mutex, Reservation};
use millrace_model::{Offset, TopicId, Uuid};
use tokio::sync::Notify;

use super::copies::NO_PARTITION;
use super::filter::{has_wildcard, matching, stem};
use super::limits::{MAX_PAGES_PER_FILTER, MAX_PAGES_PER_SCAN, SMALL_PAGE_BYTES};
use super::page::{Kept, Page};
use super::publication::{Publication, has_retain_flag, header};

/// The erasures of a topic, each with whether it is still open.
pub type Erasures = Vec<(Uuid, bool)>;

/// See the module.
pub struct Retained {
    /// Signalled when a cursor needs a scan. Only the task that scans waits here.
    pub wanted: Arc<Notify>,
    /// Signalled when the messages are dropped. Only the task that follows the copies waits here.
    pub cleared: Arc<Notify>,
    topic: Arc<str>,
    cache_memory: Arc<Budget>,
    page_memory: Arc<Budget>,
    cache: Page,
    readers: BTreeMap<u64, Reader>,
    /// The readers that have a page, by their filters.
    paged: BTreeMap<Arc<str>, BTreeSet<u64>>,
    /// The last number of a reader or a scan.
    last_number: u64,
    scan: Option<Scan>,
    /// In each partition, the first offset that can hold a retained message.
    starts: BTreeMap<i32, Offset>,
    /// In each partition, the next offset of the feed. No scan begins while it is empty.
    live: BTreeMap<i32, Offset>,
    erasures: Erasures,
    source: Source,
    /// How far the copies are read. No scan of them begins while this is `None`.
    tail: Option<Tail>,
}

/// Where the retained messages of a topic are read from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Source {
    /// All records of the topic.
    Log,
    /// The copies of the topic that has this id.
    Copies(TopicId),
}

/// The place from which on all pages get the copies as they arrive. Scans read the earlier ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Tail {
    /// The id of the topic with the copies; `None` if it does not exist yet.
    pub topic_id: Option<TopicId>,
    pub next: Offset,
}

/// A pass over the log. It outlasts the login that it began with.
#[derive(Clone)]
pub struct Scan {
    pub number: u64,
    /// The offsets that are left of each partition: the next one, and the end.
    pub left: BTreeMap<i32, (Offset, Offset)>,
    /// No page wants an earlier MQTT topic.
    pub from: Arc<str>,
    pub source: Source,
}

/// Where the feed was when it admitted some subscriptions. They get all later records live.
pub struct Admission {
    offsets: BTreeMap<i32, Offset>,
    _memory: Reservation,
}

/// Yields the messages that match a filter in the order of their names, one at a time, so a slow
/// subscriber holds no list of them. It leaves out the messages that the subscriber gets live.
pub struct Cursor {
    retained: Arc<Mutex<Retained>>,
    number: u64,
}

/// What a cursor is opened with.
pub struct Request {
    pub filter: Arc<str>,
    pub admission: Arc<Admission>,
    /// The user, whose share of the memory the pages take.
    pub owner: Arc<str>,
    /// Signalled when a cursor that was pending should be asked again.
    pub wakeup: Arc<Notify>,
}

/// The state of a cursor.
struct Reader {
    request: Request,
    /// The subscriber has got all messages with earlier names.
    from: Arc<str>,
    page: Option<Page>,
    demand: Demand,
}

/// The order is that in which readers get pages.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Demand {
    /// The subscriber waits for a scan.
    Blocked,
    Reading,
    /// The subscriber is busy with earlier cursors.
    Queued,
}

impl Retained {
    /// Nothing is loaded.
    pub fn new(topic: Arc<str>, cache_memory: Arc<Budget>, page_memory: Arc<Budget>) -> Retained {
        Retained {
            wanted: Arc::default(),
            cleared: Arc::default(),
            topic,
            cache: new_cache(&cache_memory),
            cache_memory,
            page_memory,
            readers: BTreeMap::new(),
            paged: BTreeMap::new(),
            last_number: 0,
            scan: None,
            starts: BTreeMap::new(),
            live: BTreeMap::new(),
            erasures: Vec::new(),
            source: Source::Log,
            tail: None,
        }
    }

    /// Takes in a record that the feed has read.
    pub fn note_live(&mut self, name: &str, record: &ConsumerRecord) {
        self.live.entry(record.partition).and_modify(|next| *next = record.offset.next());
        if self.counts(record) {
            self.note(name, record, |_| true);
        }
    }

    /// Whether a record of the topic sets or clears a retained message. Only gateways write copies.
    pub fn counts(&self, record: &ConsumerRecord) -> bool {
        match self.source {
            Source::Log => has_retain_flag(record) || record.value.is_none(),
            Source::Copies(_) => has_retain_flag(record) && header(record, "mqtt.origin").is_some(),
        }
    }

    /// Takes in a new copy, in the place of its original. Returns the message if subscribers have
    /// missed it, because the original came before their start and the copy after their scan (MQTT-8).
    pub fn note_copy(&mut self, name: &str, record: &ConsumerRecord) -> Option<Arc<Publication>> {
        let is_passed = self.live.get(&record.partition) > Some(&record.offset);
        self.note(name, record, |_| true).filter(|_| is_passed)
    }

    /// Where the messages are read from.
    pub fn source(&self) -> Source {
        self.source
    }

    /// Drops all messages if they were read from another source.
    pub fn note_source(&mut self, source: Source) {
        if std::mem::replace(&mut self.source, source) != source {
            self.clear();
        }
    }

    /// How far the copies are read; `None` after [`Retained::clear`].
    pub fn tail(&self) -> Option<Tail> {
        self.tail
    }

    /// Notes how far the copies are read.
    pub fn note_tail(&mut self, tail: Tail) {
        if self.tail.replace(tail).is_none() {
            self.wanted.notify_one();
        }
    }

    /// Notes the next offset that the feed reads in each partition.
    pub fn note_positions(&mut self, positions: BTreeMap<i32, Offset>) {
        if std::mem::replace(&mut self.live, positions).is_empty() {
            self.wanted.notify_one();
        }
    }

    /// Takes in a record that a scan has read.
    pub fn note_scanned(&mut self, name: &str, record: &ConsumerRecord) {
        self.note(name, record, |page| !page.is_loaded);
    }

    /// Returns the message if it has changed a loaded page.
    fn note(
        &mut self,
        name: &str,
        record: &ConsumerRecord,
        is_for: impl Fn(&Page) -> bool,
    ) -> Option<Arc<Publication>> {
        let counts = has_retain_flag(record) || record.value.is_none();
        if !counts || self.starts.get(&record.partition) > Some(&record.offset) {
            return None;
        }
        let mut change = None;
        if is_for(&self.cache) {
            change = self.cache.note(&self.topic, name, record).filter(|_| self.cache.is_loaded);
        }
        if self.paged.is_empty() {
            return change;
        }
        for number in matching(&self.paged, name).into_iter().flatten() {
            let page = self.readers.get_mut(number).and_then(|reader| reader.page.as_mut());
            if let Some(page) = page.filter(|page| is_for(page)) {
                change = page.note(&self.topic, name, record).filter(|_| page.is_loaded).or(change);
            }
        }
        change
    }

    /// Whether the scan must decode a record of the MQTT topic `name`.
    pub fn wants(&self, name: &str) -> bool {
        let is_wanted = |page: &Page| !page.is_loaded && page.covers(name);
        if !self.cache.is_loaded {
            return is_wanted(&self.cache);
        }
        let mut readers = matching(&self.paged, name).into_iter().flatten();
        readers.any(|number| self.readers[number].page.as_ref().is_some_and(is_wanted))
    }

    /// Returns whether the erasures have changed. An order does not name its keys, so the caller must
    /// then clear the messages.
    pub fn note_erasures(&mut self, erasures: Erasures) -> bool {
        std::mem::replace(&mut self.erasures, erasures) != self.erasures
    }

    /// Drops the messages before these offsets, as after retention or DeleteRecords.
    pub fn forget_before(&mut self, starts: &BTreeMap<i32, Offset>) {
        let later = starts.iter().filter(|(index, start)| self.starts.get(index) < Some(start));
        let later = Vec::from_iter(later);
        if !later.is_empty() {
            self.starts.extend(later);
            let pages = self.readers.values_mut().filter_map(|reader| reader.page.as_mut());
            pages.chain([&mut self.cache]).for_each(|page| page.forget_before(&self.starts));
        }
    }

    /// Drops all messages and offsets. Cursors go on when the log has been scanned again.
    pub fn clear(&mut self) {
        self.cache = new_cache(&self.cache_memory);
        self.readers.values_mut().for_each(|reader| reader.page = None);
        self.paged.clear();
        self.starts.clear();
        self.live.clear();
        self.scan = None;
        self.tail = None;
        self.cleared.notify_one();
    }

    /// Call it when the feed has read all partitions to their ends. `memory` pays for the result.
    pub fn admit(&mut self, memory: &Arc<Budget>) -> Arc<Admission> {
        // A cleared message must hide the copy of an older one, which may still arrive.
        if self.source == Source::Log {
            self.cache.forget_cleared();
        }
        let mut memory = Reservation::empty(memory);
        memory.grow_to(2 * self.live.len() * size_of::<(i32, Offset)>());
        Arc::new(Admission { offsets: self.live.clone(), _memory: memory })
    }

    /// The scan that has begun, or else a new one if a subscriber waits.
    pub fn scan(&mut self) -> Option<Scan> {
        let is_wanted = || self.readers.values().any(|reader| reader.demand == Demand::Blocked);
        let is_placed =
            !self.live.is_empty() && (self.source == Source::Log || self.tail.is_some());
        if self.scan.is_none() && is_placed && is_wanted() {
            if self.cache.has_emptied() {
                self.cache = new_cache(&self.cache_memory);
            }
            let from = if self.cache.is_loaded { self.open_pages() } else { Some("".into()) };
            let start = |index| self.starts.get(index).copied().unwrap_or(Offset(0));
            let copies = self.tail.map(|tail| BTreeMap::from([(0, tail.next)]));
            let ends = copies.as_ref().unwrap_or(&self.live);
            let left = ends.iter().map(|(index, end)| (*index, (start(index), *end)));
            let left = left.filter(|(_, (start, end))| start < end).collect();
            self.last_number += 1;
            self.scan =
                from.map(|from| Scan { number: self.last_number, left, from, source: self.source });
        }
        self.scan.clone()
    }

    /// Whether the records of `scan` are still wanted.
    pub fn is_running(&self, scan: &Scan) -> bool {
        self.scan.as_ref().is_some_and(|running| running.number == scan.number)
    }

    /// Notes how far a scan has come. At its end the pages are loaded.
    pub fn note_progress(&mut self, scan: &Scan) {
        if !self.is_running(scan) {
            return;
        }
        self.scan = (!scan.left.is_empty()).then(|| scan.clone());
        if self.scan.is_some() {
            return;
        }
        let pages = self.readers.values_mut().filter_map(|reader| reader.page.as_mut());
        for page in pages.chain([&mut self.cache]).filter(|page| !page.is_loaded) {
            page.finish_load();
        }
        for reader in self.readers.values_mut().filter(|reader| reader.demand == Demand::Blocked) {
            reader.demand = Demand::Reading;
            reader.request.wakeup.notify_one();
        }
    }

    /// Gives pages to the readers that go beyond the cache, and returns the first name that one wants.
    ///
    /// The readers with wildcards whose turn it is divide half of the memory. The queued readers share a
    /// quarter, so that one scan serves a client with many filters.
    fn open_pages(&mut self) -> Option<Arc<str>> {
        let readers = self.readers.iter_mut();
        let readers = readers.filter(|(_, one)| self.cache.rest_of(&one.request.filter).is_some());
        let mut readers = Vec::from_iter(readers);
        readers.sort_by_key(|(_, reader)| reader.demand);
        let wide = readers.iter().filter(|(_, reader)| reader.needs_large_page()).count();
        let limit = self.page_memory.limit();
        let share = (limit / 2 / wide.max(1)).max(SMALL_PAGE_BYTES);
        let queued_memory = self.page_memory.share_up_to("", limit / 4);
        let mut starts = Vec::new();
        let mut opened = BTreeMap::<Arc<str>, usize>::new();
        for (number, reader) in readers {
            if let Some(page) = &mut reader.page {
                page.shrink_to(share);
                continue;
            }
            let Request { filter, owner, .. } = &reader.request;
            let is_awaited = reader.demand != Demand::Queued;
            let of_filter = opened.entry(filter.clone()).or_default();
            let is_full = starts.len() >= MAX_PAGES_PER_SCAN || *of_filter >= MAX_PAGES_PER_FILTER;
            if is_full || !(is_awaited || queued_memory.free() > 0) {
                continue;
            }
            *of_filter += 1;
            let from = self.cache.rest_of(filter).max(Some(&reader.from))?.clone();
            let memory =
                if is_awaited { self.page_memory.share_of(owner) } else { queued_memory.clone() };
            let limit = if reader.needs_large_page() { share } else { SMALL_PAGE_BYTES };
            starts.push(from.clone());
            self.paged.entry(filter.clone()).or_default().insert(*number);
            reader.page.insert(Page::new(from, &memory, limit)).is_awaited = is_awaited;
        }
        starts.into_iter().min()
    }

    fn peek(&mut self, number: u64) -> Poll<Option<Arc<Publication>>> {
        let reader = self.readers.get_mut(&number).expect("a cursor has a reader");
        reader.demand = Demand::Reading;
        let Request { filter, admission, .. } = &reader.request;
        loop {
            let own = reader.page.as_mut().filter(|page| page.from <= reader.from);
            let is_own = own.is_some();
            let page = own.map_or(&self.cache, |page| {
                page.start_at(&reader.from);
                &*page
            });
            if !page.is_loaded {
                break;
            }
            let is_history = |kept: &&Kept| {
                kept.partition == NO_PARTITION
                    || admission.offsets.get(&kept.partition) > Some(&kept.offset)
            };
            if let Some(kept) = page.matching(filter, &reader.from).find(is_history) {
                reader.from = kept.publication.name.clone();
                return Poll::Ready(Some(kept.publication.clone()));
            }
            let Some(rest) = page.rest_of(filter) else { return Poll::Ready(None) };
            reader.from = rest.max(&reader.from).clone();
            // The cache may have shrunk since the own page was opened, which leaves a gap.
            if is_own || reader.page.as_ref().is_none_or(|page| page.from > reader.from) {
                reader.page = None;
                remove_from(&mut self.paged, filter, number);
                break;
            }
        }
        reader.demand = Demand::Blocked;
        self.wanted.notify_one();
        Poll::Pending
    }
}

impl Reader {
    fn needs_large_page(&self) -> bool {
        self.demand != Demand::Queued && has_wildcard(&self.request.filter)
    }
}

impl Cursor {
    /// A cursor before the first message.
    pub fn new(retained: &Arc<Mutex<Retained>>, request: Request) -> Cursor {
        let mut state = retained.lock();
        state.last_number += 1;
        let number = state.last_number;
        let from = stem(&request.filter).into();
        state.readers.insert(number, Reader { request, from, page: None, demand: Demand::Queued });
        Cursor { retained: retained.clone(), number }
    }

    /// The next message, or `None` at the end. It is pending while the message must come from the log.
    pub fn peek(&self) -> Poll<Option<Arc<Publication>>> {
        self.retained.lock().peek(self.number)
    }

    /// Moves past the message of the MQTT topic `name`.
    pub fn pass(&self, name: &str) {
        let mut retained = self.retained.lock();
        let reader = retained.readers.get_mut(&self.number).expect("a cursor has a reader");
        // No text sorts between a name and this one.
        reader.from = [name, "\0"].concat().into();
    }
}

impl Drop for Cursor {
    fn drop(&mut self) {
        let retained = &mut *self.retained.lock();
        if let Some(reader) = retained.readers.remove(&self.number) {
            remove_from(&mut retained.paged, &reader.request.filter, self.number);
        }
    }
}

fn new_cache(memory: &Arc<Budget>) -> Page {
    Page::new("".into(), memory, memory.limit())
}

fn remove_from(paged: &mut BTreeMap<Arc<str>, BTreeSet<u64>>, filter: &str, number: u64) {
    if paged.get_mut(filter).is_some_and(|numbers| numbers.remove(&number) && numbers.is_empty()) {
        paged.remove(filter);
    }
}

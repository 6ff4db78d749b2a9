//! Sessions as Kafka's `FetchSessionTest` looks at them.

use bytes::Bytes;
use millrace_model::Uuid;
use millrace_protocol::Records;

use super::*;

const NAMED: SessionRequest = SessionRequest { id: 0, epoch: 0, uses_topic_ids: false };

fn cache(slots: usize) -> FetchSessionCache {
    FetchSessionCache::new(slots, Random::from_seed(1), Arc::default())
}

fn partition(index: i32) -> PartitionId {
    PartitionId { topic: TopicId(Uuid([1; 16])), index }
}

fn view() -> SessionView<'static> {
    let basis = ReadBasis {
        image: Image::default().version(),
        client: (Principal::user("alice"), ([127, 0, 0, 1], 7).into()),
        replica_id: -1,
        read_committed: false,
        rack: None,
    };
    SessionView {
        basis: Some(basis),
        locate: &|requested| Some(Located { id: partition(requested.index), is_in_sync: true }),
    }
}

fn requested(index: i32, offset: i64) -> FetchPartition {
    FetchPartition {
        topic: TopicRef::Name("topic".into()),
        index,
        offset,
        current_leader_epoch: -1,
        last_fetched_epoch: -1,
        max_bytes: 100,
    }
}

fn data(index: i32, high_watermark: i64, records: &'static [u8]) -> PartitionData {
    PartitionData {
        partition_index: index,
        high_watermark,
        records: Some(Records::from(Bytes::from_static(records))),
        ..Default::default()
    }
}

/// Answers `opened` with the same high watermark for all; returns session id and partitions told.
fn answer(
    cache: &FetchSessionCache,
    opened: SessionFetch,
    high_watermark: i64,
    with_data: &[i32],
    now: Instant,
) -> (i32, Vec<i32>) {
    let mut results: Vec<_> = opened
        .requested
        .into_iter()
        .map(|requested| {
            let records: &[u8] =
                if with_data.contains(&requested.index) { b"records" } else { b"" };
            let data = data(requested.index, high_watermark, records);
            (requested, data)
        })
        .collect();
    let id = cache.answer(opened.context, &mut results, &Budget::unlimited(), now).unwrap();
    (id, results.iter().map(|(requested, _)| requested.index).collect())
}

fn begin(cache: &FetchSessionCache, partitions: &[i32], now: Instant) -> i32 {
    let all = partitions.iter().map(|index| requested(*index, 0)).collect();
    let opened = cache.open(NAMED, all, &[], &view(), now).unwrap();
    answer(cache, opened, 5, &[], now).0
}

fn within(id: i32, epoch: i32) -> SessionRequest {
    SessionRequest { id, epoch, ..NAMED }
}

#[tokio::test]
async fn an_incremental_answer_holds_news_only() {
    let cache = cache(10);
    let now = Instant::now();
    let id = begin(&cache, &[0, 1, 2], now);
    assert_ne!(id, 0);
    let opened = cache.open(within(id, 1), Vec::new(), &[], &view(), now).unwrap();
    assert_eq!(opened.requested.len(), 3);
    assert_eq!(answer(&cache, opened, 5, &[1], now), (id, vec![1]));
    let opened = cache.open(within(id, 2), vec![requested(1, 9)], &[], &view(), now).unwrap();
    let order: Vec<i32> = opened.requested.iter().map(|requested| requested.index).collect();
    assert_eq!(order, [0, 2, 1], "what had data comes last");
    assert_eq!(opened.requested[2].offset, 9);
    assert_eq!(answer(&cache, opened, 6, &[], now), (id, vec![0, 2, 1]));
    let opened = cache.open(within(id, 3), Vec::new(), &[], &view(), now).unwrap();
    assert_eq!(answer(&cache, opened, 6, &[], now), (id, vec![]));
}

#[tokio::test]
async fn an_error_is_told_and_so_is_its_end() {
    let cache = cache(10);
    let now = Instant::now();
    let id = begin(&cache, &[0], now);
    let told = |epoch: i32, error_code: i16| {
        let opened = cache.open(within(id, epoch), Vec::new(), &[], &view(), now).unwrap();
        let mut data = data(0, 5, b"");
        data.error_code = error_code;
        let mut results = vec![(requested(0, 0), data)];
        cache.answer(opened.context, &mut results, &Budget::unlimited(), now).unwrap();
        !results.is_empty()
    };
    assert!(!told(1, 0));
    assert!(told(2, 6));
    assert!(told(3, 6));
    assert!(told(4, 0));
    assert!(!told(5, 0));
}

#[tokio::test]
async fn partitions_are_added_forgotten_and_the_empty_session_ends() {
    let cache = cache(10);
    let now = Instant::now();
    let id = begin(&cache, &[0], now);
    let gone = |index| (TopicRef::Name("topic".into()), index);
    let request = cache.open(within(id, 1), vec![requested(1, 0)], &[gone(0)], &view(), now);
    let opened = request.unwrap();
    assert_eq!(opened.requested, [requested(1, 0)]);
    answer(&cache, opened, 5, &[], now);
    let ended = cache.open(within(id, 2), Vec::new(), &[gone(1)], &view(), now).unwrap();
    assert_eq!(ended.context, FetchContext::Sessionless);
    let next = cache.open(within(id, 3), Vec::new(), &[], &view(), now);
    assert_eq!(next, Err(ErrorCode::FetchSessionIdNotFound));
}

#[tokio::test]
async fn wrong_epochs_and_ids_are_refused() {
    let cache = cache(10);
    let now = Instant::now();
    let id = begin(&cache, &[0], now);
    let open = |request| cache.open(request, Vec::new(), &[], &view(), now);
    assert_eq!(open(within(id, 2)), Err(ErrorCode::InvalidFetchSessionEpoch));
    let by_id = SessionRequest { uses_topic_ids: true, ..within(id, 1) };
    assert_eq!(open(by_id), Err(ErrorCode::FetchSessionTopicIdError));
    assert!(open(within(id, 1)).is_ok());
    assert!(open(within(id, -1)).is_ok());
    assert_eq!(open(within(id, 2)), Err(ErrorCode::FetchSessionIdNotFound));
    assert_eq!(next_epoch(i32::MAX), 1);
}

#[tokio::test]
async fn slots_are_bounded_and_stale_sessions_give_way() {
    let cache = cache(2);
    let now = Instant::now();
    let first = begin(&cache, &[0], now);
    let second = begin(&cache, &[0, 1], now);
    assert!(first != 0 && second != 0 && first != second);
    assert_eq!(begin(&cache, &[0, 1, 2], now), 0, "both are safe still");
    let later = now + SAFE_FROM_EVICTION + Duration::from_secs(1);
    cache.open(within(first, 1), Vec::new(), &[], &view(), later).unwrap();
    assert_ne!(begin(&cache, &[0], later), 0, "the second is stale");
    let gone = cache.open(within(second, 1), Vec::new(), &[], &view(), later);
    assert_eq!(gone, Err(ErrorCode::FetchSessionIdNotFound));
}

#[tokio::test]
async fn the_least_recently_used_of_all_sessions_gives_way() {
    let cache = cache(100);
    let now = Instant::now();
    let ids = Vec::from_iter((0..100).map(|at| begin(&cache, &[0], now + Duration::from_secs(at))));
    assert!(!ids.contains(&0), "every slot is used, however the ids fall");
    let later = now + 2 * SAFE_FROM_EVICTION;
    for (evicted, id) in ids.iter().enumerate() {
        assert_ne!(begin(&cache, &[0], later), 0);
        assert!(cache.find(*id).is_err());
        assert!(ids[evicted + 1..].iter().all(|id| cache.find(*id).is_ok()));
    }
    assert_eq!(begin(&cache, &[0], later), 0);
}

#[test]
fn threads_share_the_slots_exactly_and_ended_sessions_free_theirs() {
    let cache = cache(50);
    let now = Instant::now();
    let fill = || Vec::from_iter((0..40).map(|_| begin(&cache, &[0], now)).filter(|id| *id != 0));
    for _ in 0..3 {
        let ids = std::thread::scope(|scope| {
            let threads = Vec::from_iter((0..4).map(|_| scope.spawn(fill)));
            Vec::from_iter(threads.into_iter().flat_map(|thread| thread.join().unwrap()))
        });
        assert_eq!(ids.len(), 50);
        // A client may end a session twice.
        ids.iter().chain(&ids).for_each(|id| cache.end(*id));
    }
}

/// A session whose client has all records of its partitions, which are empty.
struct IdleSession {
    cache: FetchSessionCache,
    id: i32,
    epoch: i32,
}

impl IdleSession {
    fn of(partitions: i32) -> IdleSession {
        let cache = cache(10);
        let id = begin(&cache, &Vec::from_iter(0..partitions), Instant::now());
        let mut session = IdleSession { cache, id, epoch: 1 };
        assert_eq!(session.fetch(&view()), Vec::from_iter(0..partitions));
        session
    }

    fn open(&mut self, view: &SessionView<'_>) -> SessionFetch {
        let request = within(self.id, self.epoch);
        self.epoch += 1;
        self.cache.open(request, Vec::new(), &[], view, Instant::now()).unwrap()
    }

    /// Answers a request that finds no records, and returns the partitions that it has read.
    fn fetch(&mut self, view: &SessionView<'_>) -> Vec<i32> {
        let opened = self.open(view);
        let read = indexes(&opened.requested);
        answer(&self.cache, opened, 0, &[], Instant::now());
        read
    }
}

fn indexes(partitions: &[FetchPartition]) -> Vec<i32> {
    partitions.iter().map(|requested| requested.index).collect()
}

#[tokio::test]
async fn a_request_reads_what_has_moved_however_large_its_session_is() {
    for partitions in [10, 3000] {
        let mut session = IdleSession::of(partitions);
        assert_eq!(session.fetch(&view()), [0; 0]);
        session.cache.watchers.moved(partition(7));
        let mut opened = session.open(&view());
        assert_eq!((indexes(&opened.requested), opened.has_idle), (vec![7], true));
        session.cache.watchers.moved(partition(2));
        session.cache.watcher(session.id).unwrap().moved().await;
        opened.requested = session.cache.due(session.id, session.epoch).unwrap();
        assert_eq!(indexes(&opened.requested), [2, 7]);
        session.cache.watchers.moved(partition(7));
        answer(&session.cache, opened, 0, &[], Instant::now());
        assert_eq!(session.fetch(&view()), [7], "it has moved after the read");
        assert_eq!(session.fetch(&view()), [0; 0]);
    }
}

#[tokio::test]
async fn requests_without_an_answer_lose_no_move() {
    let mut session = IdleSession::of(3);
    session.cache.watchers.moved(partition(1));
    session.open(&view());
    let overtaken = session.epoch;
    let opened = session.open(&view());
    assert_eq!(indexes(&opened.requested), [1]);
    session.cache.watchers.moved(partition(2));
    let late = session.cache.due(session.id, overtaken);
    assert_eq!(late, Err(ErrorCode::InvalidFetchSessionEpoch));
    // A client above its quota gets an answer without partitions.
    session
        .cache
        .answer(opened.context, &mut Vec::new(), &Budget::unlimited(), Instant::now())
        .unwrap();
    assert_eq!(session.fetch(&view()), [1, 2]);
}

#[tokio::test]
async fn another_basis_makes_all_partitions_due_once() {
    let mut session = IdleSession::of(2);
    let client = (Principal::user("bob"), ([127, 0, 0, 1], 8).into());
    let basis = view().basis.map(|basis| ReadBasis { client, ..basis });
    let other = SessionView { basis, ..view() };
    assert_eq!(session.fetch(&other), [0, 1]);
    assert_eq!(session.fetch(&other), [0; 0]);
    let unknown = SessionView { basis: None, ..view() };
    assert_eq!(session.fetch(&unknown), [0, 1]);
    assert_eq!(session.fetch(&unknown), [0, 1]);
}

#[tokio::test]
async fn a_partition_stays_due_outside_of_the_isr_and_below_the_high_watermark() {
    let mut session = IdleSession::of(2);
    let locate = |requested: &FetchPartition| {
        Some(Located { id: partition(requested.index), is_in_sync: requested.index == 0 })
    };
    let shrunk = SessionView { locate: &locate, ..view() };
    session.cache.watchers.moved_where(&|_| true);
    session.open(&shrunk);
    assert_eq!(session.fetch(&shrunk), [0, 1]);
    assert_eq!(session.fetch(&shrunk), [1]);
    session.cache.watchers.moved(partition(0));
    let opened = session.open(&view());
    answer(&session.cache, opened, 1, &[], Instant::now());
    assert_eq!(session.fetch(&view()), [0, 1]);
}

#[test]
fn a_session_needs_room_in_its_budget_and_stale_ones_give_way() {
    let cache = cache(10);
    let now = Instant::now();
    let memory = Budget::new(3 * session::bytes_of(&requested(0, 0).topic));
    let begin = |count, now| {
        let mut results =
            Vec::from_iter((0..count).map(|index| (requested(index, 0), data(index, 0, b""))));
        let context = FetchContext::Full { uses_topic_ids: false };
        cache.answer(context, &mut results, &memory, now).unwrap()
    };
    let first = begin(2, now);
    assert!(first != NO_SESSION && begin(2, now) == NO_SESSION);
    let later = now + 2 * SAFE_FROM_EVICTION;
    let second = begin(2, later);
    assert!(second != NO_SESSION && cache.find(first).is_err());
    let request = SessionRequest { id: second, epoch: 1, ..NAMED };
    let grown = cache.open(request, vec![requested(7, 0), requested(8, 0)], &[], &view(), later);
    assert_eq!((grown, memory.used()), (Err(ErrorCode::FetchSessionIdNotFound), 0));
}

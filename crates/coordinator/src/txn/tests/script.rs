//! Runs scripts about the transactional id `t`. A line is `COMMAND => RECORDS, THEN REPLIES`.
//!
//! | command | meaning |
//! |---|---|
//! | `init [1/0]` | InitProducerId with a timeout of 5 s; `1/0` is producer id and epoch |
//! | `add 1/0 ab`, `verify 1/0 ab` | each letter is a partition |
//! | `commit 1/0`, `abort 1/0` | EndTxn of a new client; `old-commit` and `old-abort` of an old one |
//! | `confirm ab [STARTED]` | these partitions have the marker |
//! | `sleep MS`, `clock MS` | time passes; the wall clock jumps. It begins at 100 |
//! | `failover` | a new shard loads the log |
//! | `refuse` | the log refuses the next records |
//! | `epoch N` | as if the producer had come to this epoch |

use std::sync::Arc;

use millrace_model::{Offset, Planted, ProducerId, Timestamp};
use millrace_protocol::messages::list_transactions_request::ListTransactionsRequest;

use crate::txn::*;
use crate::{Delivery, Input, Now, RecordOrigin, ReplyTo, Shard};

const SETTINGS: Settings =
    Settings { max_timeout_ms: 9_000, id_expiration_ms: 3_000, max_batch_bytes: 300 };

const ORIGIN: RecordOrigin = RecordOrigin { offset: Offset::ZERO, producer: None };

/// Checks a script, and that it fails with each of `bugs`.
#[track_caller]
pub fn check(bugs: &[Planted], script: &str) {
    assert_eq!(first_difference(script), None);
    for bug in bugs {
        assert!(Planted::during(Some(*bug), || first_difference(script)).is_some(), "{bug:?}");
    }
}

fn first_difference(script: &str) -> Option<String> {
    let mut bench = Bench { wall: 100, ..Bench::default() };
    script.lines().map(str::trim).filter(|line| !line.is_empty()).find_map(|line| {
        let (command, expected) = line.split_once("=>").unwrap_or((line, ""));
        bench.run(&command.split_whitespace().collect::<Vec<_>>());
        let seen = std::mem::take(&mut bench.seen).join(", ");
        (seen != expected.trim()).then(|| format!("{line}; but it was: {seen}"))
    })
}

#[derive(Default)]
struct Bench {
    shard: TransactionShard,
    log: Vec<Record>,
    steady: i64,
    wall: i64,
    last_producer_id: i64,
    refuses: bool,
    seen: Vec<String>,
}

impl Bench {
    fn run(&mut self, words: &[&str]) {
        let number = |at: usize| words[at].parse::<i64>().unwrap();
        match words[0] {
            "confirm" => {
                let started =
                    words.get(2).map_or_else(|| self.newest().started, |_| Timestamp(number(2)));
                let partitions = partitions(words[1]);
                self.input(Input::Event(Event::Confirmed(Confirmed {
                    id: "t".into(),
                    started,
                    partitions,
                })));
            }
            "sleep" => {
                self.steady += number(1);
                self.wall += number(1);
                while self.shard.next_deadline().is_some_and(|due| due.get() <= self.steady) {
                    self.input(Input::Tick);
                }
            }
            "clock" => self.wall += number(1),
            "refuse" => self.refuses = true,
            "failover" => self.fail_over(),
            "epoch" => {
                let mut aged = self.newest();
                aged.producer.epoch.0 = words[1].parse().unwrap();
                self.log.push(Record { id: "t".into(), transaction: Some(Arc::new(aged)) });
                self.fail_over();
            }
            "describe" => self.ask(Request::Describe("t".into())),
            "list" => match Filter::of(list_request(words)) {
                Ok(filter) => self.ask(Request::List(Arc::new(filter))),
                Err(error) => self.seen.push(format!("{error:?}")),
            },
            _ => {
                self.ask(change(words, None));
                if self.seen.pop_if(|last| last == "NeedsProducerId").is_some() {
                    self.last_producer_id += 1;
                    self.ask(change(words, Some(ProducerId(self.last_producer_id))));
                }
            }
        }
    }

    fn newest(&self) -> Transaction {
        self.log.iter().rev().find_map(|record| record.transaction.as_deref()).unwrap().clone()
    }

    fn fail_over(&mut self) {
        self.shard = TransactionShard::default();
        self.log.iter().for_each(|record| self.shard.replay(record.clone(), ORIGIN));
        self.input(Input::Loaded);
    }

    fn ask(&mut self, request: Request) {
        self.input(Input::Request { reply_to: ReplyTo(1), request });
    }

    fn input(&mut self, input: Input<Request, Event>) {
        let now = Now::of(Timestamp(self.steady), Timestamp(self.wall));
        let mut effects = self.shard.handle(input, now, SETTINGS);
        let deliveries = effects.take_deliveries();
        if !effects.records.is_empty() && std::mem::take(&mut self.refuses) {
            return self.seen.push("not appended".to_owned());
        }
        for record in effects.records {
            let (key, value) = record.encode().unwrap();
            assert_eq!(Record::decode(&key, value.as_deref()), Ok(Some(record.clone())));
            self.seen.push(match &record.transaction {
                Some(next) => format!("{} {}", next.state.name(), show(next.producer)),
                None if record.id.is_empty() => "barrier".to_owned(),
                None => "forgotten".to_owned(),
            });
            self.shard.replay(record.clone(), ORIGIN);
            self.log.push(record);
        }
        self.seen.extend(deliveries.into_iter().map(|delivery| match delivery {
            Delivery::Reply(_, response) => render(response),
            Delivery::Work(work) => render_work(work),
        }));
    }
}

fn change(words: &[&str], fresh_id: Option<ProducerId>) -> Request {
    let named = words.get(1).and_then(|word| word.split_once('/'));
    let producer =
        named.map(|(id, epoch)| Producer::new(id.parse().unwrap(), epoch.parse().unwrap()));
    let init =
        |timeout_ms| Change::InitProducerId(InitProducerId { timeout_ms, producer, fresh_id });
    let end = |outcome| {
        let new_client = !words[0].starts_with("old-");
        Change::End(End { producer: producer.unwrap(), outcome, new_client, fresh_id })
    };
    let change = match words[0] {
        "init" => init(5_000),
        "init-with-timeout" => init(words[1].parse().unwrap()),
        "add" | "verify" => Change::AddPartitions(AddPartitions {
            producer: producer.unwrap(),
            partitions: partitions(words[2]),
            verify_only: words[0] == "verify",
        }),
        "commit" | "old-commit" => end(Outcome::Commit),
        "abort" | "old-abort" => end(Outcome::Abort),
        other => panic!("{other} is no command"),
    };
    Request::Change("t".into(), change)
}

fn list_request(words: &[&str]) -> ListTransactionsRequest {
    let mut request = ListTransactionsRequest::default();
    for filter in &words[1..] {
        match filter.split_once('=').unwrap() {
            ("state", name) => request.state_filters.push(name.to_owned()),
            ("producer", id) => request.producer_id_filters.push(id.parse().unwrap()),
            ("older", ms) => request.duration_filter = ms.parse().unwrap(),
            ("pattern", text) => request.transactional_id_pattern = Some(text.to_owned()),
            _ => panic!("{filter} is no filter"),
        }
    }
    request
}

fn partitions(letters: &str) -> Vec<TopicPartition> {
    letters.chars().map(|letter| (letter.to_string().into(), 0)).collect()
}

fn letters<'a>(partitions: impl IntoIterator<Item = &'a TopicPartition>) -> String {
    partitions.into_iter().map(|(topic, _)| &**topic).collect()
}

fn show(producer: Producer) -> String {
    format!("{}/{}", producer.id, producer.epoch)
}

fn render(response: Response) -> String {
    match response {
        Response::Refused(error) => format!("{error:?}"),
        Response::Producer(producer) => format!("is {}", show(producer)),
        Response::NeedsProducerId => "NeedsProducerId".to_owned(),
        Response::Added(added) if added.missing.is_empty() => format!("since {}", added.started),
        Response::Added(added) => format!("lacks {}", letters(&added.missing)),
        Response::Described(one) => {
            let topics: String = one.topics.iter().map(|topic| topic.topic.as_str()).collect();
            format!("{} since {} [{topics}]", one.transaction_state, one.transaction_start_time_ms)
        }
        Response::Listed(lines) => format!("{} listed", lines.len()),
    }
}

fn render_work(work: Work) -> String {
    match work {
        Work::SendMarkers(markers) => {
            format!("markers {}", letters(&markers.transaction.partitions))
        }
        Work::LogTimeout(_) => "timed out".to_owned(),
    }
}

/// The beginning of most scripts: producer 1/0 has a transaction with the partitions a and b.
pub fn open(rest: &str) -> String {
    format!("init => Empty 1/0, is 1/0\nadd 1/0 ab => Ongoing 1/0, since 100\n{rest}")
}

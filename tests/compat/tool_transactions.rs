//! `kafka-transactions.sh`, and `kafka-dump-log.sh` on what transactions leave on disk. Plain
//! requests make the transactions, since no client leaves one hanging on purpose.

use std::time::UNIX_EPOCH;

use kafka_protocol::messages::add_partitions_to_txn_request::AddPartitionsToTxnTopic;
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::{
    AddPartitionsToTxnRequest, EndTxnRequest, FindCoordinatorRequest, InitProducerIdRequest,
    ProduceRequest, ProducerId, TopicName, TransactionalId,
};
use kafka_protocol::protocol::Request;
use millrace_testkit::admin::Admin;
use millrace_testkit::{batch, wait};

use crate::Case;
use crate::bench::{Bench, MINUTE};
use crate::tool_admin::expect_json;
use crate::transcript::Transcript;

pub const CASES: &[Case] = &[("secured_transactions_are_listed_aborted_and_dumped", transactions)];

const TOOL: &str = "kafka-transactions.sh";
const TOPIC: &str = "ledger";

fn transactions(bench: &mut Bench) {
    bench.make_spread_topic(TOPIC, 1);
    let admin = bench.cluster.admin();
    let [_, paid, undone, open] =
        ["idle", "paid", "undone", "open"].map(|id| Writer::init(&admin, id));
    let mut transcript = Transcript::new(bench, "transactions", table);
    for (writer, commit) in [(&paid, true), (&undone, false)] {
        writer.begin();
        writer.end(commit);
        transcript.run(TOOL, &format!("describe --transactional-id {}", writer.id.as_str()));
    }
    open.begin();
    transcript.run_all(
        TOOL,
        &[
            "list",
            // Kafka applies this filter to ended transactions too (docs/reference/differences.md).
            "list --duration-filter 0 --transactional-id-pattern open",
            "list --duration-filter 3600000 --transactional-id-pattern open",
            "list --transactional-id-pattern .*d.*e",
            "list --transactional-id-pattern (",
            "describe --transactional-id open",
            "describe --transactional-id idle",
            "describe --transactional-id unknown",
            "describe-producers --topic ledger --partition 0",
            "find-hanging --broker-id 1",
        ],
    );
    hanging(&mut transcript, &admin);
    transcript.log_in_as("bob");
    transcript.run_all(
        TOOL,
        &[
            "list",
            "describe --transactional-id open",
            "describe-producers --topic ledger --partition 0 --broker-id 1",
            "forceTerminateTransaction --transactionalId open",
        ],
    );
    transcript.log_in_as("admin");
    transcript.run_all(
        TOOL,
        &[
            "forceTerminateTransaction --transactionalId open",
            "describe --transactional-id open",
            "describe-producers --topic ledger --partition 0 --broker-id 1",
        ],
    );
    transcript.finish();
    bench.both_each(
        TOOL,
        &[
            "list",
            "describe --transactional-id idle",
            "describe-producers --topic ledger --partition 0",
            "describe",
            "find-hanging",
            "find-hanging --broker-id 1 --partition 0",
            "find-hanging --topic nowhere",
            "abort --topic ledger --partition 0",
            "abort --topic ledger --partition 0 --producer-id 1",
        ],
    );
    expect_json(bench, TOOL, "list", r#""CompleteCommit","transactionalId":"paid""#);
    dumps(bench);
}

/// Without verification a leader takes batches of transactions that no coordinator knows.
fn hanging(transcript: &mut Transcript<'_>, admin: &Admin) {
    let verify = |value| {
        let set = admin.set_brokers_config("transaction.partition.verification.enable", value);
        set.expect("the setting is dynamic");
    };
    verify(Some("false"));
    for producer in [7_000_001, 7_000_002].map(ProducerId) {
        Writer { admin, id: TransactionalId("lost".into()), producer }.write();
    }
    verify(None);
    transcript.run_all(
        TOOL,
        &[
            "find-hanging --broker-id 1",
            "find-hanging --topic ledger --max-transaction-timeout 120",
            "abort --topic ledger --partition 0 --start-offset 99",
            "abort --topic ledger --partition 0 --start-offset 5",
            "find-hanging --topic ledger --partition 0",
            "abort --topic ledger --partition 0 --producer-id 7000002 --producer-epoch 0 \
         --coordinator-epoch 3",
            "abort --topic ledger --partition 0 --producer-id 7000002 --producer-epoch 0 \
         --coordinator-epoch 2",
            "find-hanging --topic ledger",
        ],
    );
}

fn dumps(bench: &mut Bench) {
    // A running broker has its files at their full size.
    bench.cluster.stop(1);
    let dumps = [
        ("dump-transaction-index", "ledger-0", "txnindex", ""),
        ("dump-transaction-markers", "ledger-0", "log", "--deep-iteration"),
        ("dump-transaction-state", "__transaction_state-0", "log", "--transaction-log-decoder"),
    ]
    .map(|(case, partition, ending, option)| {
        let file = bench.cluster.node(1).partition(partition).join(format!("{:020}.{ending}", 0));
        let file = file.display().to_string();
        let mut printed = bench.run_bare("kafka-dump-log.sh", &["--files", &file, option]);
        printed.output = printed.output.lines().filter_map(dumped).collect();
        (case, format!("kafka-dump-log.sh --files {file} {option}"), printed)
    });
    bench.cluster.restart(1);
    bench.cluster.wait_known();
    for (case, command, printed) in dumps {
        bench.same_text(case, &command, &printed);
    }
}

/// Leaves out how records are batched, and hides times, sizes and producer ids.
fn dumped(line: &str) -> Option<String> {
    if line.starts_with("baseOffset:") {
        return None;
    }
    let mut line = line.to_owned();
    for name in ["CreateTime: ", "valueSize: ", "producerId: ", "roducerId\":", "TimestampMs\":"] {
        let parts =
            line.split(name).map(|part| part.trim_start_matches(|c: char| c.is_ascii_digit()));
        line = parts.collect::<Vec<_>>().join(&format!("{name}N"));
    }
    // What docs/reference/files.md says of `__transaction_state`.
    line = line.replace(r#""previousProducerId":N,"#, "");
    if line.contains(r#""transactionStatus":0"#) {
        line = line.replace("N-1", "N").replace(r#","clientTransactionVersion":2"#, "");
    }
    Some(line + "\n")
}

/// Sorts the rows of a table, and hides times and producer ids.
fn table(output: &str) -> String {
    let mut lines = output.lines().map(|line| line.trim_end().split('\t').map(str::trim));
    let Some(head) = lines.next().map(Vec::from_iter) else {
        return String::new();
    };
    let varies = |column: &str| {
        ["ProducerId", "Timestamp", "StartTime", "Duration"]
            .iter()
            .any(|part| column.contains(part))
    };
    let rows = lines.map(|row| {
        let cells = row.zip(&head).map(|(cell, column)| {
            if varies(column) && cell.parse::<u64>().is_ok() { "N" } else { cell }
        });
        cells.collect::<Vec<_>>().join(" ") + "\n"
    });
    let mut rows: Vec<String> = rows.collect();
    rows.sort();
    head.join(" ") + "\n" + &rows.concat()
}

/// A transactional producer with epoch 0 that speaks the versions before KIP-890.
struct Writer<'a> {
    admin: &'a Admin,
    id: TransactionalId,
    producer: ProducerId,
}

impl<'a> Writer<'a> {
    fn init(admin: &'a Admin, id: &'static str) -> Writer<'a> {
        let find = FindCoordinatorRequest::default().with_key(id.into()).with_key_type(1);
        ask(admin, &find, |answer| answer.error_code);
        let id = TransactionalId(id.into());
        let request = InitProducerIdRequest::default()
            .with_transactional_id(Some(id.clone()))
            .with_transaction_timeout_ms(600_000);
        Writer { admin, id, producer: ask(admin, &request, |answer| answer.error_code).producer_id }
    }

    fn begin(&self) {
        let topic = AddPartitionsToTxnTopic::default()
            .with_name(TopicName(TOPIC.into()))
            .with_partitions(vec![0]);
        let request = AddPartitionsToTxnRequest::default()
            .with_v3_and_below_transactional_id(self.id.clone())
            .with_v3_and_below_producer_id(self.producer)
            .with_v3_and_below_topics(vec![topic]);
        ask(self.admin, &request, |answer| {
            answer.results_by_topic_v3_and_below[0].results_by_partition[0].partition_error_code
        });
        self.write();
    }

    /// Writes one record that is an hour old, so that `find-hanging` looks at its transaction.
    fn write(&self) {
        let time = UNIX_EPOCH.elapsed().expect("it is after 1970") - MINUTE * 60;
        let records = batch::transactional(&[b"entry"], self.producer.0, time.as_millis() as i64);
        let partition = PartitionProduceData::default().with_records(Some(records.into()));
        let topic = TopicProduceData::default()
            .with_name(TopicName(TOPIC.into()))
            .with_partition_data(vec![partition]);
        let request = ProduceRequest::default()
            .with_transactional_id(Some(self.id.clone()))
            .with_acks(-1)
            .with_timeout_ms(30_000)
            .with_topic_data(vec![topic]);
        ask(self.admin, &request, |answer| answer.responses[0].partition_responses[0].error_code);
    }

    fn end(&self, commit: bool) {
        let request = EndTxnRequest::default()
            .with_transactional_id(self.id.clone())
            .with_producer_id(self.producer)
            .with_committed(commit);
        ask(self.admin, &request, |answer| answer.error_code);
    }
}

/// Repeats a request in version 3 until its answer has no error.
fn ask<R: Request>(admin: &Admin, request: &R, error: fn(&R::Response) -> i16) -> R::Response {
    wait::until(&format!("API {} to succeed", R::KEY), MINUTE, || {
        let answer = admin.ask(request, 3)?;
        match error(&answer) {
            0 => Ok(answer),
            code => Err(format!("error {code}")),
        }
    })
}

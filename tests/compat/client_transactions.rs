//! Transactions of four stock clients, over three partitions with a leader each.
//!
//! Each client plays the same story. Every transaction writes one word to all partitions, and moves
//! a group's offset in an input topic to the transaction's number:
//!
//! 1. `committed` is committed.
//! 2. `aborted` is aborted.
//! 3. `fenced` is still open when a second producer takes the transactional id.
//! 4. `last` is committed by the second producer.

use millrace_tests::load::send_one;

use crate::Case;
use crate::bench::Bench;
use crate::programs::Client;

pub const CASES: &[Case] = &[
    ("transactions_of_java", |bench| check(bench, Client::Java)),
    ("transactions_of_librdkafka", |bench| check(bench, Client::Librdkafka)),
    ("transactions_of_franz_go", |bench| check(bench, Client::FranzGo)),
    ("transactions_of_kafka_python", |bench| check(bench, Client::KafkaPython)),
];

/// The group's offset after each transaction, then `partition@offset=word` as consumers see it.
/// Markers take the odd offsets.
const EXPECTED: &str = "\
offset 1
offset 1
the first producer is fenced
offset 1
offset 4
read_committed 0@0=committed 0@6=last 1@0=committed 1@6=last 2@0=committed 2@6=last
read_uncommitted \
0@0=committed 0@2=aborted 0@4=fenced 0@6=last \
1@0=committed 1@2=aborted 1@4=fenced 1@6=last \
2@0=committed 2@2=aborted 2@4=fenced 2@6=last
";

fn check(bench: &mut Bench, client: Client) {
    let name = format!("once-{client:?}");
    let input = format!("{name}-input");
    bench.make_spread_topic(&name, 3);
    bench.make_spread_topic(&input, 1);
    let brokers = bench.bootstrap();
    for offset in 0..4 {
        assert_eq!(send_one(&brokers, &input, 0, b"input", "all"), Ok(offset));
    }
    assert_eq!(client.run(bench, "Transactions", &[&brokers, &name]), EXPECTED);
}

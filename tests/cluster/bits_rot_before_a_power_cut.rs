//! All brokers die at once, and on the disk of one a bit at the end of its log has changed. It
//! finds the damaged batch when it starts, and knows that it was committed. So it leaves the ISR,
//! and fetches the segment again from the others. If the journal still holds the batch, the replay
//! repairs the segment instead. (R26)

use std::fs;
use std::time::Duration;

use millrace_testkit::replicas::end_of_batch;
use millrace_testkit::{Options, wait};
use millrace_tests::run::TOPIC;
use millrace_tests::{Run, Workload, stored};

const MINUTE: Duration = Duration::from_secs(60);
const FOUND: &str = "a batch is damaged; check the disk";
const RESTORED: &str = "restored records from the journal";

#[test]
fn without_a_journal() {
    let options = Options::three().with("millrace.log.journal.bytes", "0");
    let said = output_after_damage("bits rot without a journal", options);
    assert!(said.contains(FOUND), "{said}");
}

/// A batch is in the journal only if its commit has written to several logs, which depends on timing.
#[test]
fn with_a_journal() {
    let said = output_after_damage("bits rot with a journal", Options::three());
    assert!(said.contains(FOUND) != said.contains(RESTORED), "{said}");
}

/// Asserts that no record is lost, and returns what the damaged broker has logged since its restart.
fn output_after_damage(name: &str, options: Options) -> String {
    let options = options
        .with("log.flush.offset.checkpoint.interval.ms", "3600000")
        .with("replica.high.watermark.checkpoint.interval.ms", "200");
    let workload = Workload { partitions: 3, ..Workload::default() };
    let mut run = Run::start(name, &options, &workload);
    let victim = run.cluster.leader_of(TOPIC, 0);
    let data = run.cluster.node(victim).data().to_owned();
    let segment = data.join(format!("{TOPIC}-0/00000000000000000000.log"));
    wait::until("the checkpoint of high watermarks", MINUTE, || {
        match stored::high_watermark(&data, TOPIC, 0) {
            now if now > 40 => Ok(()),
            now => Err(format!("it is {now}")),
        }
    });
    run.strike_all(|cluster| {
        let ids = cluster.ids();
        for id in &ids {
            cluster.kill(*id);
        }
        let mut bytes = fs::read(&segment).expect("it is there");
        // The broker remembers that this batch was committed. Damage in a later one may be a torn write.
        let committed = stored::high_watermark(&data, TOPIC, 0) - 1;
        let end = end_of_batch(&bytes, committed).expect("the segment has batches");
        bytes[end - 1] ^= 0x10;
        fs::write(&segment, &bytes).expect("it can be written");
        // It is the first to come back.
        cluster.node_mut(victim).start();
        for id in ids.iter().filter(|id| **id != victim) {
            cluster.node_mut(*id).start();
        }
        for id in &ids {
            cluster.wait_started(*id);
        }
    });
    run.wait_progress(MINUTE);
    run.cluster.wait_in_sync(TOPIC, MINUTE);
    let said = run.cluster.node(victim).output();
    run.finish().expect_sound();
    said
}

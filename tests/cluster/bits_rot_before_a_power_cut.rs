//! All brokers die at once, and on the disk of one a bit at the end of its log has changed. It
//! finds the damaged batch when it starts, and knows that it was committed. So it leaves the ISR,
//! and fetches the segment again from the others. (R26)

use std::fs;
use std::time::Duration;

use millrace_testkit::replicas::end_of_batch;
use millrace_testkit::{Options, wait};
use millrace_tests::run::TOPIC;
use millrace_tests::{Run, Workload, stored};

const MINUTE: Duration = Duration::from_secs(60);

#[test]
fn bits_rot_before_a_power_cut() {
    let options = Options::three()
        .with("log.flush.offset.checkpoint.interval.ms", "3600000")
        .with("replica.high.watermark.checkpoint.interval.ms", "200");
    let workload = Workload { partitions: 3, ..Workload::default() };
    let mut run = Run::start("bits rot before a power cut", &options, &workload);
    let victim = run.cluster.leader_of(TOPIC, 0);
    let data = run.cluster.node(victim).data().to_owned();
    // The first half of the file is committed, and the broker remembers that.
    run.wait_progress(MINUTE);
    let segment = data.join(format!("{TOPIC}-0/00000000000000000000.log"));
    let rotten = fs::metadata(&segment).expect("it is there").len() / 2;
    let before = stored::high_watermark(&data, TOPIC, 0);
    wait::until("the checkpoint of high watermarks", MINUTE, || {
        match stored::high_watermark(&data, TOPIC, 0) {
            now if now > before + 20 => Ok(()),
            now => Err(format!("{now}, was {before}")),
        }
    });
    run.strike_all(|cluster| {
        let ids = cluster.ids();
        for id in &ids {
            cluster.kill(*id);
        }
        let mut bytes = fs::read(&segment).expect("it is there");
        let place = usize::try_from(rotten).expect("a small file");
        let end = end_of_batch(&bytes, place).expect("half of it is whole");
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
    let sentence = "a batch is damaged; check the disk";
    run.finish().expect_sound();
    assert!(said.contains(sentence), "{said}");
}

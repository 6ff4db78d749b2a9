//! The first segment of a log is gone. A deletion may explain that, and otherwise it is damage.

use std::path::Path;
use std::time::Duration;

use millrace_model::Offset;

use crate::contradictions::{Stop, remove_all, restart, write};
use crate::dormant::{Machine, put_to_sleep};
use crate::seal::put_back;
use crate::support::simulate;

const FOLDER: &str = "/data/t-0";
const FIRST: &str = "00000000000000000000";

/// Retention may remove a segment while its log falls asleep.
#[test]
fn a_wake_misses_no_deleted_segment_that_its_row_has_counted() {
    simulate(async {
        let machine = Machine::new().await;
        let log = write(&machine, &[1; 2]).await;
        let end = log.bounds().log_end;
        log.advance_log_start(end);
        while log.durable_log_start() < end {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        put_to_sleep(&machine.store, &log).await.unwrap();
        assert!(machine.names(FOLDER).contains(&format!("{FIRST}.log")), "the row counts it");
        remove_all(&machine, FOLDER, FIRST);
        put_back(&machine, &vec![(format!("{FOLDER}/{:020}.log", end.0), Vec::new())], "");

        let log = machine.wake(0).await.unwrap();
        assert_eq!((log.bounds().log_start, log.bounds().log_end), (end, end));
        assert_eq!(log.damaged_from(), None);
    });
}

/// Compaction renames a segment as Kafka's deletion does. The marks of segments show that Kafka has not run.
#[test]
fn a_segment_that_is_lost_in_a_compaction_does_not_pass_for_one_that_kafka_deleted() {
    simulate(async {
        let machine = Machine::new().await;
        write(&machine, &[1; 6]).await;
        let lose_files = |machine: &Machine| {
            remove_all(machine, FOLDER, ".millrace-end");
            let segment = Path::new(FOLDER).join(format!("{FIRST}.log"));
            machine.host.disk.rename(&segment, &segment.with_extension("log.deleted")).unwrap();
        };
        let machine = restart(machine, Stop::LateKill, lose_files).await;
        let log = machine.wake(0).await.unwrap();
        assert_eq!(log.bounds().log_start, Offset::ZERO);
        assert_eq!(log.damaged_from(), Some(Offset::ZERO));
    });
}

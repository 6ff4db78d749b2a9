//! Compares the replicas of one partition batch by batch.

use bytes::Bytes;
use millrace_model::{BrokerId, Offset};
use millrace_protocol::batch;

/// What one replica has answered.
pub(super) struct Fetched {
    pub(super) broker: BrokerId,
    pub(super) high_watermark: Offset,
    pub(super) batches: Bytes,
}

/// A batch on one replica.
#[derive(Clone, Copy, Debug)]
pub(super) struct Batch {
    pub(super) broker: BrokerId,
    pub(super) last_offset: Offset,
    pub(super) checksum: u32,
}

/// Compares as many committed batches as every replica has sent, and returns the offset after them.
/// `differ` gets each batch that is not that of the first replica, after the first replica's.
///
/// # Errors
/// If the bytes of a batch do not have the checksum in its header.
pub(super) fn compare(
    replicas: &[Fetched],
    from: Offset,
    mut differ: impl FnMut([Batch; 2]),
) -> Result<Offset, String> {
    let logs = replicas.iter().map(committed_batches).collect::<Result<Vec<_>, _>>()?;
    let mut next = from;
    for place in 0..logs.iter().map(Vec::len).min().unwrap_or(0) {
        let first = logs[0][place];
        for other in logs.iter().map(|log| log[place]) {
            if (other.last_offset, other.checksum) != (first.last_offset, first.checksum) {
                differ([first, other]);
            }
        }
        next = first.last_offset.next();
    }
    Ok(next)
}

fn committed_batches(replica: &Fetched) -> Result<Vec<Batch>, String> {
    let broker = replica.broker;
    let mut committed = Vec::new();
    // The last batch of a fetch may be cut off.
    for raw in batch::batches(&replica.batches).map_while(Result::ok) {
        let header = batch::check_crc(raw.bytes).map_err(|error| {
            format!(
                "the batch of replica {broker} at offset {} is damaged: {error}",
                raw.base_offset()
            )
        })?;
        if header.last_offset() < replica.high_watermark {
            committed.push(Batch {
                broker,
                last_offset: header.last_offset(),
                checksum: header.crc,
            });
        }
    }
    Ok(committed)
}

#[cfg(test)]
mod tests {
    use millrace_model::Timestamp;
    use millrace_protocol::batch::{BatchBuilder, BatchOptions};

    use super::*;

    /// Builds a replica's answer. Each word of `log` is a batch, each letter a record. The high
    /// watermark is 4.
    fn replica(log: &str) -> Fetched {
        let mut bytes = Vec::new();
        let mut base_offset = Offset::ZERO;
        for word in log.split_whitespace() {
            let mut builder = BatchBuilder::new(BatchOptions { base_offset, ..Default::default() });
            word.bytes().for_each(|letter| builder.push(Timestamp(1), None, Some(&[letter]), &[]));
            bytes.extend(builder.build().unwrap());
            base_offset = base_offset.plus(word.len() as i64);
        }
        Fetched { broker: BrokerId(1), high_watermark: Offset(4), batches: bytes.into() }
    }

    fn check(logs: [&str; 3], next: i64, differences: &[[i64; 2]]) {
        let mut found = Vec::new();
        let note = |pair: [Batch; 2]| found.push(pair.map(|batch| batch.last_offset.get()));
        assert_eq!(compare(&logs.map(replica), Offset::ZERO, note), Ok(Offset(next)), "{logs:?}");
        assert_eq!(found, differences, "{logs:?}");
    }

    #[test]
    fn committed_batches_that_all_replicas_have_are_compared() {
        check(["ab cd e", "ab cd x", "ab cd e"], 4, &[]);
        check(["ab cd", "ab", "ab cd"], 2, &[]);
        check(["ab", "ab", ""], 0, &[]);
        check(["ab cd", "ab cd", "ax cd"], 4, &[[1, 1]]);
        check(["ab", "a b", "ab"], 2, &[[1, 0]]);
    }

    #[test]
    fn a_flipped_bit_behind_an_equal_checksum_is_found() {
        let mut bytes = replica("ab").batches.to_vec();
        *bytes.last_mut().unwrap() ^= 1;
        let replicas = [replica("ab"), Fetched { batches: bytes.into(), ..replica("") }];
        assert!(compare(&replicas, Offset::ZERO, drop).unwrap_err().contains("is damaged"));
    }
}

//! A process with keys writes no record's value and no metadata readably, into any file. In processes
//! without keys the same search must find them.

use super::{Invariant, View};
use crate::book::Book;
use crate::cluster::Cluster;
use crate::encryption::Encryption;
use crate::workload::tiers::KNOWN_VALUE;

/// The metadata has this in the registration of each broker.
const LISTENER: &[u8] = b"PLAINTEXT";

/// So many bytes of a value are no chance.
const RUN: usize = 14;

/// The check.
pub struct Check(pub Encryption);

impl Invariant for Check {
    fn watch(&mut self, _: &View) -> Vec<String> {
        let places = std::mem::take(&mut self.0.writes.lock().readable);
        places.iter().map(|place| format!("a known value is written to {place}")).collect()
    }

    fn judge(&mut self, _: &Cluster, _: &Book) -> Vec<String> {
        let is_blind = self.0.begins_plain && self.0.writes.lock().plain_values == 0;
        Vec::from_iter(is_blind.then(|| "the search finds no value in plain files".to_owned()))
    }
}

/// Whether these bytes show a listener, a value of tiers or of churn (one byte many times), or a value of
/// the ordinary producers (`PRODUCER:SEQUENCE:` and letters).
pub fn has_known_value(bytes: &[u8]) -> bool {
    bytes.windows(RUN).any(|run| match run {
        [b'0'..=b'9', b':', letters @ ..] => letters.iter().all(u8::is_ascii_lowercase),
        // Numbers are padded with these two, and text files have spaces and tabs.
        [0 | 0xff | b' ' | b'\t', ..] => false,
        [b'0', ..] if is_empty_seal(bytes) => false,
        _ => {
            run.iter().all(|byte| *byte == run[0])
                || [LISTENER, KNOWN_VALUE].iter().any(|known| run.starts_with(known))
        }
    })
}

/// Whether this is the seal of a directory without logs. Its fourth word, the digest, is all zeros.
fn is_empty_seal(bytes: &[u8]) -> bool {
    let mut words = bytes.split(u8::is_ascii_whitespace);
    words.next() == Some(b"0") && words.nth(2) == Some(b"0000000000000000")
}

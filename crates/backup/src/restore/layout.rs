//! The batches of a restored log, from offset 0 and without gaps.
//!
//! The saved batches come in pieces: one for each file, and a last one that aborts the open
//! transactions. One filler takes all offsets between two batches with records, also across pieces:
//! some clients fail at two empty batches in a row.

use std::collections::BTreeMap;

use bytes::{Bytes, BytesMut};
use millrace_model::{Offset, ProducerEpoch, ProducerId, Timestamp};
use millrace_protocol::batch::restored::{MAX_SPAN, abort_marker, detached, filler};
use millrace_protocol::batch::{self, BatchHeader};

use crate::limits::REQUEST_BYTES;
use crate::manifest::Partition;

/// The log that a saved partition becomes.
pub struct Layout<'a> {
    pub saved: &'a Partition,
    /// The timestamp of the added markers.
    pub time: Timestamp,
}

/// The end of a log that is being restored.
pub struct LogEnd {
    offset: Offset,
    /// Whether the log had batches already. Any producer may have an open transaction in them.
    is_resumed: bool,
    /// Whether the producers of later batches have an open transaction.
    is_open: BTreeMap<ProducerId, bool>,
}

impl LogEnd {
    /// A log that ends at `offset`.
    pub fn at(offset: i64) -> LogEnd {
        LogEnd { offset: Offset(offset), is_resumed: offset > 0, is_open: BTreeMap::new() }
    }

    /// Whether the log needs the next saved batch. Of the empty ones it needs only a marker that ends a
    /// transaction with records. An earlier snapshot may have saved those before compaction.
    fn takes(&mut self, header: &BatchHeader) -> bool {
        let has_records = header.record_count > 0;
        if header.is_control() {
            let was_open = self.is_open.insert(header.producer_id, false);
            return has_records || was_open.unwrap_or(self.is_resumed);
        }
        if has_records && header.is_transactional() {
            self.is_open.insert(header.producer_id, true);
        }
        has_records
    }
}

impl Layout<'_> {
    /// The end of the complete log.
    pub fn end(&self) -> i64 {
        self.saved.end + self.saved.open_transactions.len() as i64
    }

    /// The number of the piece that holds an offset.
    pub fn piece_of(&self, offset: i64) -> usize {
        self.saved.files.partition_point(|file| file.end <= offset)
    }

    /// The piece of a file with this content; `None` if the content does not fit its place.
    pub fn piece(&self, number: usize, content: &[u8]) -> Option<Bytes> {
        let mut next = self.start_of(number);
        let end = self.start_of(number + 1);
        let mut piece = BytesMut::with_capacity(content.len());
        for batch in batch::batches(content) {
            let bytes = batch.ok()?.bytes;
            let header = batch::check_crc(bytes).ok()?;
            if header.next_offset().get() <= self.saved.start {
                continue;
            }
            if ![next, header.base_offset, header.last_offset(), end].is_sorted() {
                return None;
            }
            piece.extend_from_slice(&detached(&header, bytes));
            next = header.next_offset();
        }
        (next == end).then(|| piece.freeze())
    }

    /// The piece behind the files. No coordinator knows the open transactions, so without a marker
    /// they would hold `read_committed` consumers back for ever.
    pub fn last_piece(&self) -> Bytes {
        let mut piece = BytesMut::new();
        for ((id, (epoch, _)), offset) in self.saved.open_transactions.iter().zip(self.saved.end..)
        {
            let marker =
                abort_marker(Offset(offset), ProducerId(*id), ProducerEpoch(*epoch), self.time);
            piece.extend_from_slice(&marker);
        }
        piece.freeze()
    }

    /// The batches by which the piece of this number continues `log`, fillers included. Moves `log`
    /// behind them.
    pub fn continuation(&self, log: &mut LogEnd, number: usize, piece: &[u8]) -> Bytes {
        let mut batches = BytesMut::with_capacity(piece.len());
        let mut position = 0;
        for header in headers(piece) {
            if header.base_offset >= log.offset && log.takes(&header) {
                batches.extend_from_slice(&filler(log.offset, header.base_offset));
                batches.extend_from_slice(&piece[position..][..header.size]);
                log.offset = header.next_offset();
            }
            position += header.size;
        }
        if number >= self.saved.files.len() {
            batches.extend_from_slice(&filler(log.offset, Offset(self.end())));
            log.offset = Offset(self.end());
        }
        batches.freeze()
    }

    fn start_of(&self, number: usize) -> Offset {
        Offset(self.saved.files[..number].last().map_or(0, |file| file.end))
    }
}

/// The headers of a piece's batches.
pub fn headers(piece: &[u8]) -> impl Iterator<Item = BatchHeader> {
    batch::batches(piece).map_while(|batch| batch.ok()?.header().ok())
}

/// The batches of a continuation from an offset on that fit one request, and the offset behind them.
pub fn next_request(piece: &[u8], from: i64) -> Option<(&[u8], i64)> {
    let mut skipped = 0;
    let mut size = 0;
    let mut end = from;
    for header in headers(piece) {
        let next = header.next_offset().get();
        if next <= from {
            skipped += header.size;
        } else if size == 0 || (size + header.size <= REQUEST_BYTES && next - from <= MAX_SPAN) {
            size += header.size;
            end = next;
        } else {
            break;
        }
    }
    (size > 0).then(|| (&piece[skipped..skipped + size], end))
}

#[cfg(test)]
mod tests {
    use millrace_protocol::batch::restored::{RestoredBatches, is_filler};
    use millrace_protocol::batch::{BatchBuilder, BatchOptions};

    use super::*;
    use crate::manifest::DataFile;

    const FAR: i64 = 1_000_000_000_000;

    /// Two records of producer 7.
    fn pair(offset: i64, transactional: bool, value_bytes: usize) -> Vec<u8> {
        let base_offset = Offset(offset);
        let producer_id = ProducerId(7);
        let options =
            BatchOptions { base_offset, producer_id, transactional, ..Default::default() };
        let mut batch = BatchBuilder::new(options);
        for _ in 0..2 {
            batch.push(Timestamp(5), None, Some(&vec![1; value_bytes]), &[]);
        }
        batch.build().unwrap().to_vec()
    }

    /// What is appended to a log that ends at `end`, piece by piece.
    fn continuations(layout: &Layout<'_>, files: &[Vec<u8>], end: i64) -> Vec<Bytes> {
        let mut log = LogEnd::at(end);
        let piece = |number| match files.get(number) {
            Some(content) => layout.piece(number, content).unwrap(),
            None => layout.last_piece(),
        };
        let numbers = layout.piece_of(end)..=files.len();
        numbers.map(|number| layout.continuation(&mut log, number, &piece(number))).collect()
    }

    /// Each letter of `files` takes two offsets: `r` records, `t` those of a transaction, `e` an empty
    /// batch, `m` an emptied marker, `.` a gap. `expected` has `-` for a filler.
    fn check(files: &str, end: i64, expected: &str) {
        let mut saved = Partition::default();
        let mut contents = Vec::new();
        for file in files.split(' ') {
            let mut content = Vec::new();
            for letter in file.chars() {
                let whole = pair(saved.end, "tm".contains(letter), 1);
                let mut header = BatchHeader::parse(&whole).unwrap();
                header.attributes |= if letter == 'm' { 0x20 } else { 0 };
                match letter {
                    'r' | 't' => content.extend(whole),
                    'e' | 'm' => content.extend(batch::emptied(&header)),
                    _ => {}
                }
                saved.end += 2;
            }
            saved.files.push(DataFile { end: saved.end, ..DataFile::default() });
            contents.push(content);
        }
        let layout = Layout { saved: &saved, time: Timestamp(9) };
        let log = continuations(&layout, &contents, end).concat();
        assert_eq!(RestoredBatches::validate(log[..].into()).unwrap().first_offset().get(), end);
        assert_eq!(headers(&log).last().unwrap().next_offset().get(), saved.end);
        let letters = headers(&log).map(|header| match header {
            _ if is_filler(&header) => '-',
            _ if header.is_control() => 'm',
            _ if header.record_count == 0 => 'e',
            _ if header.is_transactional() => 't',
            _ => 'r',
        });
        assert_eq!(String::from_iter(letters), expected, "{files} from {end}");
    }

    #[test]
    fn one_filler_spans_gaps_and_empty_batches() {
        check("r.e.rr", 0, "r-rr");
        check(".er.e .e .m.r", 0, "-r-r");
        check("r.e ee", 0, "r-");
        check("r.e .e.r", 2, "-r");
        check("r.e .e.r", 6, "-r");
    }

    #[test]
    fn an_emptied_marker_stays_if_its_transaction_may_have_records() {
        check("t m.mr", 0, "tm-r");
        check("t m.mr", 2, "m-r");
    }

    #[test]
    fn a_leader_takes_every_request_of_a_log_with_gaps() {
        let content =
            [pair(FAR, false, 1), pair(FAR + 2, false, REQUEST_BYTES), pair(2 * FAR, true, 1)];
        let saved = Partition {
            start: FAR + 3,
            end: 2 * FAR + 2,
            open_transactions: [(7, (0, 2 * FAR))].into(),
            files: vec![DataFile { end: 2 * FAR + 2, ..DataFile::default() }],
            ..Partition::default()
        };
        let layout = Layout { saved: &saved, time: Timestamp(9) };
        let pieces = continuations(&layout, &[content.concat()], 0);
        let mut end = 0;
        let mut seen = Vec::new();
        while let Some((batches, next)) = next_request(&pieces[layout.piece_of(end)], end) {
            let valid = RestoredBatches::validate(batches.into()).unwrap();
            assert_eq!(valid.first_offset().get(), std::mem::replace(&mut end, next));
            let filled = headers(batches).filter(|header| header.record_count > 0);
            seen.extend(filled.map(|header| (header.base_offset.get(), header.producer_id.get())));
        }
        let id = (1 << 62) + 7;
        assert_eq!(seen, [(FAR + 2, -1), (2 * FAR, id), (2 * FAR + 2, id)]);
        assert_eq!(end, layout.end());
        assert_eq!(layout.piece(0, &content[..2].concat()), None);
        assert_eq!(layout.piece(0, &content.concat().repeat(2)), None);
    }

    #[test]
    fn a_leader_refuses_what_no_restore_sends() {
        let gap = |from, to| filler(Offset(from), Offset(to)).to_vec();
        let two = pair(0, false, 1);
        let narrow = BatchHeader { last_offset_delta: 0, ..BatchHeader::parse(&two).unwrap() };
        for (bytes, expected) in [
            (Vec::new(), "cut off"),
            ([gap(0, 5), vec![0]].concat(), "cut off"),
            ([&gap(0, 5)[..60], &[1]].concat(), "crc"),
            ([gap(0, 5), gap(6, 9)].concat(), "begins at offset 6"),
            (gap(-1, 5), "out of range"),
            (gap(i64::MAX - 1, i64::MAX), "out of range"),
            (gap(0, MAX_SPAN + 1), "out of range"),
            (pair(0, false, 1), "producer id 7"),
            (pair(0, true, 1), "producer id 7"),
            (detached(&narrow, &two).to_vec(), "out of order"),
        ] {
            let refusal = RestoredBatches::validate(bytes[..].into()).unwrap_err();
            assert!(refusal.message.contains(expected), "{refusal}");
        }
    }
}

//! The partitions of an image: rows sorted by id, in chunks that are copied when they are written.
//!
//! A row takes 16 bytes and its id 20. A change of all rows is one pass over memory, and leaves the
//! ids shared with the older image.

use std::cell::Cell;
use std::cmp::Ordering;
use std::sync::Arc;

use millrace_model::PartitionId;

use super::delta::Changed;
use crate::partition::Partition;

/// A change of one row copies its chunk and the list of all chunks. At a million rows this length makes
/// the two about equally long.
const MAX_CHUNK_ROWS: usize = 512;

/// A chunk grows by this many rows, since doubling would waste half of its memory.
const CHUNK_GROWTH: usize = 16;

/// A look-up tries this many rows from [`LAST_FOUND`] on before it searches.
const LOOK_AHEAD: usize = 16;

thread_local! {
    /// The chunk and the place where this thread has found its last row, in whichever image. Work on
    /// many partitions goes by rising id, and asks for each several times. No result depends on this.
    static LAST_FOUND: Cell<(usize, usize)> = const { Cell::new((0, 0)) };
}

#[derive(Clone, Debug, Default)]
pub(super) struct Rows {
    chunks: Arc<Vec<Chunk>>,
    len: usize,
    /// Replaced whenever a partition is added or removed, or gets other replicas or directories.
    placement: Arc<()>,
}

/// Never empty.
#[derive(Clone, Debug)]
struct Chunk {
    first: PartitionId,
    ids: Arc<Vec<PartitionId>>,
    rows: Arc<Vec<Partition>>,
}

impl Chunk {
    fn new(ids: Vec<PartitionId>, rows: Vec<Partition>) -> Chunk {
        Chunk { first: ids[0], ids: Arc::new(ids), rows: Arc::new(rows) }
    }

    fn entries_from(&self, place: usize) -> impl Iterator<Item = (PartitionId, &Partition)> {
        self.ids[place..].iter().copied().zip(&self.rows[place..])
    }
}

impl Rows {
    /// `entries` must be sorted by id, with no id twice.
    pub fn from_sorted(entries: Vec<(PartitionId, Partition)>) -> Rows {
        let len = entries.len();
        let mut entries = entries.into_iter();
        let chunks = (0..len.div_ceil(MAX_CHUNK_ROWS)).map(|_| {
            let (ids, rows) = entries.by_ref().take(MAX_CHUNK_ROWS).unzip();
            Chunk::new(ids, rows)
        });
        Rows { chunks: Arc::new(chunks.collect()), len, placement: Arc::default() }
    }

    pub fn len(&self) -> usize {
        self.len
    }

    /// The number of the chunk in which `id` belongs, and its place there as a binary search gives it.
    fn locate(&self, id: PartitionId) -> (usize, Result<usize, usize>) {
        let (number, from) = LAST_FOUND.get();
        let ahead = self.chunks.get(number).and_then(|chunk| chunk.ids.get(from..));
        let mut ahead = ahead.unwrap_or_default().iter().take(LOOK_AHEAD);
        let found = match ahead.position(|known| *known == id) {
            Some(distance) => (number, Ok(from + distance)),
            None => self.search(id),
        };
        let (number, Ok(place) | Err(place)) = found;
        LAST_FOUND.set((number, place));
        found
    }

    fn search(&self, id: PartitionId) -> (usize, Result<usize, usize>) {
        let number = self.chunks.partition_point(|chunk| chunk.first <= id).saturating_sub(1);
        (number, self.chunks.get(number).map_or(Err(0), |chunk| chunk.ids.binary_search(&id)))
    }

    pub fn get(&self, id: PartitionId) -> Option<&Partition> {
        let (number, place) = self.locate(id);
        place.ok().map(|place| &self.chunks[number].rows[place])
    }

    /// If the caller changes replicas or directories, it must call [`Rows::note_placement`].
    pub fn get_mut(&mut self, id: PartitionId) -> Option<&mut Partition> {
        let (number, Ok(place)) = self.locate(id) else { return None };
        let chunk = &mut Arc::make_mut(&mut self.chunks)[number];
        Some(&mut Arc::make_mut(&mut chunk.rows)[place])
    }

    pub fn iter(&self) -> impl Iterator<Item = (PartitionId, &Partition)> {
        self.chunks.iter().flat_map(|chunk| chunk.entries_from(0))
    }

    /// The rows whose ids are at least `first`.
    pub fn iter_from(&self, first: PartitionId) -> impl Iterator<Item = (PartitionId, &Partition)> {
        let (number, Ok(place) | Err(place)) = self.locate(first);
        let chunks = self.chunks[number..].iter().enumerate();
        chunks
            .flat_map(move |(later, chunk)| chunk.entries_from(if later == 0 { place } else { 0 }))
    }

    /// Adds a row that does not exist.
    pub fn insert(&mut self, id: PartitionId, row: Partition) {
        let (number, place) = self.locate(id);
        let place = place.expect_err("the caller checked that the partition is new");
        self.len += 1;
        self.note_placement();
        let chunks = Arc::make_mut(&mut self.chunks);
        let Some(chunk) = chunks.get_mut(number) else {
            chunks.push(Chunk::new(vec![id], vec![row]));
            return;
        };
        chunk.first = chunk.first.min(id);
        let ids = Arc::make_mut(&mut chunk.ids);
        let rows = Arc::make_mut(&mut chunk.rows);
        insert_sparingly(ids, place, id);
        insert_sparingly(rows, place, row);
        if ids.len() > MAX_CHUNK_ROWS {
            let half = ids.len() / 2;
            let upper = Chunk::new(ids.split_off(half), rows.split_off(half));
            ids.shrink_to_fit();
            rows.shrink_to_fit();
            chunks.insert(number + 1, upper);
        }
    }

    pub fn remove(&mut self, id: PartitionId) -> Option<Partition> {
        let (number, Ok(place)) = self.locate(id) else { return None };
        self.len -= 1;
        self.note_placement();
        let chunks = Arc::make_mut(&mut self.chunks);
        let chunk = &mut chunks[number];
        Arc::make_mut(&mut chunk.ids).remove(place);
        let row = Arc::make_mut(&mut chunk.rows).remove(place);
        match chunk.ids.first() {
            Some(first) => chunk.first = *first,
            None => drop(chunks.remove(number)),
        }
        Some(row)
    }

    /// Replaces each row for which `change` returns another. Chunks without such a row stay shared.
    pub fn rewrite(&mut self, change: impl Fn(&Partition) -> Option<Partition>) {
        for chunk in Arc::make_mut(&mut self.chunks) {
            if chunk.rows.iter().any(|row| change(row).is_some()) {
                let rows = chunk.rows.iter().map(|row| change(row).unwrap_or_else(|| row.clone()));
                chunk.rows = Arc::new(rows.collect());
            }
        }
    }

    pub fn note_placement(&mut self) {
        self.placement = Arc::default();
    }

    /// If true, both have the same partitions on the same replicas and directories.
    pub fn is_placed_as(&self, other: &Rows) -> bool {
        Arc::ptr_eq(&self.placement, &other.placement)
    }

    /// The rows that differ from these to `newer`, by id. Shared chunks are not read.
    pub fn differences<'a>(&'a self, newer: &'a Rows) -> Differences<'a> {
        if Arc::ptr_eq(&self.chunks, &newer.chunks) {
            return Differences::default();
        }
        let start = |rows: &'a Rows| Cursor { chunks: &rows.chunks, place: 0 };
        Differences { old: start(self), new: start(newer) }
    }
}

impl PartialEq for Rows {
    fn eq(&self, other: &Rows) -> bool {
        self.differences(other).next().is_none()
    }
}

fn insert_sparingly<T>(items: &mut Vec<T>, place: usize, item: T) {
    if items.len() == items.capacity() {
        items.reserve_exact(CHUNK_GROWTH);
    }
    items.insert(place, item);
}

#[derive(Default)]
pub(super) struct Differences<'a> {
    old: Cursor<'a>,
    new: Cursor<'a>,
}

/// A place in the first of the chunks that remain.
#[derive(Default)]
struct Cursor<'a> {
    chunks: &'a [Chunk],
    place: usize,
}

impl<'a> Cursor<'a> {
    fn id(&self) -> Option<PartitionId> {
        self.chunks.first().map(|chunk| chunk.ids[self.place])
    }

    fn take_row(&mut self) -> &'a Partition {
        let rows = &self.chunks[0].rows;
        let row = &rows[self.place];
        self.place += 1;
        if self.place == rows.len() {
            self.skip_chunk();
        }
        row
    }

    fn skip_chunk(&mut self) {
        *self = Cursor { chunks: &self.chunks[1..], place: 0 };
    }
}

impl<'a> Iterator for Differences<'a> {
    type Item = Changed<PartitionId, &'a Partition>;

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            if let ([old, ..], [new, ..]) = (self.old.chunks, self.new.chunks)
                && self.old.place == self.new.place
                && Arc::ptr_eq(&old.rows, &new.rows)
            {
                self.old.skip_chunk();
                self.new.skip_chunk();
                continue;
            }
            let (id, order) = match (self.old.id(), self.new.id()) {
                (Some(old), Some(new)) if old == new => (old, Ordering::Equal),
                (Some(old), Some(new)) => (old.min(new), old.cmp(&new)),
                (Some(old), None) => (old, Ordering::Less),
                (None, Some(new)) => (new, Ordering::Greater),
                (None, None) => return None,
            };
            let before = order.is_le().then(|| self.old.take_row());
            let after = order.is_ge().then(|| self.new.take_row());
            if before != after {
                return Some(Changed { id, before, after });
            }
        }
    }
}

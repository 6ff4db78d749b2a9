//! The invariants of a mirror. Each failure begins with the name of one.

use std::collections::BTreeSet;

use millrace_mirror::commands::Cut;
use millrace_model::special_timestamps::LATEST;

use super::Run;
use super::clients::{At, Content, Records};

pub const ONE_HISTORY: &str = "one history";
pub const LOSES_NOTHING: &str = "promotion loses nothing";
pub const NOTHING_FOREIGN: &str = "nothing foreign follows the cut";
pub const ONE_RECORD: &str = "no offset names two records";
pub const NO_SKIP: &str = "no group skips a record";
pub const STAYS: &str = "a moved group stays";
pub const GOES_ON: &str = "the mirror goes on";

/// This group stays at the source until the end.
pub const STAYING: &str = "staying";
/// This group moves early, though a forgotten instance goes on at the source.
pub const MOVING: &str = "moving";

/// What the applications know.
#[derive(Default)]
pub struct Ledger {
    pub serials: u32,
    /// The records that the source has acknowledged outside of transactions.
    pub acked: Records,
    /// The committed records that a consumer has read at the source.
    pub history: Content,
    /// The records of transactions that never tried to commit.
    pub aborted: BTreeSet<u32>,
    /// The records that were sent to the target.
    pub own: BTreeSet<u32>,
    /// The source may have deleted the records of partition 0 before this offset.
    pub deleted: i64,
    /// The largest position that a group has tried to commit at the source.
    pub position: i64,
    /// The position that [`MOVING`] has committed at the target.
    pub moved_to: Option<i64>,
}

impl Ledger {
    /// The first of `records` below `ends` that the source keeps and the mirror lacks.
    pub fn missing(&self, records: &Records, here: &Records, ends: [i64; 2]) -> Option<(i32, i64)> {
        let mut due = records.iter().filter(|((index, offset), _)| {
            *offset < ends[*index as usize] && (*index != 0 || *offset >= self.deleted)
        });
        due.find(|(place, serial)| here.get(place) != Some(serial)).map(|(place, _)| *place)
    }

    /// Compares the mirror below its ends with the history, which must have been read later.
    pub fn check_history(&self, here: &Content) -> Result<(), String> {
        for (place @ (index, offset), serial) in &here.records {
            let is_committed =
                self.history.records.get(place) == Some(serial) && !self.aborted.contains(serial);
            if *offset < here.ends[*index as usize] && !is_committed {
                return Err(format!(
                    "{ONE_HISTORY}: {place:?} has record {serial}, which the source did not commit there"
                ));
            }
        }
        if let Some(place) = self.missing(&self.history.records, &here.records, here.ends) {
            return Err(format!("{ONE_HISTORY}: the mirror lacks the record at {place:?}"));
        }
        if here.ends.iter().zip(self.history.ends).any(|(own, end)| *own > end) {
            return Err(format!(
                "{ONE_HISTORY}: the mirror ends at {:?}, the source at {:?}",
                here.ends, self.history.ends
            ));
        }
        Ok(())
    }

    /// Checks a topic that has ceased to be a mirror.
    pub fn check_cut(&self, here: Records, cuts: &[Cut]) -> Result<(), String> {
        let ends = [cuts[0].cut, cuts[1].cut];
        let mut behind =
            here.iter().filter(|((index, offset), _)| *offset >= ends[*index as usize]);
        if let Some((place, serial)) = behind.find(|(_, serial)| !self.own.contains(serial)) {
            return Err(format!("{NOTHING_FOREIGN}: {place:?} has record {serial} of the source"));
        }
        self.check_history(&Content { records: here, ends })
    }
}

impl Run {
    /// Adds what the source has committed to the history.
    pub(super) fn learn_history(&mut self) -> Result<Option<()>, String> {
        Ok(self.read(At::Source)?.map(|there| {
            self.ledger.history.records.extend(there.records);
            self.ledger.history.ends = there.ends;
        }))
    }

    /// Checks records and positions, if both clusters answer.
    pub(super) fn check(&mut self) -> Result<Option<()>, String> {
        let Some(here) = self.read(At::Target)? else { return Ok(None) };
        let Some(()) = self.learn_history()? else { return Ok(None) };
        self.ledger.check_history(&here)?;
        self.count("comparisons");
        self.check_groups()
    }

    pub(super) fn check_groups(&mut self) -> Result<Option<()>, String> {
        let Some(position) = self.position(At::Target, STAYING)? else { return Ok(None) };
        let Some(end) = self.offset(At::Target, LATEST)? else { return Ok(None) };
        if position > end.min(self.ledger.position) {
            return Err(format!(
                "{NO_SKIP}: its position {position} is beyond the end {end}, or beyond the source's"
            ));
        }
        match (self.ledger.moved_to, self.position(At::Target, MOVING)?) {
            (Some(own), Some(found)) if own != found => {
                Err(format!("{STAYS}: it has committed {own}, and is at {found}"))
            }
            (_, found) => Ok(found.map(drop)),
        }
    }
}

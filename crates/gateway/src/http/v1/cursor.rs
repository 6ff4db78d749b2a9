//! Where a reader goes on. The caller keeps it, so every gateway can go on from it.

use std::collections::BTreeMap;
use std::fmt;

use millrace_model::{Offset, TopicId};

/// Written as `TOPIC_ID~PARTITION.OFFSET~...`, which needs no escape in a URL.
#[derive(Debug, PartialEq, Eq)]
pub struct Cursor {
    /// Offsets mean nothing in a later topic of the same name.
    pub topic_id: TopicId,
    /// The next offset of each partition.
    pub next: BTreeMap<i32, Offset>,
}

impl Cursor {
    /// The cursor of a text, unless that is malformed.
    pub fn parse(text: &str) -> Option<Cursor> {
        let mut parts = text.split('~');
        let topic_id = TopicId(parts.next()?.parse().ok()?);
        let place = |part: &str| {
            let (partition, offset) = part.split_once('.').filter(|_| !part.contains('-'))?;
            Some((partition.parse().ok()?, Offset(offset.parse().ok()?)))
        };
        let next = parts.map(place).collect::<Option<BTreeMap<_, _>>>()?;
        (!next.is_empty()).then_some(Cursor { topic_id, next })
    }
}

impl fmt::Display for Cursor {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{}", self.topic_id.0)?;
        self.next.iter().try_for_each(|(index, next)| write!(out, "~{index}.{}", next.get()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cursor_survives_its_text_and_others_are_refused() {
        let next = [(0, Offset(7)), (11, Offset(i64::MAX))].into();
        let cursor = Cursor { topic_id: TopicId::default(), next };
        let text = cursor.to_string();
        assert_eq!(Cursor::parse(&text), Some(cursor));
        for wrong in ["", &text[..22], &text[1..], &format!("{text}~1"), &format!("{text}~1.-1")] {
            assert_eq!(Cursor::parse(wrong), None, "{wrong}");
        }
    }
}

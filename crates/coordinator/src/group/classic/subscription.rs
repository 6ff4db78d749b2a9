//! The topics that members of a classic group of consumers subscribe to.

use std::collections::BTreeSet;

use bytes::Bytes;
use millrace_protocol::{Decode, Reader};

use crate::wire::ConsumerProtocolSubscription;

/// The topics of all these subscriptions; `None` if one of them cannot be read. Only the part that
/// all versions have in common is read, so later versions can be read too.
pub(crate) fn subscribed_topics<'a>(
    subscriptions: impl Iterator<Item = &'a Bytes>,
) -> Option<BTreeSet<String>> {
    let mut topics = BTreeSet::new();
    for subscription in subscriptions {
        let mut reader = Reader::new(subscription);
        let version = reader.i16().ok()?;
        if version < 0 {
            return None;
        }
        topics.extend(ConsumerProtocolSubscription::decode(&mut reader, 0).ok()?.topics);
    }
    Some(topics)
}

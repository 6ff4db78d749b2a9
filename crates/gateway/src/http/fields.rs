//! Reads fields of requests in the forms that clients of other proxies send.

use std::marker::PhantomData;
use std::str::FromStr;

use base64::prelude::{BASE64_STANDARD_NO_PAD, BASE64_URL_SAFE_NO_PAD, Engine};
use bytes::Bytes;
use serde::de::{Error, IgnoredAny, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer};
use serde_json::value::RawValue;

use super::limits::MAX_WRITTEN_RECORDS;

/// A whole number, with or without quotes.
#[derive(Clone, Copy)]
pub struct Whole<N>(pub N);

impl<'de, N: FromStr> Deserialize<'de> for Whole<N> {
    fn deserialize<D: Deserializer<'de>>(given: D) -> Result<Whole<N>, D::Error> {
        let text = <&RawValue>::deserialize(given)?.get().trim_matches('"');
        text.parse().map(Whole).map_err(|_| D::Error::custom("expected a whole number"))
    }
}

/// The bytes of base64 in either alphabet, with or without padding.
pub fn from_base64(text: &str) -> Option<Bytes> {
    let text = text.trim_end_matches('=');
    let bytes =
        BASE64_STANDARD_NO_PAD.decode(text).or_else(|_| BASE64_URL_SAFE_NO_PAD.decode(text));
    bytes.ok().map(Bytes::from)
}

/// The first items of a list: one more than a request may have. An item takes far more memory than its text.
pub fn up_to_limit<'de, T: Deserialize<'de>, D: Deserializer<'de>>(
    list: D,
) -> Result<Vec<T>, D::Error> {
    struct FirstItems<T>(PhantomData<T>);

    impl<'de, T: Deserialize<'de>> Visitor<'de> for FirstItems<T> {
        type Value = Vec<T>;

        fn expecting(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
            formatter.write_str("a sequence")
        }

        fn visit_unit<E: Error>(self) -> Result<Vec<T>, E> {
            Ok(Vec::new())
        }

        fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<Vec<T>, A::Error> {
            let mut items = Vec::new();
            while items.len() <= MAX_WRITTEN_RECORDS {
                let Some(item) = list.next_element()? else { return Ok(items) };
                items.push(item);
            }
            while list.next_element::<IgnoredAny>()?.is_some() {}
            Ok(items)
        }
    }

    list.deserialize_any(FirstItems(PhantomData))
}

//! The name of a setting together with the kind of its values.
//!
//! The build makes a [`Key`] of each row of `properties.tsv` that is obeyed. A misspelt name, or a
//! setting without effect, therefore does not compile. A key can be read only as a type that holds every
//! value which its row allows. A number that may be negative becomes a size or a time by a
//! function whose name says what happens then, such as [`millis_or_zero`].

use std::fmt;
use std::marker::PhantomData;
use std::time::Duration;

use crate::valid::split_list;

/// A setting whose values are of the kind `K`. The kind is an `Option` if the default is null.
pub struct Key<K = ()> {
    /// The name as Kafka writes it.
    pub name: &'static str,
    kind: PhantomData<fn() -> K>,
}

impl<K> Key<K> {
    pub(crate) const fn new(name: &'static str) -> Key<K> {
        Key { name, kind: PhantomData }
    }

    /// The key without its kind, for a list of several settings. Its value can be read as text only.
    pub const fn untyped(self) -> Key {
        Key::new(self.name)
    }

    /// Reads a value that the key's row has checked. `None` is Kafka's null.
    pub fn read<'a, T>(self, value: Option<&'a str>) -> T
    where
        K: FitsIn<'a, T>,
    {
        K::read(value)
    }
}

impl<K> Clone for Key<K> {
    fn clone(&self) -> Key<K> {
        *self
    }
}

impl<K> Copy for Key<K> {}

impl<K> fmt::Display for Key<K> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name)
    }
}

/// A kind of setting of which the type `T` holds every value.
pub trait FitsIn<'a, T> {
    /// Reads a value that its row has checked. `None` is Kafka's null.
    fn read(value: Option<&'a str>) -> T;
}

/// Any text, the name of a class, or a password.
pub struct Text;

impl<'a> FitsIn<'a, &'a str> for Text {
    fn read(value: Option<&'a str>) -> &'a str {
        value.unwrap_or_default()
    }
}

/// Texts between commas.
pub struct List;

impl<'a> FitsIn<'a, Vec<&'a str>> for List {
    fn read(value: Option<&'a str>) -> Vec<&'a str> {
        split_list(value.unwrap_or_default())
    }
}

impl<'a, T, K: FitsIn<'a, T>> FitsIn<'a, Option<T>> for Option<K> {
    fn read(value: Option<&'a str>) -> Option<T> {
        value.map(|value| K::read(Some(value)))
    }
}

macro_rules! kinds {
    ($($(#[$comment:meta])* $kind:ident: $($number:ty),+;)+) => {$(
        $(#[$comment])*
        pub struct $kind;

        $(impl FitsIn<'_, $number> for $kind {
            fn read(value: Option<&str>) -> $number {
                // Only `Settings::default` lacks the value of a required setting.
                value.and_then(|text| text.parse().ok()).unwrap_or_default()
            }
        })+
    )+};
}

kinds! {
    /// `true` or `false`.
    Boolean: bool;
    /// A number with a fraction.
    Double: f64;
    /// A number of 16 bits.
    Short: i16;
    /// A number of 32 bits that may be negative.
    Int: i32, i64;
    /// A number of 64 bits that may be negative.
    Long: i64;
    /// A number of 32 bits that is never negative.
    Count: i32, i64, u32, u64, usize;
    /// A number of 64 bits that is never negative.
    LongCount: i64, u64, usize;
    /// Milliseconds in 32 bits, never negative. They can also be read as a [`Duration`].
    Millis: i32, i64;
    /// Milliseconds in 64 bits, never negative. They can also be read as a [`Duration`].
    LongMillis: i64;
}

impl FitsIn<'_, Duration> for Millis {
    fn read(value: Option<&str>) -> Duration {
        millis_or_zero(Long::read(value))
    }
}

impl FitsIn<'_, Duration> for LongMillis {
    fn read(value: Option<&str>) -> Duration {
        millis_or_zero(Long::read(value))
    }
}

/// A number as a size or a count; `None` if it is negative, or too large for `T`.
pub fn unless_negative<T: TryFrom<i64>>(number: i64) -> Option<T> {
    T::try_from(number).ok()
}

/// A number as a size or a count; zero if it is negative, or too large for `T`.
pub fn or_zero<T: TryFrom<i64> + Default>(number: i64) -> T {
    unless_negative(number).unwrap_or_default()
}

/// Milliseconds as a time; zero if they are negative.
pub fn millis_or_zero(millis: i64) -> Duration {
    Duration::from_millis(or_zero(millis))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Settings, broker, topic};

    #[test]
    fn a_key_gives_the_type_of_its_row() {
        let settings = Settings::default();
        assert!(settings.get::<bool>(broker::AUTO_CREATE_TOPICS_ENABLE));
        assert_eq!(settings.get::<Option<&str>>(broker::BROKER_RACK), None);
        assert_eq!(settings.get::<Vec<&str>>(broker::LOG_CLEANUP_POLICY), ["delete"]);
        let delay: Duration = settings.get(broker::CONNECTION_FAILED_AUTHENTICATION_DELAY_MS);
        assert_eq!(delay, Duration::from_millis(100));
        let own = topic::TopicOverrides::new();
        assert_eq!(
            unless_negative::<u64>(topic::get(&settings, &own, topic::RETENTION_BYTES)),
            None
        );
    }
}

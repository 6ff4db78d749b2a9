//! The key of a remote segment or a snapshot, and what it does to the pieces of their objects.

use bytes::Bytes;
use millrace_host::Random;
use millrace_host::encryption::{Key, SEAL_OVERHEAD};

use crate::error::TierError;
use crate::names::{Object, object_key};

/// Whether and how objects are sealed.
#[derive(Clone, Debug)]
pub(crate) enum Seal {
    Plain,
    Sealed(Key),
    /// Sealed, and the manifest was read without the master key.
    Locked,
}

impl Seal {
    pub(crate) fn is_sealed(&self) -> bool {
        !matches!(self, Seal::Plain)
    }

    /// The bytes that sealing adds to a piece.
    pub(crate) fn overhead(&self) -> usize {
        if self.is_sealed() { SEAL_OVERHEAD } else { 0 }
    }

    /// Appends piece `number` of `object` to `out`.
    pub(crate) fn write(
        &self,
        random: &Random,
        object: Object,
        number: usize,
        plain: &[u8],
        out: &mut Vec<u8>,
    ) {
        match self {
            Seal::Plain => out.extend_from_slice(plain),
            Seal::Sealed(key) => key.seal_into(random, &place(object, number), plain, out),
            Seal::Locked => unreachable!("a writer draws its own key"),
        }
    }

    /// The content of piece `number` of `object`, in memory of its own.
    pub(crate) fn open(
        &self,
        prefix: &str,
        object: Object,
        number: usize,
        stored: &[u8],
    ) -> Result<Bytes, TierError> {
        let name = || object_key(prefix, object.0, object.1);
        match self {
            Seal::Plain => Ok(Bytes::copy_from_slice(stored)),
            Seal::Sealed(key) => match key.unseal(&place(object, number), stored) {
                Ok(plain) => Ok(plain.into()),
                Err(_) => Err(TierError::damaged(&name(), "its seal does not hold")),
            },
            Seal::Locked => Err(TierError::NoKey(format!("the object {} is sealed", name()))),
        }
    }
}

/// Binds a piece to its place: the object's name without the prefix, and the piece's number.
pub(crate) fn place((name, kind): Object, number: usize) -> Vec<u8> {
    let mut place = object_key("", name, kind).into_bytes();
    place.extend_from_slice(&(number as u64).to_be_bytes());
    place
}

//! The wire format of each type in the schemas, for the generated code.

use bytes::Bytes;
use millrace_model::Uuid;

use crate::{DecodeError, EncodeError, Reader, Records, Writer};

/// An array reserves at most this many bytes per remaining input byte. It grows further only as
/// elements are decoded.
const RESERVE_RATIO: usize = 4;

type WriteResult = Result<(), EncodeError>;

/// A type that can be read. `v` is the version of the message, `flex` whether it is flexible.
pub trait ReadWire<'a>: Sized {
    /// The fewest bytes a value takes, in any version.
    const MIN_BYTES: usize = 1;

    /// Reads one value.
    fn read(r: &mut Reader<'a>, v: i16, flex: bool) -> Result<Self, DecodeError>;

    /// Reads a value or null. The default is the format of structs: a leading byte marks null.
    fn read_nullable(r: &mut Reader<'a>, v: i16, flex: bool) -> Result<Option<Self>, DecodeError> {
        if r.i8()? < 0 { Ok(None) } else { Self::read(r, v, flex).map(Some) }
    }
}

/// A type that can be written.
pub trait WriteWire {
    /// Writes one value.
    fn write(&self, w: &mut Writer, v: i16, flex: bool) -> WriteResult;

    /// Writes a value or null. The default is the format of structs: a leading byte marks null.
    fn write_nullable(value: Option<&Self>, w: &mut Writer, v: i16, flex: bool) -> WriteResult {
        w.i8(if value.is_some() { 1 } else { -1 });
        value.map_or(Ok(()), |value| value.write(w, v, flex))
    }
}

/// A type of fixed size, with the functions that convert it from and to its bytes.
macro_rules! fixed_size {
    ($ty:ty, $from_bytes:expr, $to_bytes:expr) => {
        impl<'a> ReadWire<'a> for $ty {
            const MIN_BYTES: usize = size_of::<$ty>();
            #[inline]
            fn read(r: &mut Reader<'a>, _: i16, _: bool) -> Result<Self, DecodeError> {
                r.array_of().map($from_bytes)
            }
        }

        impl WriteWire for $ty {
            #[inline]
            fn write(&self, w: &mut Writer, _: i16, _: bool) -> WriteResult {
                w.put(&$to_bytes(*self));
                Ok(())
            }
        }
    };
}

fixed_size!(i8, i8::from_be_bytes, i8::to_be_bytes);
fixed_size!(i16, i16::from_be_bytes, i16::to_be_bytes);
fixed_size!(u16, u16::from_be_bytes, u16::to_be_bytes);
fixed_size!(i32, i32::from_be_bytes, i32::to_be_bytes);
fixed_size!(u32, u32::from_be_bytes, u32::to_be_bytes);
fixed_size!(i64, i64::from_be_bytes, i64::to_be_bytes);
fixed_size!(f64, f64::from_be_bytes, f64::to_be_bytes);
fixed_size!(bool, |[byte]: [u8; 1]| byte != 0, |value| [u8::from(value)]);
fixed_size!(Uuid, Uuid, |id: Uuid| id.0);

/// A type whose length prefix also marks null. `$method` of [`Reader`] and [`Writer`] handles its
/// borrowed form, and `$convert` makes the type from that form.
macro_rules! length_prefixed {
    ($ty:ty, $method:ident, $convert:expr) => {
        impl<'a> ReadWire<'a> for $ty {
            fn read(r: &mut Reader<'a>, v: i16, flex: bool) -> Result<Self, DecodeError> {
                Self::read_nullable(r, v, flex)?.ok_or(DecodeError::UnexpectedNull)
            }

            fn read_nullable(
                r: &mut Reader<'a>,
                _: i16,
                flex: bool,
            ) -> Result<Option<Self>, DecodeError> {
                Ok(r.$method(flex)?.map($convert))
            }
        }

        impl<'a> WriteWire for $ty {
            fn write(&self, w: &mut Writer, _: i16, flex: bool) -> WriteResult {
                w.$method(Some(self), flex)
            }

            fn write_nullable(
                value: Option<&Self>,
                w: &mut Writer,
                _: i16,
                flex: bool,
            ) -> WriteResult {
                w.$method(value.map(|value| &value[..]), flex)
            }
        }
    };
}

length_prefixed!(&'a str, text, std::convert::identity);
length_prefixed!(String, text, str::to_owned);
length_prefixed!(&'a [u8], byte_string, std::convert::identity);
length_prefixed!(Bytes, byte_string, Bytes::copy_from_slice);

impl<'a> ReadWire<'a> for Records {
    fn read(r: &mut Reader<'a>, v: i16, flex: bool) -> Result<Self, DecodeError> {
        Self::read_nullable(r, v, flex)?.ok_or(DecodeError::UnexpectedNull)
    }

    fn read_nullable(r: &mut Reader<'a>, _: i16, flex: bool) -> Result<Option<Self>, DecodeError> {
        Ok(r.byte_string(flex)?.map(|part| r.share(part).into()))
    }
}

impl WriteWire for Records {
    fn write(&self, w: &mut Writer, _: i16, flex: bool) -> WriteResult {
        self.put(w, flex)
    }

    fn write_nullable(value: Option<&Self>, w: &mut Writer, _: i16, flex: bool) -> WriteResult {
        if let Some(records) = value { records.put(w, flex) } else { w.count(None, flex) }
    }
}

impl<'a, T: ReadWire<'a>> ReadWire<'a> for Vec<T> {
    fn read(r: &mut Reader<'a>, v: i16, flex: bool) -> Result<Self, DecodeError> {
        Vec::read_nullable(r, v, flex)?.ok_or(DecodeError::UnexpectedNull)
    }

    fn read_nullable(r: &mut Reader<'a>, v: i16, flex: bool) -> Result<Option<Self>, DecodeError> {
        let Some(count) = r.count(flex, T::MIN_BYTES)? else {
            return Ok(None);
        };
        let affordable = r.remaining() * RESERVE_RATIO / size_of::<T>().max(1);
        let mut elements = Vec::with_capacity(count.min(affordable));
        for _ in 0..count {
            elements.push(T::read(r, v, flex)?);
        }
        Ok(Some(elements))
    }
}

impl<T: WriteWire> WriteWire for Vec<T> {
    fn write(&self, w: &mut Writer, v: i16, flex: bool) -> WriteResult {
        w.count(Some(self.len()), flex)?;
        self.iter().try_for_each(|element| element.write(w, v, flex))
    }

    fn write_nullable(value: Option<&Self>, w: &mut Writer, v: i16, flex: bool) -> WriteResult {
        if let Some(elements) = value { elements.write(w, v, flex) } else { w.count(None, flex) }
    }
}

impl<'a, T: ReadWire<'a>> ReadWire<'a> for Option<T> {
    #[inline]
    fn read(r: &mut Reader<'a>, v: i16, flex: bool) -> Result<Self, DecodeError> {
        T::read_nullable(r, v, flex)
    }
}

impl<T: WriteWire> WriteWire for Option<T> {
    #[inline]
    fn write(&self, w: &mut Writer, v: i16, flex: bool) -> WriteResult {
        T::write_nullable(self.as_ref(), w, v, flex)
    }
}

/// Reads a nullable struct that is a tagged field: there null is a varint of zero.
pub fn read_tagged_struct<'a, T: ReadWire<'a>>(
    r: &mut Reader<'a>,
    v: i16,
    flex: bool,
) -> Result<Option<T>, DecodeError> {
    // Kafka reads a signed number here, and takes those below zero for null too.
    if r.unsigned_varint()?.cast_signed() <= 0 {
        return Ok(None);
    }
    T::read(r, v, flex).map(Some)
}

/// Writes a nullable struct that is a tagged field.
pub fn write_tagged_struct<T: WriteWire>(value: &Option<T>, w: &mut Writer, v: i16) -> WriteResult {
    w.unsigned_varint(value.is_some().into());
    value.as_ref().map_or(Ok(()), |value| value.write(w, v, true))
}

/// The error for a field that is set where the version has no place for it.
#[cold]
pub fn absent<T>(field: &'static str, version: i16) -> EncodeError {
    EncodeError::FieldNotInVersion { structure: std::any::type_name::<T>(), field, version }
}

/// The error for a field that is null where the version does not allow it.
#[cold]
pub fn null<T>(field: &'static str, version: i16) -> EncodeError {
    EncodeError::NullNotInVersion { structure: std::any::type_name::<T>(), field, version }
}

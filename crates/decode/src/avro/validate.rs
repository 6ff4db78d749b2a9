//! Whether bytes are one value of an Avro schema. A valid record costs no allocation.

use super::schema::{Field, Schema, Type, TypeId};
use super::sized;
use crate::error::{DecodeResult, Misfit, Stop, deeper};
use crate::input::{Input, require, utf8};
use crate::steps::Steps;

pub fn validate(schema: &Schema, body: &[u8]) -> Result<(), Misfit> {
    if let Type::Bytes(None, _) = schema.types[schema.root] {
        return Ok(());
    }
    let steps = Steps::to_validate(body.len());
    let mut walk = Walk { types: &schema.types, input: Input(body), steps, path: Vec::new() };
    walk.value(schema.root, 0)
        .and_then(|()| require(walk.input.0.is_empty(), "more follows the value"))
        .map_err(|stop| Misfit::of_bytes(&walk.path, stop))
}

struct Walk<'a> {
    types: &'a [Type],
    input: Input<'a>,
    steps: Steps,
    /// Filled while a failure returns.
    path: Vec<&'a str>,
}

impl<'a> Walk<'a> {
    /// Inlined, so that the simple fields of a record cost no call.
    #[inline(always)]
    fn value(&mut self, id: TypeId, depth: usize) -> DecodeResult {
        let input = &mut self.input;
        match &self.types[id] {
            Type::Null => Ok(()),
            Type::Boolean => require(input.array::<1>()?[0] <= 1, "a boolean is neither 0 nor 1"),
            Type::Int(_) => require(input.varint()? >> 32 == 0, "an int has over 32 bits"),
            Type::Long(_) => input.varint().map(drop),
            Type::Float => input.take(4).map(drop),
            Type::Double => input.take(8).map(drop),
            Type::String => utf8(sized(input)?),
            Type::Bytes(None, _) => sized(input).map(drop),
            Type::Bytes(Some(size), _) => input.take(*size).map(drop),
            Type::Enum { symbols, .. } => input.choice(symbols).map(drop),
            Type::Named(definition) => self.inner(*definition, depth),
            Type::Union(branches) => {
                let branch = *input.choice(branches)?;
                self.inner(branch, deeper(depth)?)
            }
            Type::Record(fields) => self.fields(fields, deeper(depth)?),
            Type::Array(items) => self.blocks(*items, false, deeper(depth)?),
            Type::Map(values) => self.blocks(*values, true, deeper(depth)?),
        }
    }

    #[inline(never)]
    fn inner(&mut self, id: TypeId, depth: usize) -> DecodeResult {
        self.value(id, depth)
    }

    #[inline(never)]
    fn fields(&mut self, fields: &'a [Field], depth: usize) -> DecodeResult {
        self.steps.take(fields.len())?;
        for field in fields {
            self.value(field.id, depth).inspect_err(|_| self.path.push(&field.name))?;
        }
        Ok(())
    }

    #[inline(never)]
    fn blocks(&mut self, id: TypeId, has_keys: bool, depth: usize) -> DecodeResult {
        loop {
            let count = self.input.signed()?;
            if count == 0 {
                return Ok(());
            }
            let claimed = if count < 0 { Some(self.input.signed()?) } else { None };
            let before = self.input.0.len();
            for _ in 0..count.unsigned_abs() {
                self.steps.take(1)?;
                if has_keys {
                    utf8(sized(&mut self.input)?)?;
                }
                self.value(id, depth)?;
            }
            // A reader that skips the block goes by this size.
            if claimed.is_some_and(|bytes| bytes != (before - self.input.0.len()) as i64) {
                return Err(Stop::Invalid("a block has another size than it says"));
            }
        }
    }
}

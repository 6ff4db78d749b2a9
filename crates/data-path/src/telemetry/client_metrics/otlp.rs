//! Reads gauges and sums out of OpenTelemetry's `MetricsData` (`metrics/v1/metrics.proto`).
//!
//! It walks the bytes in place. Decoded structures would take many times the memory of a push that
//! consists of empty messages. `None` always means that the bytes are malformed.

use millrace_model::limits::MAX_PUSHED_LABELS;
use prost::encoding::{WireType, decode_key, decode_varint};

// The numbers of fields, named after their message and their own name.
const DATA_RESOURCE_METRICS: u32 = 1;
const RESOURCE_METRICS_RESOURCE: u32 = 1;
const RESOURCE_METRICS_SCOPE_METRICS: u32 = 2;
const RESOURCE_ATTRIBUTES: u32 = 1;
const SCOPE_METRICS_METRICS: u32 = 2;
const METRIC_NAME: u32 = 1;
const METRIC_GAUGE: u32 = 5;
const METRIC_SUM: u32 = 7;
const GAUGE_OR_SUM_POINTS: u32 = 1;
const POINT_DOUBLE: u32 = 4;
const POINT_INTEGER: u32 = 6;
const POINT_ATTRIBUTES: u32 = 7;
const ATTRIBUTE_KEY: u32 = 1;
const ATTRIBUTE_VALUE: u32 = 2;
const VALUE_STRING: u32 = 1;
const VALUE_INTEGER: u32 = 3;

/// One value of a metric.
pub(super) struct Point<'a> {
    pub metric: &'a str,
    /// The first attributes of the client and of the point.
    pub attributes: Vec<(&'a str, Value<'a>)>,
    pub number: f64,
}

/// The value of an attribute. Stock clients send no other types.
#[derive(Clone, Copy)]
pub(super) enum Value<'a> {
    Text(&'a str),
    Integer(i64),
}

/// Calls `visit` with each point.
pub(super) fn read<'a>(data: &'a [u8], visit: &mut impl FnMut(Point<'a>)) -> Option<()> {
    each(data, DATA_RESOURCE_METRICS, |of_resource| {
        let resource = last(of_resource, RESOURCE_METRICS_RESOURCE)?;
        let shared = with_attributes(Vec::new(), resource, RESOURCE_ATTRIBUTES)?;
        each(of_resource, RESOURCE_METRICS_SCOPE_METRICS, |of_scope| {
            each(of_scope, SCOPE_METRICS_METRICS, |metric| read_metric(metric, &shared, visit))
        })
    })
}

fn read_metric<'a>(
    message: &'a [u8],
    shared: &[(&'a str, Value<'a>)],
    visit: &mut impl FnMut(Point<'a>),
) -> Option<()> {
    let metric = text(message, METRIC_NAME)?;
    for kind in [METRIC_GAUGE, METRIC_SUM] {
        each(last(message, kind)?, GAUGE_OR_SUM_POINTS, |point| {
            let double = last(point, POINT_DOUBLE)?.try_into().map(f64::from_le_bytes);
            let integer = last(point, POINT_INTEGER)?.try_into().map(i64::from_le_bytes);
            if let Ok(number) = integer.map(|integer| integer as f64).or(double) {
                let attributes = with_attributes(shared.to_vec(), point, POINT_ATTRIBUTES)?;
                visit(Point { metric, attributes, number });
            }
            Some(())
        })?;
    }
    Some(())
}

fn with_attributes<'a>(
    mut attributes: Vec<(&'a str, Value<'a>)>,
    message: &'a [u8],
    field: u32,
) -> Option<Vec<(&'a str, Value<'a>)>> {
    each(message, field, |attribute| {
        let any = last(attribute, ATTRIBUTE_VALUE)?;
        let value = match last(any, VALUE_INTEGER)? {
            [] => Value::Text(text(any, VALUE_STRING)?),
            mut bytes => Value::Integer(decode_varint(&mut bytes).ok()?.cast_signed()),
        };
        attributes.push((text(attribute, ATTRIBUTE_KEY)?, value));
        attributes.truncate(MAX_PUSHED_LABELS);
        Some(())
    })?;
    Some(attributes)
}

fn text(message: &[u8], field: u32) -> Option<&str> {
    std::str::from_utf8(last(message, field)?).ok()
}

/// The bytes of a single field; empty if it is missing.
fn last(message: &[u8], field: u32) -> Option<&[u8]> {
    let mut found = &message[..0];
    each(message, field, |bytes| {
        found = bytes;
        Some(())
    })?;
    Some(found)
}

/// Calls `visit` with the bytes of each occurrence of a field.
fn each<'a>(
    mut rest: &'a [u8],
    field: u32,
    mut visit: impl FnMut(&'a [u8]) -> Option<()>,
) -> Option<()> {
    while !rest.is_empty() {
        let (number, wire_type) = decode_key(&mut rest).ok()?;
        let length = match wire_type {
            WireType::Varint => rest.iter().position(|byte| byte & 0x80 == 0)? + 1,
            WireType::ThirtyTwoBit => 4,
            WireType::SixtyFourBit => 8,
            WireType::LengthDelimited => decode_varint(&mut rest).ok()?.try_into().ok()?,
            WireType::StartGroup | WireType::EndGroup => return None,
        };
        let bytes = rest.split_off(..length)?;
        if number == field {
            visit(bytes)?;
        }
    }
    Some(())
}

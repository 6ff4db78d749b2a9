//! Sets the throttle time of a response that is already encoded.
//!
//! A forwarded response arrives as bytes, and the field has a fixed size, so it is changed in place.
//! A test compares the positions with the schema of every API that is served.

use std::time::Duration;

use bytes::{Bytes, BytesMut};
use millrace_protocol::api::ApiKey;
use millrace_protocol::messages::api_versions_response::ApiVersionsResponse;
use millrace_protocol::{Decode, Message, Reader};

/// Raises the throttle time in `body` to `throttle_time_ms`, if the response has the field. Returns
/// the time that its handler had set, if any.
pub(super) fn raise_throttle_time(
    key: ApiKey,
    version: i16,
    body: &mut Bytes,
    throttle_time_ms: i32,
) -> Option<Duration> {
    if key == ApiKey::ApiVersions && throttle_time_ms > 0 {
        let response = ApiVersionsResponse::decode(&mut Reader::new(body), version).ok()?;
        *body = ApiVersionsResponse { throttle_time_ms, ..response }.to_bytes(version).ok()?;
    }
    let at = throttle_time_position(key, version, body.len())?;
    let found = i32::from_be_bytes(*body.get(at..)?.first_chunk()?);
    if throttle_time_ms > found {
        let mut bytes = BytesMut::from(std::mem::take(body));
        bytes[at..at + size_of::<i32>()].copy_from_slice(&throttle_time_ms.to_be_bytes());
        *body = bytes.freeze();
    }
    Some(Duration::from_millis(found.try_into().ok()?))
}

/// Where the throttle time begins in a body of `length` bytes; `None` if it has no fixed position.
pub fn throttle_time_position(key: ApiKey, version: i16, length: usize) -> Option<usize> {
    use ApiKey::*;
    let first_since = |since| (version >= since).then_some(0);
    match key {
        // The throttle time lies between two lists.
        ApiVersions | Produce => None,
        // These responses have no throttle time.
        SaslHandshake | SaslAuthenticate | DescribeQuorum | WriteTxnMarkers => None,
        InitializeShareGroupState
        | ReadShareGroupState
        | WriteShareGroupState
        | DeleteShareGroupState
        | ReadShareGroupStateSummary => None,
        // The throttle time is the last field. From version 2 on, an empty list of tagged fields
        // follows.
        CreateDelegationToken
        | RenewDelegationToken
        | ExpireDelegationToken
        | DescribeDelegationToken => {
            length.checked_sub(size_of::<i32>() + usize::from(version >= 2))
        }
        // The throttle time follows the error code.
        OffsetDelete => Some(size_of::<i16>()),
        Metadata | OffsetCommit | OffsetFetch => first_since(3),
        JoinGroup | ListOffsets => first_since(2),
        DescribeGroups | FindCoordinator | Heartbeat | LeaveGroup | ListGroups | SyncGroup => {
            first_since(1)
        }
        _ => Some(0),
    }
}

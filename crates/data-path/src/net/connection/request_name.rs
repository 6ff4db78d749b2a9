//! Names a request in the log.

use std::sync::Arc;

use millrace_protocol::Reader;
use millrace_protocol::api::ApiKey;

/// Who sent a request and what it asks for, as far as that is known.
#[derive(Clone, Debug, Default)]
pub struct RequestName {
    /// The client's `client.id`.
    pub client_id: Option<Arc<str>>,
    /// The API and its version.
    pub api: Option<(ApiKey, i16)>,
}

impl RequestName {
    /// Reads the beginning of a frame, its length included. `None` if it does not reach the end of a
    /// client id.
    pub fn of_frame(start: &[u8]) -> Option<RequestName> {
        let mut reader = Reader::new(start);
        let _length = reader.i32().ok()?;
        let key = ApiKey::try_from(reader.i16().ok()?).ok()?;
        let version = reader.i16().ok()?;
        let _correlation_id = reader.i32().ok()?;
        let client_id = reader.client_id().ok()?.map(Arc::from);
        Some(RequestName { client_id, api: Some((key, version)) })
    }
}

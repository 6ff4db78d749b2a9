//! Calls of the brokers' schema registry.

use bytes::Bytes;
use millrace_protocol::messages::call_registry_request::CallRegistryRequest;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};

use crate::cluster::ClusterClient;
use crate::cluster::lanes::CallKind;
use crate::error::ClientError;

/// What the registry answers, as its REST interface has it.
#[derive(Clone, Debug)]
pub struct RegistryAnswer {
    /// The HTTP status.
    pub status: u16,
    /// JSON; that of an error has `error_code` and `message`.
    pub body: Bytes,
}

impl ClusterClient {
    /// Makes a call of the registry's REST interface at any broker, with this client's login. `path` is
    /// percent-encoded, and may have a query.
    ///
    /// # Errors
    /// If no broker answers, or [`ClientError::NeedsMillrace`]. A refusal of the registry is an answer.
    pub async fn call_registry(
        &self,
        method: &str,
        path: &str,
        body: &[u8],
    ) -> Result<RegistryAnswer, ClientError> {
        let is_by_id =
            method == "GET" && (path.contains("/schemas/ids/") || path.contains("/schemas/guids/"));
        // A cached id must not wait behind the ids that wait for a leader.
        if is_by_id && self.is_busy_with(CallKind::ById) {
            let cached = self.send_call(CallKind::Peek, "PEEK", path, body).await?;
            if cached.status == 200 {
                return Ok(cached);
            }
        }
        let kind = if is_by_id { CallKind::ById } else { CallKind::Other };
        self.send_call(kind, method, path, body).await
    }

    async fn send_call(
        &self,
        kind: CallKind,
        method: &str,
        path: &str,
        body: &[u8],
    ) -> Result<RegistryAnswer, ClientError> {
        let request = CallRegistryRequest {
            method: method.to_owned(),
            path: path.to_owned(),
            body: Bytes::copy_from_slice(body),
            ..Default::default()
        };
        let response = Box::pin(self.call_alone(&request, kind, method != "DELETE")).await?;
        Ok(RegistryAnswer { status: response.status.cast_unsigned(), body: response.body })
    }
}

/// Percent-encodes a subject for a path, or for a value of a query.
pub fn path_segment(text: &str) -> String {
    const ESCAPED: &AsciiSet =
        &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');
    utf8_percent_encode(text, ESCAPED).to_string()
}

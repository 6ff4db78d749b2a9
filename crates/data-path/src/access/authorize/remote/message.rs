//! The JSON of requests to the policy service and of its responses (class
//! `org.openpolicyagent.kafka.OpaAuthorizer`).
//!
//! The input lacks what differs between requests that share a verdict and says nothing about their
//! rights: connection id, correlation id, header version and the client's software.

use std::sync::Arc;

use bytes::Bytes;
use serde_json::{Value, json};

use super::AccessRequest;
use crate::access::audit::Requester;

pub(super) fn input(requester: &Requester, request: &AccessRequest<Arc<str>>) -> Bytes {
    let action = json!({
        "operation": request.operation.constant(),
        "resourcePattern": {
            "resourceType": request.kind.constant(),
            "name": request.name.as_deref().unwrap_or_default(),
            "patternType": if request.name.is_some() { "LITERAL" } else { "PREFIXED" },
            "unknown": false,
        },
        "resourceReferenceCount": u8::from(request.name.is_some()),
        "logIfAllowed": true,
        "logIfDenied": true,
    });
    let principal = &requester.principal;
    let context = json!({
        "principal": { "principalType": principal.kind(), "name": principal.name() },
        "clientAddress": crate::access::authorize::java_address(requester.address.ip()),
        "listenerName": &*requester.listener,
        "securityProtocol": requester.protocol,
        "header": {
            "name": {
                "clientId": requester.client_id.as_deref(),
                "requestApiKey": requester.api.map(|(key, _)| key.code()),
                "requestApiVersion": requester.api.map(|(_, version)| version),
            },
        },
    });
    json!({ "input": { "action": action, "requestContext": context } }).to_string().into()
}

/// Reads whether the service allows the action. A rule that is undefined for the input has no
/// `result`, which means no.
pub(super) fn verdict(answer: &[u8]) -> Result<bool, String> {
    let answer: Value = serde_json::from_slice(answer).map_err(|_| "the response is not JSON")?;
    let verdict = answer.get("result").map_or(Some(false), Value::as_bool);
    verdict.ok_or_else(|| "the result is no boolean; the URL must end in a rule's name".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_true_allows() {
        for (answer, expected) in [
            (r#"{"decision_id":"1","result":true}"#, Some(true)),
            (r#"{"result":false}"#, Some(false)),
            ("{}", Some(false)),
            ("true", Some(false)),
            (r#"{"result":{"allow":true}}"#, None),
            ("<html>", None),
        ] {
            assert_eq!(verdict(answer.as_bytes()).ok(), expected, "{answer}");
        }
    }
}

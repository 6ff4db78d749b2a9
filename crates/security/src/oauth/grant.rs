//! The request and the answer with which a client gets a token (RFC 6749, 4.4; KIP-768).

use base64::prelude::{BASE64_STANDARD, Engine};
use millrace_model::Secret;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::Value;

use crate::LoginError;
use crate::error::shown;

/// A client's account at an identity provider.
#[derive(Clone, Debug)]
pub struct ClientGrant {
    /// The client's id at the identity provider.
    pub client_id: String,
    /// The client's password at the identity provider.
    pub client_secret: Secret,
    /// The scopes to ask for, with spaces between them.
    pub scope: Option<String>,
    /// `sasl.oauthbearer.header.urlencode`: whether id and secret are form-encoded (KIP-1025).
    pub encode_header: bool,
}

impl ClientGrant {
    /// The value of the request's `Authorization` header.
    pub fn authorization(&self) -> Secret {
        let encode = if self.encode_header { form_encode } else { str::to_owned };
        let pair = format!("{}:{}", encode(&self.client_id), encode(self.client_secret.expose()));
        format!("Basic {}", BASE64_STANDARD.encode(pair)).into()
    }

    /// The request's body, as `application/x-www-form-urlencoded`.
    pub fn form(&self) -> String {
        let scope = self.scope.as_ref().map(|scope| format!("&scope={}", form_encode(scope)));
        format!("grant_type=client_credentials{}", scope.unwrap_or_default())
    }

    /// The token in the body of the provider's answer.
    ///
    /// # Errors
    /// If there is none; with the provider's error code, if it gave one.
    pub fn token_of(answer: &[u8]) -> Result<Secret, LoginError> {
        let answer: Value = serde_json::from_slice(answer).unwrap_or_default();
        let token = answer["access_token"].as_str().or_else(|| answer["id_token"].as_str());
        token.map(Secret::from).ok_or_else(|| {
            let error = answer["error"].as_str().unwrap_or("no access_token");
            LoginError::new(format!("the identity provider responded with {}", shown(error)))
        })
    }
}

fn form_encode(text: &str) -> String {
    const ESCAPED: &AsciiSet =
        &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.').remove(b'*');
    utf8_percent_encode(text, ESCAPED).to_string().replace("%20", "+")
}

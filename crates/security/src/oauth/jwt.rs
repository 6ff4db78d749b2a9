//! A JSON web token in its compact form (RFC 7515, RFC 7519), taken apart but not yet trusted.

use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD_INDIFFERENT;
use millrace_model::Timestamp;
use serde_json::Value;

use crate::{Identity, LoginError};

/// Longest token. Its JSON is parsed before the client has proved anything.
const MAX_TOKEN_BYTES: usize = 64 * 1024;

pub(super) struct Jwt<'a> {
    pub(super) header: Value,
    pub(super) claims: Value,
    /// The text that the signature covers.
    pub(super) signed: &'a str,
    pub(super) signature: Vec<u8>,
}

impl<'a> Jwt<'a> {
    pub(super) fn parse(token: &'a str) -> Result<Jwt<'a>, LoginError> {
        if token.len() > MAX_TOKEN_BYTES {
            return Err(LoginError::new(format!(
                "the token is longer than {MAX_TOKEN_BYTES} bytes"
            )));
        }
        Self::split(token).ok_or_else(|| LoginError::new("the token is no JSON web token"))
    }

    fn split(token: &'a str) -> Option<Jwt<'a>> {
        let object = |part: &str| serde_json::from_slice(&decode(part)?).ok().map(Value::Object);
        let (signed, signature) = token.rsplit_once('.')?;
        let (header, claims) = signed.split_once('.')?;
        Some(Jwt {
            header: object(header)?,
            claims: object(claims)?,
            signed,
            signature: decode(signature)?,
        })
    }

    pub(super) fn algorithm(&self) -> &str {
        self.header["alg"].as_str().unwrap_or_default()
    }

    pub(super) fn key_id(&self) -> Option<&str> {
        self.header["kid"].as_str()
    }

    /// A claim that is one string or a list of strings.
    pub(super) fn strings(&self, claim: &str) -> Vec<&str> {
        match &self.claims[claim] {
            Value::Array(values) => values.iter().filter_map(Value::as_str).collect(),
            value => value.as_str().into_iter().collect(),
        }
    }

    /// A claim in seconds since 1970, which may have a fraction.
    pub(super) fn time(&self, claim: &str) -> Result<Option<Timestamp>, LoginError> {
        let Some(value) = self.claims.get(claim) else { return Ok(None) };
        let seconds = value.as_f64().filter(|seconds| *seconds >= 0.0);
        let seconds = seconds
            .ok_or_else(|| LoginError::new(format!("the token's claim '{claim}' is no time")))?;
        Ok(Some(Timestamp((seconds * 1_000.0).round() as i64)))
    }

    pub(super) fn required_time(&self, claim: &str) -> Result<Timestamp, LoginError> {
        self.time(claim)?.ok_or_else(|| missing(claim))
    }

    pub(super) fn identity(&self, subject_claim: &str) -> Result<Identity, LoginError> {
        let name = self.claims[subject_claim].as_str().map(str::trim_ascii);
        let name = name.filter(|name| !name.is_empty()).ok_or_else(|| missing(subject_claim))?;
        Ok(Identity { expires: Some(self.required_time("exp")?), ..Identity::named(name) })
    }

    /// Checks that `now` lies between the claims `start_claim`, if present, and `exp`.
    pub(super) fn check_lifetime(
        &self,
        start_claim: &str,
        skew: Duration,
        now: Timestamp,
    ) -> Result<(), LoginError> {
        let end = self.required_time("exp")?;
        if end.after(skew) <= now {
            return Err(LoginError::new(format!("the token expired at {}", end.to_utc())));
        }
        match self.time(start_claim)? {
            Some(start) if start > now.after(skew) => Err(LoginError::new(format!(
                "the token is not valid before {}; compare the clocks",
                start.to_utc()
            ))),
            _ => Ok(()),
        }
    }
}

pub(super) fn encode(bytes: &[u8]) -> String {
    URL_SAFE_NO_PAD_INDIFFERENT.encode(bytes)
}

pub(super) fn decode(text: &str) -> Option<Vec<u8>> {
    URL_SAFE_NO_PAD_INDIFFERENT.decode(text).ok()
}

fn missing(claim: &str) -> LoginError {
    LoginError::new(format!("the token lacks the claim '{claim}'"))
}

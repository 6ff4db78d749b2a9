//! What a signed token must say (KIP-768, Kafka's `BrokerJwtValidator`).

use std::time::Duration;

use millrace_model::Timestamp;

use super::jwt::Jwt;
use super::keys::KeySet;
use crate::error::shown;
use crate::{Identity, LoginError};

/// The settings `sasl.oauthbearer.*` of a listener that concern claims.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SignedTokens {
    /// The claim `iss` must be exactly this. `None` takes any issuer.
    pub issuer: Option<String>,
    /// The claim `aud` must contain one of these. `None` takes any audience.
    pub audiences: Option<Vec<String>>,
    /// How far the provider's clock may be from the broker's.
    pub clock_skew: Duration,
    /// The claim that names the user.
    pub subject_claim: String,
    /// The claim with the scopes. None is required, but an empty one makes a token invalid.
    pub scope_claim: String,
}

impl SignedTokens {
    pub(super) fn validate(
        &self,
        token: &Jwt<'_>,
        keys: &KeySet,
        now: Timestamp,
    ) -> Result<Identity, LoginError> {
        keys.verify(token)?;
        let identity = token.identity(&self.subject_claim)?;
        self.check_claims(token, now).map_err(|error| error.of_user(&identity.name))?;
        Ok(identity)
    }

    fn check_claims(&self, token: &Jwt<'_>, now: Timestamp) -> Result<(), LoginError> {
        // RFC 7515, 4.1.11.
        if token.header.get("crit").is_some() {
            return Err(LoginError::new("the token demands an extension by its header 'crit'"));
        }
        token.required_time("iat")?;
        token.check_lifetime("nbf", self.clock_skew, now)?;
        let issuer = token.claims["iss"].as_str();
        if let Some(expected) = &self.issuer
            && issuer != Some(expected.as_str())
        {
            return Err(LoginError::new(format!(
                "the token's issuer is '{}', but sasl.oauthbearer.expected.issuer is '{expected}'",
                shown(issuer.unwrap_or_default()),
            )));
        }
        let audiences = token.strings("aud");
        if let Some(expected) = &self.audiences
            && !expected.iter().any(|one| audiences.contains(&one.as_str()))
        {
            return Err(LoginError::new(format!(
                "the token's audience is '{}', but sasl.oauthbearer.expected.audience is '{}'",
                shown(&audiences.join(",")),
                expected.join(",")
            )));
        }
        if token.strings(&self.scope_claim).iter().any(|scope| scope.trim().is_empty()) {
            let claim = &self.scope_claim;
            return Err(LoginError::new(format!("the token's claim '{claim}' has an empty scope")));
        }
        Ok(())
    }
}

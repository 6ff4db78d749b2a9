//! Unsigned tokens for development, with the JAAS options of KIP-255.

use std::time::Duration;

use millrace_model::{Secret, Timestamp};
use serde_json::{Map, Value};

use super::bearer_extensions;
use super::jwt::{Jwt, encode};
use crate::{Identity, JaasEntry, LoginError, SettingError};

/// What a listener demands of unsigned tokens.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UnsecuredTokens {
    subject_claim: String,
    scope_claim: String,
    required_scopes: Vec<String>,
    clock_skew: Duration,
}

/// The claims from which a client makes unsigned tokens.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UnsecuredLogin {
    claims: Map<String, Value>,
    lifetime: Duration,
    pub(crate) extensions: Vec<(String, String)>,
}

impl UnsecuredTokens {
    /// Reads the options `unsecuredValidator*`.
    ///
    /// # Errors
    /// If the clock skew is no number.
    pub fn from_jaas(entry: &JaasEntry) -> Result<UnsecuredTokens, SettingError> {
        let scopes = text(entry, "unsecuredValidatorRequiredScope", "");
        let skew_ms = number(entry, "unsecuredValidatorAllowableClockSkewMs", "0")?;
        Ok(UnsecuredTokens {
            subject_claim: text(entry, "unsecuredValidatorPrincipalClaimName", "sub").to_owned(),
            scope_claim: text(entry, "unsecuredValidatorScopeClaimName", "scope").to_owned(),
            required_scopes: scopes.split_whitespace().map(str::to_owned).collect(),
            clock_skew: Duration::from_millis(skew_ms),
        })
    }

    pub(super) fn validate(&self, token: &Jwt<'_>, now: Timestamp) -> Result<Identity, LoginError> {
        if token.algorithm() != "none" || !token.signature.is_empty() {
            return Err(LoginError::new(
                "the token is signed, but the listener has no sasl.oauthbearer.jwks.endpoint.url",
            ));
        }
        let identity = token.identity(&self.subject_claim)?;
        token.check_lifetime("iat", self.clock_skew, now)?;
        let scopes = token.strings(&self.scope_claim);
        let granted = |scope: &str| scopes.iter().any(|given| given.trim() == scope);
        if let Some(scope) = self.required_scopes.iter().find(|scope| !granted(scope)) {
            let required = Value::from(format!("[{}]", self.required_scopes.join(", ")));
            return Err(LoginError::new(format!("the token lacks the scope '{scope}'"))
                .of_user(&identity.name)
                .telling(format!(r#"{{"status":"insufficient_scope", "scope":{required}}}"#)));
        }
        Ok(identity)
    }
}

impl UnsecuredLogin {
    pub(crate) fn from_jaas(entry: &JaasEntry) -> Result<UnsecuredLogin, SettingError> {
        let mut claims = Map::new();
        for (option, value) in entry.options() {
            let (claim, value) = match option.split_once('_') {
                Some(("unsecuredLoginStringClaim", claim)) => (claim, Value::from(value)),
                Some(("unsecuredLoginNumberClaim", claim)) => {
                    (claim, Value::Number(value.parse().map_err(|_| no_number(option))?))
                }
                Some(("unsecuredLoginListClaim", claim)) => {
                    // The first character is the separator: "|a|b".
                    (claim, value.split(value.chars().next().unwrap_or(',')).skip(1).collect())
                }
                _ => continue,
            };
            if claim == "iat" || claim == "exp" {
                return Err(SettingError(format!("remove {option}: each login sets this claim")));
            }
            claims.insert(claim.to_owned(), value);
        }
        let subject = text(entry, "unsecuredLoginPrincipalClaimName", "sub");
        if !claims.contains_key(subject) {
            return Err(SettingError(format!(
                "an unsigned token needs unsecuredLoginStringClaim_{subject}=\"NAME\" in the JAAS entry"
            )));
        }
        Ok(UnsecuredLogin {
            claims,
            lifetime: Duration::from_secs(number(entry, "unsecuredLoginLifetimeSeconds", "3600")?),
            extensions: bearer_extensions(entry, "unsecuredLoginExtension_")?,
        })
    }

    /// A token whose life begins at `now`.
    pub fn token(&self, now: Timestamp) -> Secret {
        let mut claims = Value::Object(self.claims.clone());
        claims["iat"] = (now.get() / 1_000).into();
        claims["exp"] = (now.after(self.lifetime).get() as f64 / 1_000.0).into();
        format!("{}.{}.", encode(br#"{"alg":"none"}"#), encode(claims.to_string().as_bytes()))
            .into()
    }
}

fn text<'a>(entry: &'a JaasEntry, option: &str, default: &'a str) -> &'a str {
    entry.option(option).map(str::trim).filter(|value| !value.is_empty()).unwrap_or(default)
}

fn number(entry: &JaasEntry, option: &str, default: &str) -> Result<u64, SettingError> {
    text(entry, option, default).parse().map_err(|_| no_number(option))
}

fn no_number(option: &str) -> SettingError {
    SettingError(format!("the JAAS option {option} must be a number"))
}

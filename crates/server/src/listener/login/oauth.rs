//! The settings by which a listener judges OAUTHBEARER tokens (KIP-768).
//!
//! Without a key set Kafka takes unsigned tokens. Here the handler for those must be named.

use std::time::Duration;

use millrace_config::{ConfigError, Settings, refuse};
use millrace_security::{Mechanism, SignedTokens, TokenValidator, UnsecuredTokens};

use super::jaas;
use super::policy::{SERVER_HANDLER, built_in_class};

pub(super) const KEY_SET_URL: &str = "sasl.oauthbearer.jwks.endpoint.url";
const AUDIENCE: &str = "sasl.oauthbearer.expected.audience";
const ISSUER: &str = "sasl.oauthbearer.expected.issuer";

const UNSECURED_PACKAGE: &str = "org.apache.kafka.common.security.oauthbearer.internals.unsecured.";
const UNSECURED_HANDLER: &str = "OAuthBearerUnsecuredValidatorCallbackHandler";
pub(super) const HANDLERS: [&str; 2] = ["OAuthBearerValidatorCallbackHandler", UNSECURED_HANDLER];

pub(super) const LOGIN_HANDLER: &str = "sasl.login.callback.handler.class";
pub(super) const LOGIN_HANDLERS: [&str; 2] =
    ["OAuthBearerLoginCallbackHandler", "OAuthBearerUnsecuredLoginCallbackHandler"];

/// The rules for the tokens of a listener.
pub(super) fn validator(
    settings: &Settings,
    listener: &str,
) -> Result<TokenValidator, ConfigError> {
    let own = settings.of_listener(listener).of_mechanism(Mechanism::OAuthBearer.name());
    let validators = ["DefaultJwtValidator", "BrokerJwtValidator"];
    built_in_class(&own, "sasl.oauthbearer.jwt.validator.class", &validators)?;
    let required = [KEY_SET_URL, AUDIENCE, ISSUER].into_iter();
    if built_in_class(&own, SERVER_HANDLER, &HANDLERS)? == Some(UNSECURED_HANDLER) {
        for name in required.filter(|name| !own.text(name).is_empty()) {
            tracing::warn!(
                "The setting {} has no effect on the listener {listener}, which takes unsigned \
                 tokens: remove it or {}.",
                own.spelling(name),
                own.spelling(SERVER_HANDLER)
            );
        }
        let entry = jaas::require(settings, listener, Mechanism::OAuthBearer)?;
        let rules = UnsecuredTokens::from_jaas(&entry);
        return rules
            .map(TokenValidator::Unsecured)
            .map_err(|why| own.invalid("sasl.jaas.config", why));
    }
    let is_set = |name: &str| !own.text(name).is_empty();
    let is_waived = |name: &str| match name {
        AUDIENCE => own.get::<bool>("sasl.oauthbearer.allow.unverified.audience"),
        ISSUER => own.get("sasl.oauthbearer.allow.unverified.issuer"),
        _ => false,
    };
    let missing = Vec::from_iter(required.filter(|name| !is_set(name) && !is_waived(name)));
    if !missing.is_empty() {
        let unsigned = format!(
            " For unsigned tokens, with which a client chooses its principal, set {}={UNSECURED_PACKAGE}\
             {UNSECURED_HANDLER}.",
            own.with_prefix(SERVER_HANDLER)
        );
        return refuse(format!(
            "The listener {listener} cannot verify OAUTHBEARER tokens: set {}.{}",
            missing.join(" and "),
            if is_set(KEY_SET_URL) { "" } else { &unsigned }
        ));
    }
    Ok(TokenValidator::Signed(SignedTokens {
        issuer: is_set(ISSUER).then(|| own.text(ISSUER).to_owned()),
        audiences: is_set(AUDIENCE)
            .then(|| own.list(AUDIENCE).into_iter().map(str::to_owned).collect()),
        clock_skew: Duration::from_secs(own.get("sasl.oauthbearer.clock.skew.seconds")),
        subject_claim: own.text("sasl.oauthbearer.sub.claim.name").to_owned(),
        scope_claim: own.text("sasl.oauthbearer.scope.claim.name").to_owned(),
    }))
}

/// Whether the settings ask this node to get its own tokens from an identity provider.
pub(super) fn needs_signed_login(settings: &Settings, listener: &str) -> bool {
    let own = settings.of_listener(listener).of_mechanism(Mechanism::OAuthBearer.name());
    own.text(LOGIN_HANDLER).ends_with(LOGIN_HANDLERS[0]) || !own.text(KEY_SET_URL).is_empty()
}

//! The settings by which a listener judges OAUTHBEARER tokens (KIP-768).
//!
//! Without a key set Kafka takes unsigned tokens. Millrace takes them only if the settings name
//! their handler.

use std::time::Duration;

use millrace_config::{ConfigError, Key, Settings, broker, key, or_zero, refuse};
use millrace_security::{Mechanism, SignedTokens, TokenValidator, UnsecuredTokens};

use super::jaas;
use super::policy::{SERVER_HANDLER, built_in_class};

pub(super) const KEY_SET_URL: Key<Option<key::Text>> = broker::SASL_OAUTHBEARER_JWKS_ENDPOINT_URL;
const AUDIENCE: Key<key::List> = broker::SASL_OAUTHBEARER_EXPECTED_AUDIENCE;
const ISSUER: Key<Option<key::Text>> = broker::SASL_OAUTHBEARER_EXPECTED_ISSUER;

const UNSECURED_PACKAGE: &str = "org.apache.kafka.common.security.oauthbearer.internals.unsecured.";
const UNSECURED_HANDLER: &str = "OAuthBearerUnsecuredValidatorCallbackHandler";
pub(super) const HANDLERS: [&str; 2] = ["OAuthBearerValidatorCallbackHandler", UNSECURED_HANDLER];

pub(super) const LOGIN_HANDLER: Key<Option<key::Text>> = broker::SASL_LOGIN_CALLBACK_HANDLER_CLASS;
pub(super) const LOGIN_HANDLERS: [&str; 2] =
    ["OAuthBearerLoginCallbackHandler", "OAuthBearerUnsecuredLoginCallbackHandler"];

/// The rules for the tokens of a listener.
pub(super) fn validator(
    settings: &Settings,
    listener: &str,
) -> Result<TokenValidator, ConfigError> {
    let own = settings.of_listener(listener).of_mechanism(Mechanism::OAuthBearer.name());
    let validators = ["DefaultJwtValidator", "BrokerJwtValidator"];
    built_in_class(&own, broker::SASL_OAUTHBEARER_JWT_VALIDATOR_CLASS, &validators)?;
    let is_set = |key: &Key| !own.text(*key).is_empty();
    if built_in_class(&own, SERVER_HANDLER, &HANDLERS)? == Some(UNSECURED_HANDLER) {
        for key in
            [KEY_SET_URL.untyped(), AUDIENCE.untyped(), ISSUER.untyped()].into_iter().filter(is_set)
        {
            tracing::warn!(
                "The setting {} has no effect on the listener {listener}, which accepts unsigned \
                 tokens: remove it or {}.",
                own.spelling(key),
                own.spelling(SERVER_HANDLER)
            );
        }
        let entry = jaas::require(settings, listener, Mechanism::OAuthBearer)?;
        let rules = UnsecuredTokens::from_jaas(&entry);
        return rules
            .map(TokenValidator::Unsecured)
            .map_err(|why| own.invalid(broker::SASL_JAAS_CONFIG, why));
    }
    let required = [
        Some(KEY_SET_URL.untyped()),
        (!own.get::<bool>(broker::SASL_OAUTHBEARER_ALLOW_UNVERIFIED_AUDIENCE))
            .then_some(AUDIENCE.untyped()),
        (!own.get::<bool>(broker::SASL_OAUTHBEARER_ALLOW_UNVERIFIED_ISSUER))
            .then_some(ISSUER.untyped()),
    ];
    let missing = required.into_iter().flatten().filter(|key| !is_set(key));
    let missing = Vec::from_iter(missing.map(|key| key.name));
    if !missing.is_empty() {
        let unsigned = format!(
            " For unsigned tokens, with which a client chooses its principal, set {}={UNSECURED_PACKAGE}\
             {UNSECURED_HANDLER}.",
            own.with_prefix(SERVER_HANDLER)
        );
        return refuse(format!(
            "The listener {listener} cannot verify OAUTHBEARER tokens: set {}.{}",
            missing.join(" and "),
            if is_set(&KEY_SET_URL.untyped()) { "" } else { &unsigned }
        ));
    }
    Ok(TokenValidator::Signed(SignedTokens {
        issuer: is_set(&ISSUER.untyped()).then(|| own.text(ISSUER).to_owned()),
        audiences: is_set(&AUDIENCE.untyped())
            .then(|| own.get::<Vec<&str>>(AUDIENCE).into_iter().map(str::to_owned).collect()),
        clock_skew: Duration::from_secs(or_zero(
            own.get(broker::SASL_OAUTHBEARER_CLOCK_SKEW_SECONDS),
        )),
        subject_claim: own.text(broker::SASL_OAUTHBEARER_SUB_CLAIM_NAME).to_owned(),
        scope_claim: own.text(broker::SASL_OAUTHBEARER_SCOPE_CLAIM_NAME).to_owned(),
    }))
}

/// Whether the settings ask this node to get its own tokens from an identity provider.
pub(super) fn needs_signed_login(settings: &Settings, listener: &str) -> bool {
    let own = settings.of_listener(listener).of_mechanism(Mechanism::OAuthBearer.name());
    own.text(LOGIN_HANDLER).ends_with(LOGIN_HANDLERS[0]) || !own.text(KEY_SET_URL).is_empty()
}

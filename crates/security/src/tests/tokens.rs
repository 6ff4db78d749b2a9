//! OAUTHBEARER. PyJWT made `keys.json` and `tokens.json`: see `make_tokens.py`.

use std::collections::BTreeMap;
use std::time::Duration;

use aws_lc_rs::hmac;
use aws_lc_rs::signature::{Ed25519KeyPair, KeyPair};
use base64::prelude::{BASE64_URL_SAFE_NO_PAD as BASE64, Engine};
use millrace_model::Timestamp;
use serde_json::{Value, json};

use crate::*;

const NOW: Timestamp = Timestamp(1_000_000);

impl Accounts for TokenValidator {
    fn decoy_key(&self) -> &[u8] {
        b"decoy"
    }

    fn token_validator(&self) -> Option<&TokenValidator> {
        Some(self)
    }
}

fn signed() -> TokenValidator {
    TokenValidator::Signed(SignedTokens {
        issuer: Some("idp".into()),
        audiences: Some(vec!["kafka".into()]),
        clock_skew: Duration::from_secs(30),
        subject_claim: "sub".into(),
        scope_claim: "scope".into(),
    })
}

fn entry(options: &str) -> JaasEntry {
    JaasEntry::parse(&format!("{} required {options};", LoginModule::OAuthBearer.class())).unwrap()
}

fn key() -> Ed25519KeyPair {
    Ed25519KeyPair::from_seed_unchecked(&[7; 32]).unwrap()
}

/// `object` with the fields of `changes`; null removes one.
fn changed(mut object: Value, changes: &Value) -> Value {
    let fields = object.as_object_mut().unwrap();
    fields.extend(changes.as_object().unwrap().clone());
    fields.retain(|_, value| !value.is_null());
    object
}

fn keys(changes: &Value) -> Result<KeySet, SettingError> {
    let key =
        json!({"kty": "OKP", "crv": "Ed25519", "kid": "k", "x": BASE64.encode(key().public_key())});
    KeySet::parse(json!({"keys": [changed(key, changes)]}).to_string().as_bytes())
}

/// A good token with these changes, signed as its header says.
fn token(header: &Value, claims: &Value) -> String {
    let header = changed(json!({"alg": "EdDSA", "kid": "k"}), header);
    let good = json!({"sub": "alice", "iss": "idp", "aud": "kafka", "iat": 1, "exp": 2_000});
    let text =
        [&header, &changed(good, claims)].map(|part| BASE64.encode(part.to_string())).join(".");
    let public = hmac::Key::new(hmac::HMAC_SHA256, key().public_key().as_ref());
    let signature = match header["alg"].as_str() {
        Some("none") => String::new(),
        Some("HS256") => BASE64.encode(hmac::sign(&public, text.as_bytes())),
        _ => BASE64.encode(key().sign(text.as_bytes())),
    };
    format!("{text}.{signature}")
}

fn check(token: &str, keys: &KeySet, expected: &str) {
    let verdict = signed().validate(token, Some(keys), NOW);
    let verdict =
        verdict.map_or_else(|error| error.reason, |identity| format!("is {}", identity.name));
    assert!(verdict.contains(expected), "{verdict}; expected: {expected}");
}

#[test]
fn tokens_of_another_library_pass_in_every_algorithm() {
    let keys = KeySet::parse(include_bytes!("keys.json")).unwrap();
    let tokens: BTreeMap<&str, &str> = serde_json::from_str(include_str!("tokens.json")).unwrap();
    assert_eq!((keys.len(), tokens.len()), (5, 10));
    let other = token(&json!({}), &json!({"sub": "admin"}));
    let claims = |token: &str| token.split('.').nth(1).unwrap().to_owned();
    for token in tokens.values() {
        check(token, &keys, "is alice");
        check(&token.replace(&claims(token), &claims(&other)), &keys, "signature is wrong");
    }
}

/// CVE-2026-33557.
#[test]
fn the_key_set_decides_how_a_token_is_signed() {
    let same = json!({});
    let good = token(&same, &same);
    let set = keys(&same).unwrap();
    for (header, expected) in [
        (json!({"kid": null}), "is alice"),
        (json!({"alg": "none"}), "algorithm 'none'"),
        (json!({"alg": "HS256"}), "algorithm 'HS256'"),
        (json!({"alg": null}), "algorithm ''"),
        (json!({"kid": "new"}), "lacks the token's key 'new'"),
        (json!({"crit": ["b64"]}), "'crit'"),
    ] {
        let token = token(&header, &same);
        check(&token, &set, expected);
        let message = format!("n,,\x01auth=Bearer {token}\x01\x01");
        assert_eq!(lacks_key(message.as_bytes(), &set), header["kid"] == "new");
    }
    check(&good, &keys(&json!({"alg": "ES256"})).unwrap(), "algorithm 'EdDSA'");
    check(&good, &keys(&json!({"x": "AA"})).unwrap(), "signature is wrong");
    signed().validate(&good, None, NOW).unwrap_err();
    for end in 0..good.len() {
        signed().validate(&good[..end], Some(&set), NOW).unwrap_err();
    }
    for unusable in [
        json!({"use": "enc"}),
        json!({"kty": "oct", "k": "AA"}),
        json!({"kty": "RSA", "n": "AQAB", "e": "AQAB"}),
    ] {
        keys(&unusable).unwrap_err();
    }
}

/// CVE-2026-110985.
#[test]
fn every_claim_is_checked() {
    for (claims, expected) in [
        (json!({"exp": 970.5, "nbf": 1_030}), "is alice"),
        (json!({"exp": 1e300}), "is alice"),
        (json!({"exp": 970}), "expired at 1970-01-01T00:16:10Z"),
        (json!({"exp": "2000"}), "is no time"),
        (json!({"nbf": 1_031}), "not valid before"),
        (json!({"exp": null}), "lacks the claim 'exp'"),
        (json!({"iat": null}), "lacks the claim 'iat'"),
        (json!({"sub": " "}), "lacks the claim 'sub'"),
        (json!({"iss": "idp/"}), "issuer is 'idp/'"),
        (json!({"iss": null}), "issuer is ''"),
        (json!({"aud": ["web"]}), "audience is 'web'"),
        (json!({"aud": null}), "audience is ''"),
        (json!({"scope": [""]}), "empty scope"),
        (json!({"pad": "x".repeat(65_536)}), "longer than"),
    ] {
        check(&token(&json!({}), &claims), &keys(&json!({})).unwrap(), expected);
    }
}

#[test]
fn the_example_of_rfc_7628_is_read() {
    let message = "n,a=user@example.com,\x01host=server.example.com\x01port=143\x01\
                   auth=Bearer vF9dft4qmTc2Nvb3RlckBhbHRhdmlzdGEuY29tCg==\x01\x01";
    let parsed = oauth::Message::parse(message).unwrap();
    assert_eq!(parsed.token, "vF9dft4qmTc2Nvb3RlckBhbHRhdmlzdGEuY29tCg==");
    parsed.check_subject("user@example.com").unwrap();
    for (old, new) in [("Bearer", "Basic"), ("port", "auth"), ("\x01\x01", "\x01")] {
        assert!(oauth::Message::parse(&message.replace(old, new)).is_none(), "{new}");
    }
}

#[test]
fn unsigned_tokens_pass_only_where_they_are_asked_for() {
    let options = "unsecuredLoginStringClaim_sub=bob unsecuredLoginListClaim_scope='|a|b' \
                   unsecuredLoginLifetimeSeconds=5 unsecuredLoginExtension_trace=1";
    let credential = ClientCredential::from_jaas(Mechanism::OAuthBearer, &entry(options)).unwrap();
    let start = || ClientLogin::start(&credential, [0; 32], NOW);
    let server = || ServerLogin::new(Mechanism::OAuthBearer, [0; 32]).unwrap();
    let needing = |scope| {
        let entry = entry(&format!("unsecuredValidatorRequiredScope={scope}"));
        TokenValidator::Unsecured(UnsecuredTokens::from_jaas(&entry).unwrap())
    };
    let message = start().1;
    let end = Timestamp(1_005_000);
    let bob = Identity { expires: Some(end), ..Identity::named("bob") };
    let done = server().step(&message, &needing("b"), NOW);
    assert!(matches!(done, Ok(ServerStep::Done { identity, .. }) if identity == bob));
    // CVE-2017-12610.
    let as_admin = [b"n,a=admin", &message[2..]].concat();
    assert!(server().step(&as_admin, &needing("b"), NOW).unwrap_err().reason.contains("act as"));

    for (validator, now, status) in [
        (signed(), NOW, "invalid_token"),
        (needing("b"), end, "invalid_token"),
        (needing("c"), NOW, "insufficient_scope"),
    ] {
        let mut server = server();
        let Ok(ServerStep::Challenge(answer)) = server.step(&message, &validator, now) else {
            panic!("no {status}")
        };
        assert!(start().0.step(&answer).unwrap_err().reason.contains(status));
        let refusal = server.refusal().unwrap().clone();
        assert_eq!(server.step(b"\x01", &validator, now).unwrap_err(), refusal);
        assert_eq!(refusal.client_message(Mechanism::OAuthBearer, false).as_bytes(), answer);
    }
}

#[test]
fn a_grant_is_the_example_of_rfc_6749() {
    let grant = ClientGrant {
        client_id: "s6BhdRkqt3".into(),
        client_secret: "gX1fBat3bV".into(),
        scope: Some("a b&c".into()),
        encode_header: true,
    };
    assert_eq!(grant.authorization().expose(), "Basic czZCaGRSa3F0MzpnWDFmQmF0M2JW");
    assert_eq!(grant.form(), "grant_type=client_credentials&scope=a+b%26c");
    assert_eq!(ClientGrant::token_of(br#"{"access_token":"t"}"#), Ok("t".into()));
    ClientGrant::token_of(b"<html>").unwrap_err();
}

//! The chains and stores in `stores/company/`, as a company's authority makes them.

use super::*;

const OUTSIDE: &str = "outside the name constraints of";
const NO_AUTHORITY: &str = "-authority has signed another certificate, but is not a CA";
const UNTRUSTED: &str = "is not signed by a CA";
const UNKNOWN: &str = "has the extension 1.3.6.1.4.1.32473.2";
const SHA1: &str = "SHA-1, which can be forged: have it signed with SHA-256, or set millrace.ssl.";

fn chain(name: &str) -> Vec<Certificate> {
    Certificate::read_all(&file(&format!("company/{name}.pem"))).unwrap()
}

fn verdict(judge: &Tls, chain: &[Certificate]) -> String {
    judge.check_client(chain).map_or_else(|why| why.0, |()| "ok".to_owned())
}

fn judge(more: &str) -> Tls {
    load(&(trusting("company/root") + more)).unwrap()
}

const TAKEN: [&str; 9] = [
    "version-1",
    "marked-as-authority",
    "long-salt",
    "policies",
    "any-usage",
    "any-usage-above",
    "length-0",
    "in-directory",
    "in-domain",
];

#[tokio::test]
async fn chains_that_java_takes_are_taken() {
    let server = node(&trusting("company/root"));
    for name in TAKEN {
        let client = showing("alice", &format!("company/{name}"));
        expect(&meet(&server, &client).await[0], "ok CN=", name);
    }
}

#[test]
fn name_constraints_hold_for_the_common_name_of_an_ordinary_certificate() {
    let judge = load(&trusting("company/team")).unwrap();
    expect(&verdict(&judge, &chain("outside-the-team")), OUTSIDE, "outside-the-team");
}

#[test]
fn a_chain_with_a_fault_is_refused_with_its_reason() {
    for judge in [judge(""), judge("allow.sha1=true")] {
        for (name, reason) in [
            ("no-authority", NO_AUTHORITY),
            ("version-1-above", NO_AUTHORITY),
            ("no-signing", NO_AUTHORITY),
            ("no-signing-version-3", NO_AUTHORITY),
            ("too-long", "allows 0 authorities below it, not 1"),
            ("expired-above", "CN=expired-above-authority expired on"),
            ("server-usage", "CN=server-usage lacks clientAuth"),
            ("server-usage-above", "CN=server-usage-above-authority lacks clientAuth"),
            ("forged", UNTRUSTED),
            ("md5", "is signed with MD5"),
            ("unknown-critical", UNKNOWN),
            ("unknown-critical-above", UNKNOWN),
            ("explicit-policy", "has the extension 2.5.29.36"),
            ("out-of-directory", OUTSIDE),
            ("out-of-directory-below", OUTSIDE),
            ("excluded-directory", OUTSIDE),
            ("other-host", OUTSIDE),
            ("excluded-host", OUTSIDE),
            ("wildcard", OUTSIDE),
            ("other-email", OUTSIDE),
            ("other-uri", OUTSIDE),
            ("other-address", OUTSIDE),
            ("other-common-name", OUTSIDE),
            ("other-email-in-subject", OUTSIDE),
        ] {
            expect(&verdict(&judge, &chain(name)), reason, name);
        }
    }
}

#[test]
fn every_signature_of_a_chain_counts_and_so_does_its_root() {
    let judge = judge("allow.sha1=true");
    let stranger = node("allow.sha1=true");
    for name in TAKEN.into_iter().chain(["sha1", "sha1-above"]) {
        let whole = chain(name);
        expect(&verdict(&judge, &whole), "ok", name);
        expect(&verdict(&stranger, &[whole.clone(), chain("root")].concat()), UNTRUSTED, name);
        for at in 0..whole.len() {
            let mut der = whole[at].der.to_vec();
            *der.last_mut().unwrap() ^= 1;
            let mut changed = whole.clone();
            changed[at].der = der.into();
            expect(&verdict(&judge, &changed), UNTRUSTED, name);
        }
    }
}

#[test]
fn one_setting_admits_sha1() {
    for name in ["sha1", "sha1-above"] {
        let own = owning("alice", &format!("company/{name}"));
        expect(&verdict(&judge(""), &chain(name)), SHA1, name);
        expect(&load(&own).unwrap_err().0, SHA1, name);
        assert_eq!(judge(&(own + "allow.sha1=true")).check_own_chain(), Ok(()), "{name}");
    }
}

#[test]
fn stores_of_other_makers_open_with_their_whole_chain() {
    let at = |store| format!("{PASSWORD};keystore.location=@company/{store}");
    for store in [
        "rc2-128.p12",
        "no-mac.p12",
        "open.p12",
        "bouncy-castle.p12",
        "key-password.p12;key.password=key-secret",
        "rc2-128.p12;key.password=unused",
    ] {
        assert_eq!(judge(&at(store)).chain(), chain("version-1"), "{store}");
        let why = load(&(at(store) + ";keystore.password=my-secret")).unwrap_err().0;
        expect(&why, "password is wrong", store);
    }
    expect(&load(&at("key-password.p12")).unwrap_err().0, "ssl.key.password is wrong", "own");
    expect(&load(&at("rc4.p12")).unwrap_err().0, "convert it with `keytool", "RC4");
}

#[test]
fn a_trust_store_needs_no_key_password_and_trusts_no_unmarked_issuer() {
    let store = "truststore.location=@company/key-password.p12;truststore.password=store-secret";
    let judge = load(store).unwrap();
    expect(&verdict(&judge, &chain("version-1")), "ok", "its own");
    expect(&verdict(&judge, &chain("policies")), UNTRUSTED, "of the same issuer");
}

#[test]
fn a_cut_or_changed_pkcs12_store_is_noticed() {
    let whole = file("company/open.p12");
    let chains = |store: &[u8]| {
        let entries = p12::entries(store, Some("store-secret")).ok()?;
        Some(Vec::from_iter(entries.into_iter().map(|entry| (entry.key, entry.chain))))
    };
    let right = chains(&whole).unwrap();
    for at in 0..whole.len() {
        assert!(chains(&whole[..at]).is_none());
        let mut changed = whole.clone();
        changed[at] ^= 0xff;
        assert!(chains(&changed).is_none_or(|read| read == right), "{at}");
    }
}

#[test]
fn all_unusable_stores_are_named_at_once() {
    let both = "keystore.location=@absent.jks;truststore.location=@trust.p12;truststore.password=x";
    let why = load(both).unwrap_err().0;
    assert!(why.contains("absent.jks") && why.contains("truststore.password is wrong"), "{why}");
}

//! PLAIN and SCRAM, for users, delegation tokens and nodes.

use std::sync::LazyLock;

use base64::prelude::{BASE64_STANDARD, Engine};
use millrace_model::{BrokerId, Secret, Timestamp};

use crate::ScramHash::{Sha256, Sha512};
use crate::client_login::scram::greet;
use crate::server_login::scram::{Subject, challenge};
use crate::*;

const NOW: Timestamp = Timestamp(1_000);

// RFC 7677, section 3.
const CLIENT_NONCE: &str = "rOprNGfwEbeRWgbNEkqO";
const SERVER_NONCE: &str = "%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0";
const FIRST: &str = "n,,n=user,r=rOprNGfwEbeRWgbNEkqO";
const CHALLENGE: &str =
    "r=rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0,s=W22ZaJ0SNY7soEsUEjb6gQ==,i=4096";
const LAST: &str = "c=biws,r=rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0,\
                    p=dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ=";
const VERIFIER: &str = "v=6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4=";

struct Known {
    plain: PlainUsers,
    pencil: [ScramCredential; 2],
    secret: Secret,
}

static KNOWN: LazyLock<Known> = LazyLock::new(|| {
    let entry = format!("{} required user_tim=tanstaaftanstaaf;", LoginModule::Plain.class());
    let salt = BASE64_STANDARD.decode("W22ZaJ0SNY7soEsUEjb6gQ==").unwrap();
    Known {
        plain: PlainUsers::from_jaas(&JaasEntry::parse(&entry).unwrap()),
        pencil: [Sha256, Sha512]
            .map(|hash| ScramCredential::from_password(hash, &"pencil".into(), &salt, 4096)),
        secret: "Jefe".into(),
    }
});

impl Accounts for Known {
    fn decoy_key(&self) -> &[u8] {
        b"decoy"
    }

    fn plain_users(&self) -> Option<&PlainUsers> {
        Some(&self.plain)
    }

    fn scram_user(&self, hash: ScramHash, name: &str) -> Option<ScramCredential> {
        ["user", "é,=2C", "3"]
            .contains(&name)
            .then(|| self.pencil[usize::from(hash == Sha512)].clone())
    }

    fn token_key(&self) -> Option<&Secret> {
        Some(&self.secret)
    }

    fn delegation_token(&self, id: &str) -> Option<TokenOwner> {
        let expires = Timestamp(id.strip_prefix("until-")?.parse().ok()?);
        Some(TokenOwner { name: "owner".to_owned(), expires })
    }

    fn node_credential(&self) -> Option<ScramCredential> {
        Some(ScramCredential::of_node(&self.secret, b"cluster"))
    }
}

fn log_in(credential: &ClientCredential) -> Result<Identity, LoginError> {
    let mut server = ServerLogin::new(credential.mechanism(), [1; 32]).unwrap();
    let (mut client, mut message) = ClientLogin::start(credential, [2; 32], NOW);
    loop {
        match server.step(&message, &*KNOWN, NOW)? {
            ServerStep::Challenge(answer) => message = client.step(&answer).unwrap().unwrap(),
            ServerStep::Done { answer, identity } => {
                assert_eq!(client.step(&answer), Ok(None));
                return Ok(identity);
            }
        }
    }
}

fn scram(user: &str, password: &str, delegation_token: bool) -> ClientCredential {
    ClientCredential::Scram {
        hash: Sha512,
        user: user.into(),
        password: password.into(),
        delegation_token,
    }
}

fn plain(user: &str, password: &str) -> ClientCredential {
    ClientCredential::Plain { user: user.into(), password: password.into() }
}

fn first_step(mechanism: Mechanism, message: &str) -> Result<ServerStep, LoginError> {
    ServerLogin::new(mechanism, [1; 32]).unwrap().step(message.as_bytes(), &*KNOWN, NOW)
}

fn last_step(message: &str) -> Result<(Identity, String), LoginError> {
    let (server, answer) = challenge(Sha256, Subject::User, FIRST, SERVER_NONCE, &*KNOWN).unwrap();
    assert_eq!(answer, CHALLENGE);
    server.finish(message, &*KNOWN, NOW)
}

#[test]
fn both_sides_speak_the_example_of_rfc_7677() {
    let (client, first) = greet(Sha256, "user", &"pencil".into(), false, CLIENT_NONCE.into());
    let (client, last) = client.prove(CHALLENGE).unwrap();
    assert_eq!([first, last], [FIRST, LAST]);
    assert_eq!(last_step(LAST), Ok((Identity::named("user"), VERIFIER.to_owned())));
    client.verify(VERIFIER).unwrap();
}

#[test]
fn plain_speaks_the_example_of_rfc_4616_and_allows_one_guess() {
    let tim = plain("tim", "tanstaaftanstaaf");
    let (_, message) = ClientLogin::start(&tim, [0; 32], NOW);
    assert_eq!(message, b"\0tim\0tanstaaftanstaaf");
    assert_eq!(log_in(&tim), Ok(Identity::named("tim")));
    for bad in [&b""[..], b"\0tim", b"\0tim\0", b"\0\0x", b"\0tim\0tanstaaftanstaaf\0", b"\xff"] {
        let mut server = ServerLogin::new(Mechanism::Plain, [0; 32]).unwrap();
        server.step(bad, &*KNOWN, NOW).unwrap_err();
        server.step(&message, &*KNOWN, NOW).unwrap_err();
    }
}

#[test]
fn names_keep_their_commas_and_equals_signs() {
    assert_eq!(log_in(&scram("é,=2C", "pencil", false)), Ok(Identity::named("é,=2C")));
}

/// CVE-2017-12610.
#[test]
fn a_client_cannot_ask_to_be_another_user() {
    for (mechanism, message, user) in [
        (Mechanism::Plain, "ID\0tim\0tanstaaftanstaaf", "tim"),
        (Mechanism::Scram(Sha256), "n,a=ID,n=user,r=x", "user"),
        (Mechanism::Node, "n,a=ID,n=3,r=x", "3"),
    ] {
        first_step(mechanism, &message.replace("ID", user)).unwrap();
        let error = first_step(mechanism, &message.replace("ID", "admin")).unwrap_err();
        assert!(error.client_message(mechanism, false).contains("authorization id"), "{error}");
    }
}

/// CVE-2024-56128.
#[test]
fn every_change_of_the_last_message_fails() {
    for (old, new, reason) in [
        (",r=", ",r=x", "nonce"),
        ("k0,", "k0x,", "nonce"),
        ("biws", "eSws", "channel binding"),
        ("dVQ=", "dVQA", "malformed"),
        (",p=", ",x=1,p=", "wrong password"),
    ] {
        let error = last_step(&LAST.replace(old, new)).unwrap_err();
        assert!(error.reason.contains(reason), "{new}: {error}");
    }
    for at in 0..LAST.len() {
        last_step(&LAST[..at]).unwrap_err();
        last_step(&format!("{}8{}", &LAST[..at], &LAST[at + 1..])).unwrap_err();
    }
}

#[test]
fn the_client_may_repeat_its_nonce_once_as_old_librdkafka_does() {
    let keys = &KNOWN.pencil[0];
    let salted = Sha256.salted_password(&"pencil".into(), &keys.salt, keys.iterations);
    let client_key = Sha256.client_key(salted.expose());
    for (times, is_taken) in [(0, false), (1, true), (2, true), (3, false)] {
        let unproved = format!("c=biws,r={}{SERVER_NONCE}", CLIENT_NONCE.repeat(times));
        let transcript = format!("n=user,r={CLIENT_NONCE},{CHALLENGE},{unproved}");
        let signature = Sha256.sign(keys.stored_key.expose(), &transcript);
        let proof = crate::scram::xor(client_key.expose(), signature.expose());
        let last = format!("{unproved},p={}", BASE64_STANDARD.encode(proof.expose()));
        assert_eq!(last_step(&last).is_ok(), is_taken, "{times} times");
    }
}

#[test]
fn malformed_first_messages_fail() {
    let long = format!("n,,n=user,r={}", "x".repeat(10_000));
    for message in [
        "",
        "n,,",
        "n,,n=,r=x",
        "n,,n=u,r=",
        "n,,n=u=,r=x",
        "n,,m=1,n=u,r=x",
        "p=tls-unique,,n=u,r=x",
        "n,,n=u,r=x,y",
        &long,
    ] {
        first_step(Mechanism::Scram(Sha256), message).unwrap_err();
    }
}

#[test]
fn only_the_operator_learns_whether_a_user_exists() {
    let stranger = format!("\n{}", "x".repeat(1_000));
    for pair in [
        [plain("tim", "guess"), plain(&stranger, "guess")],
        [scram("user", "guess", false), scram(&stranger, "guess", false)],
    ] {
        let mechanism = pair[0].mechanism();
        let [wrong, unknown] = pair.each_ref().map(|credential| log_in(credential).unwrap_err());
        assert_eq!(
            wrong.client_message(mechanism, false),
            unknown.client_message(mechanism, false)
        );
        assert!(wrong.reason.starts_with("wrong password"), "{wrong}");
        assert!(unknown.reason.starts_with(r"unknown user '\nx") && unknown.reason.len() < 250);
        assert!(!format!("{pair:?} {wrong:?} {unknown:?}").contains("guess"));
    }
    let answer = |message| challenge(Sha256, Subject::User, message, "y", &*KNOWN).unwrap().1;
    assert_eq!(answer("n,,n=eve,r=x"), answer("n,,n=eve,r=x"));
    assert_ne!(answer("n,,n=eve,r=x"), answer("n,,n=eva,r=x"));
    assert_ne!(answer("n,,n=eve,r=x"), answer("n,,n=eve,r=x,tokenauth=true"));
}

#[test]
fn the_client_checks_the_server() {
    let client = || greet(Sha256, "user", &"pencil".into(), false, CLIENT_NONCE.into()).0;
    for (old, new) in [("4096", "1"), ("4096", "2000000000"), ("r=r", "r=x"), (SERVER_NONCE, "")] {
        assert!(client().prove(&CHALLENGE.replace(old, new)).is_err(), "{new}");
    }
    for answer in ["", "v=", "e=other-error", &VERIFIER.replace('6', "7")] {
        client().prove(CHALLENGE).unwrap().0.verify(answer).unwrap_err();
    }
}

#[test]
fn a_delegation_token_stands_for_its_owner_until_it_expires() {
    // RFC 4231, test case 2.
    let hmac = token_hmac(&KNOWN.secret, "what do ya want for nothing?");
    assert!(hmac.expose().starts_with(&[0x16, 0x4b, 0x7a, 0x7b, 0xfc, 0xf8, 0x19, 0xe2]));
    let password = |id| BASE64_STANDARD.encode(token_hmac(&KNOWN.secret, id).expose());
    let owner = Identity { name: "owner".into(), by_token: true, expires: Some(Timestamp(1_001)) };
    assert_eq!(log_in(&scram("until-1001", &password("until-1001"), true)), Ok(owner));
    for (credential, reason) in [
        (scram("until-1000", &password("until-1000"), true), "expired"),
        (scram("until-1001", &password("until-1000"), true), "wrong HMAC"),
        (scram("until-1001", &password("until-1001"), false), "unknown user"),
        (scram("user", "pencil", true), "unknown delegation token"),
    ] {
        assert!(log_in(&credential).unwrap_err().reason.contains(reason), "{reason}");
    }
}

#[test]
fn only_the_node_secret_makes_a_node() {
    let node = |id, secret: &str| {
        log_in(&ClientCredential::Node { id: BrokerId(id), secret: secret.into() })
    };
    assert_eq!(node(3, "Jefe"), Ok(Identity::named("3")));
    node(-1, "Jefe").unwrap_err();
    // This is the password of the user "3".
    node(3, "pencil").unwrap_err();
    let id = "until-1001";
    let hmac = BASE64_STANDARD.encode(token_hmac(&KNOWN.secret, id).expose());
    let (client, first) = greet(Sha512, id, &hmac.into(), true, "x".into());
    let (server, answer) = challenge(Sha512, Subject::Node, &first, "y", &*KNOWN).unwrap();
    server.finish(&client.prove(&answer).unwrap().1, &*KNOWN, NOW).unwrap_err();
}

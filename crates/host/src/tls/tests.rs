//! Handshakes with the stores in `stores/`, which keytool and openssl have written.

mod company;

use std::collections::BTreeMap;
use std::fs;

use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::*;
use crate::disk::RealDisk;
use crate::network::{Network, RealNetwork};

const PROTOCOLS: [&str; 2] = ["TLSv1.2", "TLSv1.3"];
const PASSWORD: &str = "keystore.password=store-secret";
const STORES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/src/tls/stores/");

/// Settings without `ssl.`, separated by `;`. `@` is the folder of the stores.
fn settings(text: &str) -> Result<TlsSettings, TlsError> {
    let text = text.replace('@', STORES);
    let values: BTreeMap<_, _> = text.split(';').filter_map(|pair| pair.split_once('=')).collect();
    TlsSettings::read(&|name| values.get(name.split_once("ssl.")?.1).copied(), &RealDisk)
}

fn load(text: &str) -> Result<Tls, TlsError> {
    Tls::new(&settings(text)?)
}

fn file(name: &str) -> Vec<u8> {
    fs::read(format!("{STORES}{name}")).unwrap()
}

/// PEM files on one line, as a properties file gives them.
fn inline(names: &str, ending: &str) -> String {
    let bytes = names.split(' ').flat_map(|name| file(&format!("{name}.{ending}")));
    String::from_utf8(bytes.collect()).unwrap().replace('\n', " ")
}

fn owning(key: &str, chain: &str) -> String {
    let key = inline(key, "key");
    let chain = inline(chain, "pem");
    format!("keystore.type=PEM;keystore.key={key};keystore.certificate.chain={chain};")
}

fn trusting(names: &str) -> String {
    format!("truststore.type=PEM;truststore.certificates={};", inline(names, "pem"))
}

/// `CN=node`, which requires a certificate of its own authority.
pub(crate) fn node(more: &str) -> Tls {
    load(&(owning("node", "node") + &trusting("ca") + "client.auth=required;" + more)).unwrap()
}

/// A peer that shows any chain with any key, as other programs can.
fn showing(key: &str, chain: &str) -> Tls {
    let honest = node("");
    let suites = Suites::select(&TlsSettings::default(), &mut Vec::new()).unwrap();
    let key = pem::key(inline(key, "key").as_bytes(), None).unwrap();
    let key = CertifiedKey::new(
        pem::certificates(inline(chain, "pem").as_bytes()).unwrap(),
        suites.provider.key_provider.load_private_key(key).unwrap(),
    );
    let (acceptor, connector) = both_sides(&suites, &honest.verifier, Some(key)).unwrap();
    Tls { acceptor, connector, ..honest }
}

async fn sockets() -> (BoxStream, BoxStream) {
    let mut listener = RealNetwork.listen("127.0.0.1", 0).await.unwrap();
    let client = RealNetwork.connect("127.0.0.1", listener.local_address().unwrap().port()).await;
    (listener.accept().await.unwrap(), client.unwrap())
}

/// What the server and the client say: `ok` (with the client's subject), or the error.
async fn meet(server: &Tls, client: &Tls) -> [String; 2] {
    let (accepted, dialled) = sockets().await;
    let serve = async {
        let (mut stream, subject) = server.accept(accepted).await?;
        stream.write_u8(1).await?;
        stream.flush().await?;
        io::Result::Ok(format!("ok {}", subject.unwrap_or_default()))
    };
    let dial = async {
        client.connect(dialled, "localhost").await?.read_u8().await.map(|_| "ok".to_owned())
    };
    let (served, dialled) = tokio::join!(serve, dial);
    [served, dialled].map(|said| said.unwrap_or_else(|error| error.to_string()))
}

#[track_caller]
fn expect(said: &str, expected: &str, case: &str) {
    let fits = said.contains(expected) && said.starts_with("ok") == expected.starts_with("ok");
    assert!(fits, "{case}: expected {expected:?}, got {said:?}");
}

#[tokio::test]
async fn key_stores_open_as_keytool_and_openssl_write_them() {
    let pem = tempfile::NamedTempFile::new().unwrap();
    let text = String::from_utf8([file("node.pem"), file("node.key")].concat()).unwrap();
    fs::write(&pem, format!("\u{feff}{}", text.replace('\n', "\r\n"))).unwrap();
    for store in [
        format!("keystore.location=@node.jks;{PASSWORD}"),
        format!("keystore.location=@alice.jks;{PASSWORD};keystore.type=PKCS12"),
        format!("keystore.location=@node-key-password.jks;{PASSWORD};key.password=key-secret"),
        format!("keystore.location=@node.p12;{PASSWORD}"),
        format!("keystore.location=@node-openssl.p12;{PASSWORD};keystore.type=pkcs12"),
        format!("keystore.location=@node-legacy.p12;{PASSWORD}"),
        format!("keystore.location=@alice.p12;{PASSWORD}"),
        format!("keystore.location={};keystore.type=PEM", pem.path().display()),
        owning("node-pkcs1", "node ca"),
        owning("alice-sec1", "alice"),
        owning("alice", "version-1"),
        owning("node-aes", "node") + "key.password=key-secret",
        owning("node-3des", "node") + "key.password=key-secret",
    ] {
        let client = load(&(trusting("ca") + &store)).expect(&store);
        expect(&meet(&node(""), &client).await[0], "ok CN=", &store);
    }
}

#[tokio::test]
async fn keys_of_p384_and_ed25519_serve_both_sides() {
    for name in ["p384", "ed25519"] {
        for protocol in PROTOCOLS {
            let more = format!("client.auth=required;enabled.protocols={protocol}");
            let tls = load(&(owning(name, name) + &trusting(name) + &more)).unwrap();
            assert_eq!(meet(&tls, &tls).await, [format!("ok CN={name}"), "ok".into()], "{more}");
        }
    }
}

#[test]
fn trust_stores_open_as_keytool_and_openssl_write_them() {
    let read = |name| Certificate::read_all(&file(name)).unwrap();
    for store in [
        "trust.jks;truststore.password=store-secret",
        "trust.jks",
        "trust.p12;truststore.password=store-secret",
        "trust-open.p12",
        "ca.pem;truststore.type=PEM",
        "alice.jks",
    ] {
        let tls = load(&format!("truststore.location=@{store}")).unwrap();
        assert_eq!(tls.check_client(&read("alice.pem")), Ok(()), "{store}");
        assert_eq!(tls.check_client(&read("node.pem")).is_ok(), store != "alice.jks");
        assert!(tls.check_client(&read("stranger.pem")).is_err(), "{store}");
    }
}

#[test]
fn each_bad_setting_has_a_sentence_of_its_own() {
    let at = |store: &str| format!("{PASSWORD};keystore.location=@{store}");
    for (text, expected) in [
        (at("absent.jks"), "cannot read ssl.keystore.location"),
        (at("node.jks;keystore.password=my-secret"), "node.jks: ssl.keystore.password is wrong"),
        (at("alice.p12;keystore.password=my-secret"), "ssl.keystore.password is wrong"),
        (at("node.jks;keystore.password="), "ssl.keystore.password is missing"),
        (at("node-key-password.jks"), "ssl.key.password is wrong"),
        (at("trust.jks"), "no private key"),
        (at("trust.jceks"), "keytool -importkeystore"),
        (at("node.pem"), "set ssl.keystore.type=PEM"),
        (at("node.pem;keystore.type=PEM"), "remove ssl.keystore.password"),
        (PASSWORD.into(), "needs ssl.keystore.location"),
        (owning("node", "node") + &at("node.jks"), "only one of"),
        (owning("node", "node") + "keystore.type=JKS", "needs ssl.keystore.type=PEM"),
        (owning("node", "alice"), "CN=alice does not belong to the private key"),
        (owning("node-aes", "node"), "set ssl.key.password"),
        (owning("node-aes", "node") + "key.password=my-secret", "ssl.key.password is wrong"),
        (owning("node-3des", "node") + "key.password=my-secret", "ssl.key.password is wrong"),
        (owning("alice", "sha1"), "CN=sha1 is signed with SHA-1"),
        (owning("short", "short"), "CN=short has an RSA key below 2048 bits"),
        (trusting("ca ca")[..1500].into(), "cut off"),
        ("truststore.type=PEM;truststore.location=@node.key".into(), "no trusted certificate"),
        ("cipher.suites=TLS_AES_128_GCM_SHA256,TLS_AES".into(), "unknown name TLS_AES:"),
        ("cipher.suites=TLS_RSA_WITH_AES_128_CBC_SHA".into(), "does not support"),
        ("cipher.suites=TLS_AES_128_GCM_SHA256;enabled.protocols=TLSv1.2".into(), "no suite"),
        ("enabled.protocols=TLSv1.1".into(), "does not support TLSv1.1"),
        ("protocol=TLSv1".into(), "must be TLSv1.2 or TLSv1.3"),
        ("provider=BCJSSE".into(), "ssl.provider=BCJSSE needs Java"),
    ] {
        let why = load(&text).expect_err(expected).0;
        assert!(why.contains(expected) && !why.contains("-secret"), "{expected}: {why}");
    }
}

#[test]
fn a_cut_or_changed_jks_store_is_noticed() {
    let whole = file("alice.jks");
    for at in 0..whole.len() {
        assert!(jks::entries(&whole[..at]).is_none());
        let mut changed = whole.clone();
        changed[at] ^= 0xff;
        assert!(jks::entries(&changed).is_none() || !jks::has_password(&changed, "store-secret"));
    }
}

#[tokio::test]
async fn certificates_are_judged_on_both_sides_in_both_protocols() {
    const UNTRUSTED: &str = "is not signed by a CA";
    const NO_HOST: &str = "does not name the host localhost";
    // The chain, the trust store, and the verdicts on a client and on a server.
    for (chain, trusted, verdicts) in [
        ("version-1", "ca", ["ok"; 2]),
        ("version-1", "version-1", ["ok"; 2]),
        ("version-1-expired", "ca", ["expired on"; 2]),
        ("version-1-forged", "ca", [UNTRUSTED; 2]),
        ("version-1-deep intermediate", "ca", ["ok"; 2]),
        ("version-1-constrained", "constrained", ["outside the name constraints"; 2]),
        ("stranger", "stranger", ["ok"; 2]),
        ("stranger", "ca", [UNTRUSTED; 2]),
        ("intermediate", "ca", ["ok"; 2]),
        ("deep intermediate", "ca", ["ok"; 2]),
        ("deep", "ca", [UNTRUSTED; 2]),
        ("common-name", "ca", ["ok"; 2]),
        ("common-name-constrained", "constrained", ["outside the name constraints", NO_HOST]),
        ("other-host", "ca", ["ok", NO_HOST]),
        ("renewed", "renewed", ["ok"; 2]),
        ("by-node", "ca node", [UNTRUSTED; 2]),
        ("by-node node", "ca node", ["CN=node has signed another certificate, but is not a CA"; 2]),
        ("by-version-1", "ca version-1", [UNTRUSTED; 2]),
        ("expired", "ca expired", ["CN=alice expired on"; 2]),
        ("server-only", "ca", ["lacks clientAuth", "ok"]),
        ("sha1", "ca", ["CN=sha1 is signed with SHA-1"; 2]),
        ("short", "ca", ["CN=short has an RSA key below"; 2]),
        // A good certificate, whose key the peer does not have.
        ("node", "ca", ["Signature"; 2]),
        ("constrained", "constrained", ["BadSignature", NO_HOST]),
    ] {
        let peer = showing("alice", chain);
        for protocol in PROTOCOLS {
            let judge = node(&format!("{}enabled.protocols={protocol}", trusting(trusted)));
            let case = format!("{chain} against {trusted} in {protocol}");
            expect(&meet(&judge, &peer).await[0], verdicts[0], &case);
            expect(&meet(&peer, &judge).await[1], verdicts[1], &case);
        }
    }
}

#[tokio::test]
async fn client_auth_decides_which_clients_need_a_certificate() {
    let anonymous = load(&trusting("ca")).unwrap();
    let clients = [anonymous, showing("alice", "alice"), showing("alice", "expired")];
    for (client_auth, verdicts) in [
        ("none", ["ok"; 3]),
        ("requested", ["ok", "ok CN=alice", "expired"]),
        ("required", ["sent no certificate", "ok CN=alice", "expired"]),
    ] {
        let server = node(&format!("client.auth={client_auth}"));
        // The second round resumes the sessions of the first.
        for (client, verdict) in clients.iter().zip(verdicts).cycle().take(6) {
            expect(&meet(&server, client).await[0], verdict, client_auth);
        }
    }
    expect(&meet(&node(""), &clients[2]).await[1], "refused this side's certificate", "client");
}

#[tokio::test]
async fn host_names_match_as_in_java_unless_the_check_is_off() {
    for (pattern, expected) in [
        ("K1.a.test", true),
        ("*.a.test", true),
        ("k*.a.test", true),
        ("*.test", false),
        ("k1.*.test", false),
        ("*", false),
    ] {
        assert_eq!(certificate::matches_host(pattern, "k1.a.test"), expected, "{pattern}");
    }
    let unchecked = node("endpoint.identification.algorithm=");
    assert_eq!(meet(&showing("alice", "other-host"), &unchecked).await[1], "ok");
    assert_ne!(meet(&showing("alice", "stranger"), &unchecked).await[1], "ok");
    let misspelt = node("endpoint.identification.algorithm=none");
    assert!(misspelt.warnings()[0].contains("must be https or empty"));
    expect(&meet(&showing("alice", "other-host"), &misspelt).await[1], "does not name", "none");
}

#[tokio::test]
async fn suites_and_protocols_have_the_names_of_java() {
    let server = node(
        "enabled.protocols=TLSv1.3, TLSv1.2, TLSv1.1;\
         cipher.suites=TLS_AES_128_GCM_SHA256,TLS_ECDHE_RSA_WITH_AES_128_CBC_SHA256",
    );
    assert_eq!(server.warnings().len(), 2);
    let old = "cipher.suites=TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384";
    assert_eq!(meet(&server, &node("")).await[1], "ok");
    assert_eq!(meet(&node(old), &node("")).await[1], "ok");
    for client in [old, "cipher.suites=TLS_AES_256_GCM_SHA384", "protocol=TLSv1.2"] {
        for said in meet(&server, &node(client)).await {
            expect(&said, "compare ssl.enabled.protocols", client);
        }
    }
}

#[test]
fn a_subject_is_printed_as_java_17_prints_it() {
    let of_java = concat!(
        r#"1.2.840.113549.1.9.1=#16056140622e63,CN=a\\b,OU=x+UID=y,O=A\, \"B\" \<C\>\;,"#,
        r"STREET=\#1,L=Köln,ST=\ a\=b\ ,C=DE,DC=test"
    );
    assert_eq!(Certificate::read_all(&file("names.pem")).unwrap()[0].subject, of_java);
}

#[tokio::test]
async fn a_client_without_tls_is_recognized() {
    let (accepted, mut dialled) = sockets().await;
    dialled.write_all(b"\0\0\0\x0a\0\x12\0\0\0\0\0\x01\xff\xff").await.unwrap();
    let error = node("").accept(accepted).await.err().unwrap();
    expect(&error.to_string(), "does not speak TLS", "ApiVersions");
}

#[tokio::test]
async fn much_data_arrives_whole_in_large_reads_and_a_bare_close_ends_it() {
    let tls = node("");
    let (accepted, dialled) = sockets().await;
    let ((mut server, _), mut client) =
        tokio::try_join!(tls.accept(accepted), tls.connect(dialled, "127.0.0.1")).unwrap();
    assert!(server.socket().is_none() && server.is_write_vectored());
    let sent = (0..=250).collect::<Vec<u8>>().repeat(50_000);
    let send = async {
        server.write_all_buf(&mut bytes::Buf::chain(&sent[..7], &sent[7..])).await.unwrap();
        server.flush().await.unwrap();
        drop(server);
    };
    let mut received = Vec::new();
    let mut largest = 0;
    let receive = async {
        while let read @ 1.. = client.read_buf(&mut received).await.unwrap() {
            largest = largest.max(read);
        }
    };
    tokio::join!(send, receive);
    assert!(received == sent && largest > 32 * 1024, "{} bytes, {largest} at once", received.len());
}

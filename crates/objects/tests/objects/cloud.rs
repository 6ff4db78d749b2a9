//! The clouds' stores against mocks on loopback. Every address here is a mock's.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use millrace_objects::{Credentials, ObjectError, Objects, StoreSettings, open};

use crate::mock::{Answer, Mock};
use crate::{host, settings};

const KEYS: &str = "access_key_id=id secret_access_key=SECRET session_token=SECRET";

fn store(settings: StoreSettings, patience_s: u64) -> Arc<dyn Objects> {
    let settings = StoreSettings { patience: Duration::from_secs(patience_s), ..settings };
    open(&host(), &settings).expect("the settings are right")
}

fn s3(mock: &Mock, options: &str, patience_s: u64) -> Arc<dyn Objects> {
    store(settings(&format!("s3://b/p endpoint={} {KEYS} {options}", mock.url)), patience_s)
}

fn refusal(status: u16, code: &str, head: &str) -> Answer {
    (status, format!("<Error><Code>{code}</Code><Message>{head}</Message></Error>"))
}

#[tokio::test]
async fn settings_that_cannot_work_are_refused_before_any_request() {
    let mock = Mock::start(|_, _| (500, String::new()));
    for (line, expected) in [
        ("s3://b endpoint=URL metadata_endpoint=URL", "has no keys"),
        ("s3://b endpoint=URL access_key_id= secret_access_key=SECRET", "has no keys"),
        ("s3://b endpoint=URL role_arn=r web_identity_token_file=f", "has no keys"),
        ("gs://b base_url=URL service_account=", "has no keys"),
        ("az://b endpoint=URL account_name=a client_id=c client_secret=SECRET", "has no keys"),
        ("az://b endpoint=URL account_key=SECRET credential_type=auto", "no option for az://"),
        ("s3://b endpoint=URL KEYS secret=SECRET", "secret is no option"),
        ("s3://b endpoint=URL KEYS token:SECRET=x", "token is no option"),
        ("s3://b endpoint=URL KEYS SECRET==", "a given name is no option"),
        ("s3://b endpoint=URL KEYS proxy_url=URL", "proxy_url is no option"),
        ("s3://b endpoint=URL KEYS allow_http=false", "has no TLS"),
        ("s3://b endpoint=URL KEYS unsigned_payload=SECRET", "an option cannot be used"),
        ("s3://b endpoint=URL KEYS token=SECRET\nSECRET", "control character"),
        ("s3://b endpoint=URL KEYS ca_bundle=/missing", "CA bundle"),
        ("s3://b endpoint=http://a:SECRET@127.0.0.1 KEYS", "without a user"),
        ("s3://a:SECRET@b endpoint=URL KEYS", "without a user"),
        ("s3://b/../c endpoint=URL KEYS", "without . or .."),
        ("gs://b base_url=URL service_account_key=\"SECRET\"", "an option cannot be used"),
        ("file:///folder region=r", "no option for file://"),
        ("file://folder", "begins with s3://"),
    ] {
        let line = line.replace("URL", &mock.url).replace("KEYS", KEYS);
        let why = open(&host(), &settings(&line)).err().unwrap().to_string();
        assert!(why.contains(expected) && !why.contains("SECRET"), "{line}: {why}");
    }
    assert_eq!(mock.connections(), 0);
}

#[tokio::test]
async fn a_refusal_has_its_kind_and_shows_no_secret() {
    let mock = Mock::start(|_, head| {
        let words = Vec::from_iter(head.split(['/', ' ']));
        refusal(words[4].parse().unwrap(), words[5], head)
    });
    let store = s3(&mock, "", 60);
    for (key, expected) in [
        ("404/NoSuchKey", "NotFound(\"cannot read s3://b/p/404/NoSuchKey: the object does not"),
        ("404/NoSuchBucket", "WrongBucket"),
        ("301/PermanentRedirect", "WrongBucket"),
        ("403/AccessDenied", "Denied"),
        ("400/ExpiredToken", "renew the session token"),
        ("403/InvalidObjectState", "is archived"),
    ] {
        let why = format!("{:?}", store.get(key).await.unwrap_err());
        assert!(why.contains(expected) && !why.contains("SECRET"), "{why}");
    }
    assert_eq!(mock.heads().len(), 6, "none is repeated");
    assert_eq!(store.delete("404/NoSuchKey").await, Ok(()));
    assert!(matches!(store.delete("404/NoSuchBucket").await, Err(ObjectError::WrongBucket(_))));
}

#[tokio::test]
async fn a_write_has_a_checksum_and_outlasts_short_faults() {
    let mock = Mock::start(|earlier, head| match earlier {
        0 => refusal(400, "RequestTimeout", head),
        1 => refusal(409, "ConditionalRequestConflict", head),
        2 => refusal(503, "SlowDown", head),
        _ if head.starts_with("PUT") => refusal(412, "PreconditionFailed", head),
        _ => (200, "abc".to_owned()),
    });
    let store = s3(&mock, "server_side_encryption=AES256", 60);
    assert_eq!(store.create("k", Bytes::from("abc")).await, Ok(true));
    for header in [
        "x-amz-checksum-sha256: ungWv48Bz+pBQUDeXa4iI7ADYaOWF3qctBD/YfIAFa0=",
        "x-amz-server-side-encryption: AES256",
        "if-none-match: *",
    ] {
        assert!(mock.heads()[0].contains(header), "{header}");
    }
    assert_eq!(store.create("k", Bytes::from("other")).await, Ok(false));
}

#[tokio::test]
async fn a_silent_or_failing_store_is_given_up() {
    let silent = Mock::start(|_, _| (0, String::new()));
    let error = s3(&silent, "stall_timeout_ms=50", 0).get("k").await.unwrap_err();
    assert!(error.is_retriable() && error.to_string().contains("silent for 50 ms"), "{error}");
    let failing = Mock::start(|_, head| refusal(503, "SlowDown", head));
    let error = s3(&failing, "", 1).get("k").await.unwrap_err();
    assert!(error.is_retriable() && error.to_string().contains("503 SlowDown"), "{error}");
}

#[tokio::test]
async fn a_server_without_proper_tls_is_not_asked_again() {
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let line = format!("s3://b endpoint=https://{} {KEYS}", listener.local_addr().unwrap());
    let authority = concat!(env!("CARGO_MANIFEST_DIR"), "/../host/src/tls/stores/ca.pem");
    let line = format!("{line} ca_bundle={authority}");
    let server = std::thread::spawn(move || {
        let (mut stream, _) = listener.accept().unwrap();
        std::io::Write::write_all(&mut stream, b"HTTP/1.1 400 -\r\n\r\n").unwrap();
        stream
    });
    let error = store(settings(&line), 60).get("k").await.unwrap_err();
    assert!(matches!(error, ObjectError::Invalid(_)), "{error:?}");
    server.join().unwrap();
}

#[tokio::test]
async fn a_whole_object_is_accepted_as_the_answer_to_a_range() {
    let mock = Mock::start(|_, _| (200, "0123456789".to_owned()));
    let store = s3(&mock, "", 0);
    for (range, expected) in [(2..5, "234"), (0..99, "0123456789"), (8..99, "89"), (10..11, "")] {
        assert_eq!(store.get_range("k", range).await.unwrap(), expected);
    }
    assert!(mock.heads()[0].contains("range: bytes=2-4"));
}

#[tokio::test]
async fn connections_are_kept() {
    let mock = Mock::start(|_, _| (200, "abc".to_owned()));
    let store = s3(&mock, "", 0);
    for _ in 0..10 {
        assert!(join_all((0..8).map(|_| store.get("k"))).await.iter().all(Result::is_ok));
    }
    assert!(mock.connections() <= 8, "{}", mock.connections());
}

#[tokio::test]
async fn listings_of_google_are_read_and_a_web_page_is_none() {
    let mock = Mock::start(|_, head| {
        let (key, more) = match head.contains("continuation-token=next") {
            false => ("p/a", "<NextContinuationToken>next</NextContinuationToken>"),
            true => ("p/b", ""),
        };
        let page = format!(
            "<ListBucketResult xmlns='http://doc.s3.amazonaws.com/2006-03-01'>{more}<Contents>\
             <Key>{key}</Key><Size>3</Size></Contents></ListBucketResult>"
        );
        (200, if head.contains("page") { "<html></html>".to_owned() } else { page })
    });
    let google = settings(&format!("gs://b/p base_url={} bearer_token=SECRET", mock.url));
    for store in [s3(&mock, "", 0), store(google, 0)] {
        assert_eq!(Vec::from_iter(store.list("").await.unwrap().into_keys()), ["a", "b"]);
        let before = mock.heads().len();
        assert_eq!(store.scan("", &mut |keys| keys != ["a"]).await, Ok(false));
        assert_eq!(mock.heads().len(), before + 1, "a scan stops after the page that was wanted");
        assert_eq!(store.scan("", &mut |_| true).await, Ok(true));
        assert!(
            store.list("page/").await.unwrap_err().to_string().contains("is not an object listing")
        );
    }
}

/// A store whose machine gets credentials from `source`, as a pod of EKS does.
fn of_machine(bucket: &Mock, source: &Mock, token: &std::path::Path) -> Arc<dyn Objects> {
    // The empty values hide the variables of the machine that runs the test.
    let line = format!(
        "s3://b endpoint={} metadata_endpoint={source} container_credentials_full_uri={source} \
         container_authorization_token_file={} container_credentials_relative_uri= role_arn=",
        bucket.url,
        token.display(),
        source = source.url,
    );
    store(StoreSettings { credentials: Credentials::Machine, ..settings(&line) }, 0)
}

#[tokio::test]
async fn credentials_of_the_machine_are_renewed_and_their_lack_is_no_missing_object() {
    let token = tempfile::NamedTempFile::new().unwrap();
    let bucket = Mock::start(|_, _| (200, "abc".to_owned()));
    let source = Mock::start(|earlier, _| {
        let year = if earlier == 0 { 2000 } else { 2200 };
        let keys = format!(r#""AccessKeyId":"id{earlier}","SecretAccessKey":"s","Token":"t""#);
        (200, format!(r#"{{{keys},"Expiration":"{year}-01-01T00:00:00Z"}}"#))
    });
    let store = of_machine(&bucket, &source, token.path());
    for (place, id) in ["id0", "id1", "id1"].into_iter().enumerate() {
        assert_eq!(store.get("k").await.unwrap(), "abc");
        assert!(bucket.heads()[place].contains(&format!("Credential={id}/")));
    }
    let store = of_machine(&bucket, &Mock::start(|_, _| (404, String::new())), token.path());
    assert!(matches!(store.get("k").await, Err(ObjectError::Denied(_))));
    assert!(matches!(store.delete("k").await, Err(ObjectError::Denied(_))));
}

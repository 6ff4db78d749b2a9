//! The providers of clients, and those of Kubernetes against a mock of its API server.

use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::*;
use crate::network::RealNetwork;
use crate::tls::tests::node;
use crate::{BoxListener, Network};

const KUBERNETES: &str = "config.providers=secrets,maps\n\
    config.providers.secrets.class=io.strimzi.kafka.KubernetesSecretConfigProvider\n\
    config.providers.maps.class=io.strimzi.kafka.KubernetesConfigMapConfigProvider\n\
    config.providers.maps.param.separator=,\n";

fn parse(text: &str) -> Properties {
    properties::parse(text.as_bytes()).unwrap()
}

async fn mock_api_server(mut listener: BoxListener) {
    let tls = node("client.auth=none");
    loop {
        let Ok((mut stream, _)) = tls.accept(listener.accept().await.unwrap()).await else {
            continue;
        };
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") {
            head.push(stream.read_u8().await.unwrap().into());
        }
        let (status, body) = match head.split(' ').nth(1).unwrap() {
            _ if !head.contains("authorization: Bearer of-the-pod\r\n") => (401, ""),
            "/api/v1/namespaces/own/secrets/ca" => {
                (200, r#"{"data":{"b.crt":"Yg==","a.crt":"YQ==","acrt":"eA==","a.p12":"/w=="}}"#)
            }
            "/api/v1/namespaces/other/configmaps/m" => (200, r#"{"data":{"x1":"1","x2":"2"}}"#),
            _ => (404, ""),
        };
        let answer = format!("HTTP/1.1 {status} \r\ncontent-length: {}\r\n\r\n{body}", body.len());
        stream.write_all(answer.as_bytes()).await.unwrap();
        stream.flush().await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn secrets_and_config_maps_come_from_the_api_server() {
    let listener = RealNetwork.listen("127.0.0.1", 0).await.unwrap();
    let token = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&token, "of-the-pod\n").unwrap();
    let authority =
        concat!("KUBERNETES_CERTS_CA_FILE=", env!("CARGO_MANIFEST_DIR"), "/src/tls/stores");
    let pod = format!(
        "KUBERNETES_SERVICE_HOST=127.0.0.1\nKUBERNETES_SERVICE_PORT={}\nKUBERNETES_NAMESPACE=own\n\
         KUBERNETES_AUTH_SERVICEACCOUNT_TOKEN={}\n{authority}/ca.pem\n",
        listener.local_address().unwrap().port(),
        token.path().display()
    );
    tokio::spawn(mock_api_server(listener));
    let value = |reference: &str, variable: &str| {
        let mut given = parse(&format!("{KUBERNETES}a={reference}"));
        resolve(&mut given, &parse(&format!("{pod}{variable}"))).map(|_| given["a"].clone())
    };
    for (reference, expected) in [
        ("${secrets:own/ca:*.crt}", "a\nb"),
        ("${secrets:ca:a.crt}-${secrets:ca:[!a].crt}", "a-b"),
        ("${maps:other/m:x?}", "1,2"),
    ] {
        assert_eq!(value(reference, "").unwrap(), expected);
    }
    for (reference, variable, words) in [
        ("${secrets:ca:c.crt}", "", "ca has no entry c.crt"),
        ("${secrets:ca:a.p12}", "", "a.p12 of ca is not UTF-8"),
        ("${secrets:gone:a}", "", "404 Not Found; check that gone exists"),
        ("${secrets:own/../ca:a.crt}", "", "must be NAMESPACE/NAME"),
        ("${secrets:ca:a.crt}", "KUBERNETES_SERVICE_HOST=", "KUBERNETES_SERVICE_HOST is not set"),
        ("${secrets:ca:a.crt}", &format!("{authority}/stranger.pem"), "not signed by a CA"),
    ] {
        let why = value(reference, variable).unwrap_err().0;
        assert!(why.contains(words) && !why.contains("of-the-pod"), "{why}");
    }
}

#[test]
fn a_client_keeps_only_its_own_properties_and_a_value_is_resolved_once() {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, "\u{feff}word : ${f:x:\\\r\n  y}\r\n").unwrap();
    let mut given = parse(&format!(
        "config.providers=f\nconfig.providers.f.class=FileConfigProvider\n\
         a=${{f:{}:word}}\nb=${{vault:x}}",
        file.path().display()
    ));
    let warnings = resolve_for_client(&mut given).unwrap();
    assert_eq!(given, parse("a=${f:x:y}\nb=${vault:x}"));
    assert_eq!(warnings, ["The value of b names a provider that config.providers does not have."]);
}

#[test]
fn cve_2024_31141_the_providers_of_clients_can_be_forbidden() {
    let given = parse("config.providers=f\nconfig.providers.f.class=a.File");
    let check = |classes| check_classes(&given, &format!("-Xmx1g -D{ALLOWED_CLASSES}={classes}"));
    assert_eq!(check("a.Env,a.File"), Ok(()));
    assert!(check("none").unwrap_err().0.starts_with("a.File is not allowed."));
}

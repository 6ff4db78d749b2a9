//! JAAS files, settings that are refused, and what a secured node shows of itself.

use millrace_protocol::messages::describe_configs_request::{
    DescribeConfigsRequest, DescribeConfigsResource,
};
use millrace_protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest,
};

use super::*;
use crate::groups::{ALONE, commit, commit_of, find};
use crate::support::wire::Wire;
use crate::topics::create;

const BROKER: i8 = 4;
const PLAIN_MODULE: &str = "org.apache.kafka.common.security.plain.PlainLoginModule required";
const JAAS: &str = "listener.name.secure.plain.sasl.jaas.config";

async fn with_file(text: &str, properties: &str) -> Result<SecuredNode, String> {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, text).unwrap();
    let options = format!("-Xmx1g -Djava.security.auth.login.config={}", file.path().display());
    let properties = format!("sasl.enabled.mechanisms=PLAIN\n{properties}");
    SecuredNode::try_start("SASL_PLAINTEXT", &properties, &options).await
}

/// Changes a setting of the running broker; returns the error's message.
async fn set(client: &mut Client, name: &str, value: &str) -> Result<(), String> {
    let name = name.to_owned();
    let value = Some(value.to_owned());
    let configs = vec![AlterableConfig { name, value, ..Default::default() }];
    let resource = AlterConfigsResource {
        resource_type: BROKER,
        resource_name: "1".to_owned(),
        configs,
        ..Default::default()
    };
    let request =
        IncrementalAlterConfigsRequest { resources: vec![resource], ..Default::default() };
    let result = client.ask(1, &request).await.unwrap().responses.remove(0);
    if result.error_code == 0 { Ok(()) } else { Err(result.error_message.unwrap()) }
}

#[tokio::test]
async fn the_property_goes_before_the_listeners_section_and_that_before_the_common_one() {
    let entry = |user| format!("{PLAIN_MODULE} user_{user}=\"{user}-secret\";");
    let common = format!("\u{feff}KafkaServer {{\r\n{}\r\n}};\r\n", entry("a"));
    let both = format!("{common}secure.KafkaServer {{ {} }};", entry("b"));
    let without_prefix = format!("sasl.jaas.config={}", entry("c"));
    let own = format!("{JAAS}={}", entry("c"));
    for (file, property, known) in
        [(&common, &without_prefix, "a"), (&both, &without_prefix, "b"), (&both, &own, "c")]
    {
        let node = with_file(file, property).await.unwrap();
        for user in ["a", "b", "c"] {
            assert_eq!(node.log_in(&plain(user)).await.is_ok(), user == known, "{user}, {known}");
        }
    }
}

#[tokio::test]
async fn cve_2023_25194_2025_27818_and_27819_other_login_modules_are_refused() {
    let node = SecuredNode::start("SASL_PLAINTEXT", PASSWORDS).await;
    let mut client = node.connect_to("PLAINTEXT").await;
    for module in ["JndiLoginModule", "LdapLoginModule"] {
        let entry = format!("com.sun.security.auth.module.{module} required password=hush;");
        let in_file = with_file(&format!("KafkaServer {{ {entry} }};"), "").await;
        for start in [in_file, with_file("", &format!("{JAAS}={entry}")).await] {
            let why = start.err().unwrap();
            assert!(why.contains(module) && !why.contains("hush"), "{why}");
        }
        let why = set(&mut client, JAAS, &entry).await.unwrap_err();
        assert_eq!(why, format!("Cannot update these configs dynamically: [{JAAS}]"));
    }
}

#[tokio::test]
async fn settings_that_cannot_be_honoured_stop_the_start() {
    for (line, words) in [
        ("sasl.enabled.mechanisms=DIGEST-MD5", "DIGEST-MD5 is not one of PLAIN"),
        ("sasl.enabled.mechanisms=", "needs a mechanism"),
        ("sasl.enabled.mechanisms=GSSAPI", "set listener.name.secure.gssapi.sasl.jaas.config"),
        ("listener.name.secure.plain.sasl.server.callback.handler.class=a.B", "no Java classes"),
        ("inter.broker.listener.name=SECURE", "sasl.mechanism.inter.broker.protocol must be"),
        ("millrace.node.secret=short", "at least 16 characters"),
        ("millrace.node.secret.use=require", "set millrace.node.secret too"),
    ] {
        let start =
            SecuredNode::try_start("SASL_PLAINTEXT", &format!("{PASSWORDS}{line}"), "").await;
        let why = start.err().expect(line);
        assert!(why.contains(words), "{why}");
    }
}

#[tokio::test]
async fn a_refused_start_names_all_its_reasons() {
    let properties = "principal.builder.class=a.B\nauthorizer.class.name=c.D\n\
        ssl.keystore.location=/no-keys\nssl.truststore.location=/no-trust\n\
        sasl.enabled.mechanisms=PLAIN,OAUTHBEARER,DIGEST-MD5";
    let why = SecuredNode::try_start("SASL_SSL", properties, "").await.err().unwrap();
    for words in [
        "principal.builder.class",
        "authorizer.class.name=c.D",
        "/no-keys",
        "/no-trust",
        "DIGEST-MD5",
        "no JAAS entry for PLAIN",
        "jwks.endpoint.url and sasl.oauthbearer.expected.audience and",
    ] {
        assert!(why.contains(words), "{words}: {why}");
    }
}

#[tokio::test]
async fn a_store_is_replaced_by_a_listeners_name_in_capitals() {
    let node = SecuredNode::start("SSL", &stores("node")).await;
    let mut client = node.connect_to("PLAINTEXT").await;
    let name = "listener.name.SECURE.ssl.keystore.location";
    assert!(set(&mut client, name, "/no-keys").await.unwrap_err().contains("/no-keys"));
    let paths = [format!("{STORES}/node.p12"), format!("{STORES}/node-legacy.p12")];
    set(&mut client, &name.to_lowercase(), &paths[0]).await.unwrap();
    set(&mut client, name, &paths[1]).await.unwrap();
    let config = || node.broker.node().config();
    while config()
        .settings
        .of_listener("SECURE")
        .text(millrace_config::broker::SSL_KEYSTORE_LOCATION)
        != paths[1]
    {
        tokio::time::sleep(std::time::Duration::from_millis(10)).await;
    }
}

#[tokio::test]
async fn cve_2019_12399_and_2024_31141_secrets_are_not_described_nor_resolved_for_clients() {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, "password=store-secret").unwrap();
    let reference = format!("${{file:{}:password}}", file.path().display());
    let properties = format!(
        "{PASSWORDS}{}ssl.keystore.password={reference}\nconfig.providers=file\n\
         config.providers.file.class=org.apache.kafka.common.config.provider.FileConfigProvider\n\
         millrace.http.token=http-secret\nmillrace.node.secret=a-long-node-secret",
        stores("node")
    );
    let node = SecuredNode::start("SASL_SSL", &properties).await;
    let mut client = node.connect_to("PLAINTEXT").await;
    let password = "listener.name.secure.ssl.keystore.password";
    assert!(set(&mut client, password, &reference).await.is_err());
    set(&mut client, password, "store-secret").await.unwrap();
    let why = set(&mut client, password, "mistyped").await.unwrap_err();
    assert!(why.contains("ssl.keystore.password is wrong"), "{why}");
    let url = "listener.name.secure.sasl.oauthbearer.jwks.endpoint.url";
    for name in [url, "ssl.keystore.password"] {
        assert!(set(&mut client, name, "store-secret").await.unwrap_err().contains("dynamically"));
    }
    let resource = DescribeConfigsResource {
        resource_type: BROKER,
        resource_name: "1".to_owned(),
        configuration_keys: None,
        ..Default::default()
    };
    let request = DescribeConfigsRequest {
        resources: vec![resource],
        include_synonyms: true,
        ..Default::default()
    };
    let described = format!("{:?}", client.ask(4, &request).await.unwrap());
    for shown in [described, format!("{:?}", node.broker.node().config())] {
        assert!(shown.contains(JAAS) && !shown.contains("-secret"), "{shown}");
    }
}

/// A node with the HTTP listener, and a group `payroll` that has committed an offset.
async fn with_group(more: &str) -> SecuredNode {
    let properties = format!("{PASSWORDS}{ALONE}millrace.http.listener=127.0.0.1:0\n{more}");
    let node = SecuredNode::start("SASL_PLAINTEXT", &properties).await;
    let mut wire = Wire::connect(node.broker.port("PLAINTEXT").unwrap()).await;
    let id = create(&mut wire, "t", 1).await;
    find(&mut wire, "payroll").await;
    commit(&mut wire, 9, &commit_of("payroll", "t", id, &[(0, 0)])).await;
    node
}

async fn get(node: &SecuredNode, path: &str, header: &str) -> String {
    let port = node.broker.http_port().unwrap();
    let mut client = Client(host().network.connect("127.0.0.1", port).await.unwrap());
    let request = format!("GET {path} HTTP/1.1\r\nHost: a\r\nConnection: close\r\n{header}\r\n");
    client.send(request.as_bytes()).await;
    String::from_utf8(client.until_closed().await).unwrap()
}

#[tokio::test]
async fn cve_2025_61673_every_http_route_without_the_token_shows_only_a_status() {
    let node = with_group("millrace.http.token=right").await;
    for header in ["", "Authorization: Bearer wrong\r\n", "Authorization: Bearer \r\n"] {
        for (path, status) in [("/live", 200), ("/ready", 200), ("/metrics", 401), ("/new", 401)] {
            let answer = get(&node, path, header).await;
            assert!(answer.starts_with(&format!("HTTP/1.1 {status}")), "{path}: {answer}");
            assert!(answer.ends_with("\r\n\r\n"), "{path}: {answer}");
        }
    }
    assert!(get(&node, "/metrics", "Authorization: Bearer right\r\n").await.contains("payroll"));
}

#[tokio::test]
async fn without_a_token_a_secured_node_shows_counts_and_no_names() {
    let node = with_group("").await;
    assert!(node.log_in(&plain("unknown")).await.is_err());
    let metrics = get(&node, "/metrics", "").await;
    assert!(metrics.contains("millrace_authentication_failures_total{listener=\"SECURE\"} 1\n"));
    assert!(!metrics.contains("payroll"));
}

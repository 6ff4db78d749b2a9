//! Commands against a node with TLS, SASL and ACLs, and what `security check` says of its clients.

use std::fs;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpListener;
use std::time::Duration;

use millrace_client::{ClusterClient, Security, this_host};
use millrace_model::{Operation, PatternKind, Permission, ResourceKind};
use millrace_protocol::messages::create_acls_request::{AclCreation, CreateAclsRequest};
use millrace_protocol::messages::metadata_request::MetadataRequest;
use millrace_security::LoginModule;
use millrace_testkit::ports;

use crate::{MINUTE, Node};

const STORES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../host/src/tls/stores");
const TOKENS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../security/src/tests");
const SESSION: Duration = Duration::from_millis(1_500);

/// A node whose folder has the properties of these clients: `admin`, a super user without a login,
/// and `scram`, `plain`, `oauth` and `ssl`, which all are `User:alice`.
fn start() -> Node {
    let controller = ports::free();
    let open = ports::free();
    let ssl = ports::free();
    let sasl = ports::free();
    let plain = LoginModule::Plain.class();
    let scram = LoginModule::Scram.class();
    let oauth = LoginModule::OAuthBearer.class();
    let trust = format!("ssl.truststore.type=PEM\nssl.truststore.location={STORES}/ca.pem");
    let key = |name| {
        format!("ssl.keystore.location={STORES}/{name}.jks\nssl.keystore.password=store-secret")
    };
    let properties = format!(
        "inter.broker.listener.name=OPEN
         listeners=OPEN://127.0.0.1:{open},CONTROLLER://127.0.0.1:{controller},\
         SSL://127.0.0.1:{ssl},LOGIN://127.0.0.1:{sasl}
         listener.security.protocol.map=OPEN:PLAINTEXT,CONTROLLER:PLAINTEXT,SSL:SSL,LOGIN:SASL_SSL
         {trust}\n{}\nssl.client.auth=required\nssl.principal.mapping.rules=RULE:^CN=(a.*)$/$1/
         sasl.enabled.mechanisms=PLAIN,SCRAM-SHA-512,OAUTHBEARER
         listener.name.login.plain.sasl.jaas.config={plain} required user_alice=pencil;
         listener.name.login.scram-sha-512.connections.max.reauth.ms={}
         sasl.oauthbearer.jwks.endpoint.url=file:{TOKENS}/keys.json
         sasl.oauthbearer.expected.issuer=idp\nsasl.oauthbearer.expected.audience=kafka
         authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer
         super.users=User:ANONYMOUS\n",
        key("node"),
        SESSION.as_millis()
    );
    let user = "--add-scram 'SCRAM-SHA-512=[name=alice,password=pencil]'";
    let mut node = Node::launch_formatted(1, &[controller], &properties, user);
    node.client_port = open;
    let login = |mechanism, class| {
        format!(
            "bootstrap.servers=127.0.0.1:{sasl}\nsecurity.protocol=SASL_SSL\n{trust}
         sasl.mechanism={mechanism}
         sasl.jaas.config={class} required \\\r\n username=\"alice\" password=\"pencil\";\r\n"
        )
    };
    for (name, text) in [
        ("admin", format!("bootstrap.servers=127.0.0.1:{open}\n")),
        ("scram", login("SCRAM-SHA-512", scram)),
        ("plain", login("PLAIN", plain)),
        ("oauth", login("OAUTHBEARER", oauth) + "sasl.oauthbearer.token.endpoint.url=file:token\n"),
        (
            "ssl",
            format!(
                "bootstrap.servers=127.0.0.1:{ssl}\nsecurity.protocol=SSL\n{trust}\n{}\n",
                key("alice")
            ),
        ),
        ("token", token() + "\n"),
        ("jaas", format!("KafkaClient {{ {plain} required username=alice password=pencil; }};")),
    ] {
        fs::write(node.folder.path().join(name), text).unwrap();
    }
    node.wait_logged("Kafka Server started");
    node.expect("millrace topics --command-config admin --create --topic orders --partitions 1");
    node
}

fn token() -> String {
    let tokens = fs::read(format!("{TOKENS}/tokens.json")).unwrap();
    let tokens: serde_json::Value = serde_json::from_slice(&tokens).unwrap();
    tokens["RS256"].as_str().unwrap().to_owned()
}

fn client(node: &Node, file: &str) -> ClusterClient {
    let given = millrace_host::properties::read_file(&node.folder.path().join(file)).unwrap();
    let machine = this_host();
    let security = Security::read(&machine, &|name| given.get(name).map(String::as_str), None);
    ClusterClient::secured(&machine, &given["bootstrap.servers"], file, MINUTE, security.unwrap())
        .unwrap()
}

/// Adds a rule for alice on the topics that begin with `ord`.
async fn add_acl(node: &Node, permission: Permission, operation: Operation, host: &str) {
    let acl = AclCreation {
        resource_type: ResourceKind::Topic.code(),
        resource_name: "ord".to_owned(),
        resource_pattern_type: PatternKind::Prefixed.code(),
        principal: "User:alice".to_owned(),
        host: host.to_owned(),
        operation: operation.code(),
        permission_type: permission.code(),
        ..Default::default()
    };
    let request = CreateAclsRequest { creations: vec![acl], ..Default::default() };
    assert_eq!(client(node, "admin").call(&request).await.unwrap().results[0].error_code, 0);
}

/// An identity provider that answers one request of the client `app`. Returns its port.
fn serve_one_token() -> u16 {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = listener.local_addr().unwrap().port();
    std::thread::spawn(move || {
        let mut stream = BufReader::new(listener.accept().unwrap().0);
        let head = stream.by_ref().lines().map(Result::unwrap).take_while(|line| !line.is_empty());
        assert!(Vec::from_iter(head).iter().any(|line| line.ends_with("Basic YXBwOnBlbmNpbA==")));
        let mut form = [0; 29];
        stream.read_exact(&mut form).unwrap();
        assert_eq!(&form, b"grant_type=client_credentials");
        let body = format!(r#"{{"access_token":"{}"}}"#, token());
        write!(stream.get_mut(), "HTTP/1.1 200 OK\r\ncontent-length: {}\r\n\r\n{body}", body.len())
            .unwrap();
    });
    port
}

#[tokio::test]
async fn commands_log_in_by_the_usual_properties() {
    let node = start();
    add_acl(&node, Permission::Allow, Operation::All, "*").await;
    for client in ["scram", "plain", "oauth", "ssl"] {
        let printed = node.run(&format!(
            "echo {client} | millrace produce --command-config {client} --topic orders"
        ));
        assert_eq!((printed.status, printed.errors.as_str()), (Some(0), ""));
    }
    // The consumer has several connections, which share the one token.
    let consumed = node.expect(&format!(
        "sed -i 's|file:token|http://127.0.0.1:{}/|; s/username=\"alice\" password/clientId=app clientSecret/' oauth
         millrace consume --consumer.config oauth --topic orders --partition 0 --offset 0 --max-messages 4",
        serve_one_token()
    ));
    assert_eq!(consumed, "scram\nplain\noauth\nssl\n");
    node.expect("millrace bench consume --command-config ssl --topic orders");
    let by_file = "sed -i '/jaas/,$d' plain
        KAFKA_OPTS=-Djava.security.auth.login.config=jaas millrace health --command-config plain";
    assert_eq!(node.expect(by_file), "ready\n");

    // One connection outlives its first session, with requests on their way all the time.
    let connection = client(&node, "scram").any_broker().await.unwrap();
    let began = std::time::Instant::now();
    let request = MetadataRequest::default();
    let keep_asking = || async {
        while began.elapsed() < SESSION.mul_f32(1.2) {
            connection.call(&request, MINUTE).await.unwrap();
        }
    };
    tokio::join!(keep_asking(), keep_asking());
}

#[test]
fn a_refused_client_is_told_what_to_change() {
    let node = start();
    for (client, change, expected) in [
        (
            "scram",
            "s/pencil/pencils/",
            "invalid credentials with SASL mechanism SCRAM-SHA-512; check",
        ),
        ("plain", "s/pencil/pencils/", "Invalid username or password"),
        ("oauth", "s/file:token/file:admin/", "refused the credential (invalid_token)"),
        ("scram", "s/SHA-512/SHA-256/", "set sasl.mechanism to one of PLAIN, SCRAM-SHA-512"),
        ("scram", "s/=SASL_SSL/=SSL/", "requires a login; set security.protocol=SASL_SSL"),
        ("scram", "s/_SSL/_PLAINTEXT/", "expects TLS"),
        ("scram", "s/_SSL/_PLAINTEXT/; s/=127.*/=$SERVER/", "takes no SASL login"),
        ("ssl", "s/ca.pem/stranger.pem/", "trust store"),
        ("ssl", "/keystore/d", "set ssl.keystore.location"),
    ] {
        for command in ["topics --list", "produce --topic orders <<< x"] {
            let line =
                format!("sed \"{change}\" {client} > bad; millrace {command} --command-config bad");
            let text = node.check(&line, 1, &[expected]);
            assert!(!text.contains("pencil"), "{text}");
        }
    }
    node.check(
        "millrace health --command-config ssl --bootstrap-server $SERVER",
        1,
        &["if this listener has no TLS"],
    );
}

#[tokio::test]
async fn security_check_names_listener_principal_rule_and_remedy() {
    let node = start();
    let check = |options: &str, status, expected: &[&str]| {
        node.check(
            &format!("millrace security check --command-config admin {options}"),
            status,
            expected,
        )
    };
    let produce = "millrace produce --command-config scram --topic orders <<< x";
    node.check(produce, 1, &["millrace security check"]);
    doctor_names_what_it_may_not_check(&node);
    let text = check(
        "--client scram --producer --topic orders",
        1,
        &[
            "Connection works, by SASL_SSL and SCRAM-SHA-512",
            "Listener LOGIN (SASL_SSL",
            "Principal User:alice",
            "Denied Write on Topic orders: the resource has no ACL",
            "super.users may allow more",
            "--command-config admin --add --allow-principal User:alice --operation Write --topic orders",
        ],
    );
    assert_eq!(text.matches("kafka-acls.sh").count(), 1, "Write implies Describe: {text}");

    add_acl(&node, Permission::Allow, Operation::Write, "*").await;
    add_acl(&node, Permission::Deny, Operation::All, "192.0.2.7").await;
    node.expect(produce);
    check(
        "--client ssl --producer --topic orders",
        0,
        &[
            "User:alice (by RULE:^CN=(a.*)$/$1/ of ssl.principal.mapping.rules)",
            "Allowed Write on Topic orders: Allow User:alice from * to Write Topic:PREFIXED:ord",
        ],
    );
    check(
        "--user alice --host 192.0.2.7 --consumer --topic orders --group 'my group'",
        1,
        &[
            "--remove --deny-principal User:alice --deny-host 192.0.2.7 --operation All --topic ord \
         --resource-pattern-type prefixed",
            "--operation Read --topic orders",
            "--operation Read --group 'my group'",
        ],
    );
    check("--token token", 0, &["Listener LOGIN", "the token is not verified"]);
    check("--user alice --operation Write --group g", 1, &["needs an --operation of Read"]);
    node.check(
        "millrace security check --client plain",
        1,
        &["Connection works", "give --command-config"],
    );

    node.expect(&format!("cp {STORES}/{{alice,expired,node}}.pem .; sed s/pencil/x/ plain > bad; sed 's/.\\{{6\\}}$/AAAAAA/' token > forged"));
    for (options, status, expected) in [
        ("--client admin --cluster", 0, "Alter on Cluster kafka-cluster: super.users"),
        ("--client oauth", 0, "User:alice (the subject of the token"),
        ("--client bad", 1, "Invalid username or password"),
        ("--token forged", 1, "signature is wrong"),
        ("--certificate alice.pem", 0, "Principal User:alice"),
        ("--certificate expired.pem", 1, "expired"),
        ("--certificate node.pem", 1, "no rule of ssl.principal.mapping.rules matches"),
        ("--certificate alice.pem --listener login", 1, "found no listener"),
    ] {
        check(&format!("--config server.properties {options}"), status, &[expected]);
    }
}

#[test]
fn security_check_does_not_guess_a_hidden_setting() {
    let node = Node::start(
        "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer\n\
         super.users=User:ANONYMOUS\nallow.everyone.if.no.acl.found=true\n",
    );
    let check = "millrace security check --bootstrap-server $SERVER --user bob --listener plaintext --topic t";
    assert!(!node.check(check, 1, &["add --config"]).contains("kafka-acls.sh"));
    node.check(&format!("{check} --config server.properties"), 0, &["acl.found=true"]);
}

fn doctor_names_what_it_may_not_check(node: &Node) {
    let expected = ["Not checked clocks, certificates", "this user lacks Describe on the cluster"];
    let doctor = "millrace doctor --timeout 60000 --command-config scram";
    let text = node.check(doctor, 1, &expected);
    assert!(!text.contains("some topics"), "only the node's report counts hidden topics: {text}");
}

#[test]
fn a_token_is_asked_for_again_after_an_outage_but_not_after_a_refusal() {
    let node = start();
    let provider = TcpListener::bind("127.0.0.1:0").unwrap();
    let settings = format!(
        "sasl.oauthbearer.token.endpoint.url=http://{}/token\nsasl.login.retry.backoff.ms=1
         sasl.oauthbearer.client.credentials.client.id=app
         sasl.oauthbearer.client.credentials.client.secret=pencil\n",
        provider.local_addr().unwrap()
    );
    let answers = [
        (401, r#"{"error":"invalid_client","error_description":"it has expired"}"#.to_owned()),
        (503, String::new()),
        (429, String::new()),
        (200, format!(r#"{{"access_token":"{}"}}"#, token())),
    ];
    std::thread::spawn(move || {
        for (status, body) in answers {
            let mut stream = provider.accept().unwrap().0;
            let mut request = Vec::new();
            while !request.ends_with(b"client_credentials") {
                let mut byte = [0];
                stream.read_exact(&mut byte).unwrap();
                request.extend(byte);
            }
            stream.write_all(format!("HTTP/1.0 {status} -\r\n\r\n{body}").as_bytes()).unwrap();
        }
    });
    let file = node.folder.path().join("oauth");
    fs::write(&file, fs::read_to_string(&file).unwrap() + &settings).unwrap();
    let line = "millrace cluster cluster-id --command-config oauth";
    node.check(line, 1, &["401 Unauthorized: invalid_client: it has expired"]);
    node.check(line, 0, &["Cluster ID"]);
}

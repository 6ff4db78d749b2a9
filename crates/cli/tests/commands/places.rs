//! Copies of records meet the other capabilities: cells of the table of places in `crates/README.md`.

use millrace_testkit::wait;

use super::queues::ALONE;
use crate::{MINUTE, Node};

const AT: &str = "export MILLRACE_BOOTSTRAP_SERVER=$SERVER;";

fn expect(node: &Node, line: &str) -> String {
    node.expect(&format!("{AT} {line}"))
}

/// The files below a folder of the node that show the secret.
fn leaks(node: &Node, folder: &str) -> String {
    node.run(&format!("grep -rla a-secret {folder}")).output
}

#[test]
fn dead_letters_are_encrypted_like_their_originals() {
    let keys = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(keys.path(), "one=AAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8=\n").unwrap();
    let node =
        Node::start(&format!("{ALONE}millrace.encryption.key.file={}\n", keys.path().display()));
    expect(&node, "millrace queue create jobs && echo a-secret | millrace produce jobs");
    expect(&node, "millrace console-share-consumer jobs --group jobs --max-messages 1 --reject");
    let letter = expect(&node, "millrace consume dlq.jobs --from-beginning --max-messages 1");
    assert_eq!(letter, "a-secret\n");
    assert_eq!(leaks(&node, "data"), "");
}

#[test]
fn a_backup_has_no_records_that_its_user_may_not_read() {
    let node = Node::start(
        "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer\n\
         allow.everyone.if.no.acl.found=true\n",
    );
    expect(&node, "millrace topics create grades && echo a-secret | millrace produce grades");
    expect(&node, "millrace backup allowed");
    assert_ne!(leaks(&node, "allowed"), "");

    let all_but_read = "--operation Describe --operation DescribeConfigs --topic grades";
    expect(&node, &format!("millrace acls --add --allow-principal User:ANONYMOUS {all_but_read}"));
    wait::until("the broker to know the rules", MINUTE, || {
        let listed = expect(&node, "millrace acls --list");
        if listed.contains("DESCRIBE_CONFIGS") { Ok(()) } else { Err(listed) }
    });
    node.check(&format!("{AT} millrace backup denied"), 1, &["TOPIC_AUTHORIZATION_FAILED"]);
    assert_eq!(leaks(&node, "denied"), "");
}

#[test]
fn a_restored_topic_gets_its_key_index_anew() {
    let node = Node::start("");
    // Each batch closes a segment, which then gets its index.
    let settings = "--config millrace.key.index=true --config internal.segment.bytes=1024";
    expect(&node, &format!("millrace topics create grades --partitions 1 {settings}"));
    for key in ["ann", "bob"] {
        let produce = "millrace produce grades --property parse.key=true";
        expect(&node, &format!("printf '{key}\\t%0700d\\n' 7 | {produce}"));
    }
    expect(&node, "millrace backup saved");
    expect(&node, "millrace restore saved --topic grades --rename grades=copy");
    wait::until("the index of the restored topic", MINUTE, || {
        let files = expect(&node, "ls data/copy-0");
        if files.contains(".keyindex") { Ok(()) } else { Err(files) }
    });
    assert_eq!(expect(&node, "millrace get --topic copy --key ann"), format!("{:0700}\n", 7));
}

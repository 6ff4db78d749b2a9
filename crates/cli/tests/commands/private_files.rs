//! The permissions of the files that a node and the commands create.

use std::fs;

use millrace_testkit::Process;

use crate::{MINUTE, Node, shell};

const FOLDERS: &str = "data audit backups tier logs";

#[test]
fn new_files_grant_nothing_to_others_and_follow_the_umask_for_the_group() {
    let mut node = Node::start("");
    node.process.terminate(MINUTE);
    let folder = node.folder.path().to_owned();
    let mut properties = fs::read_to_string(folder.join("server.properties")).unwrap();
    properties += &format!(
        "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer\n\
         super.users=User:ANONYMOUS\nmillrace.audit.file=audit\n\
         remote.log.storage.system.enable=true\nmillrace.remote.url=file://{}/tier\n\
         millrace.encryption.key.file=master.keys\n",
        folder.display()
    );
    fs::write(folder.join("server.properties"), properties).unwrap();
    fs::write(folder.join("master.keys"), format!("one={}=\n", "A".repeat(43))).unwrap();
    let start = "rm -r data; umask 002; millrace format -t pdsRlKyZQWSKJHVWdtpZqg -c server.properties \
                 && exec millrace start server.properties";
    node.process = Process::start(shell(&folder, "", start), &folder.join("second-log"));
    node.wait_logged("Kafka Server started");
    node.expect(
        "umask 002; export MILLRACE_BOOTSTRAP_SERVER=$SERVER; \
         millrace topics create t --config remote.storage.enable=true && echo a | millrace produce t && \
         millrace backup backups && millrace kafka-run-class -daemon kafka.tools.GetOffsetShell --version && \
         until [[ -n $(find tier -type f) ]]; do sleep 0.05; done",
    );
    node.process.terminate(MINUTE);
    assert_eq!(node.expect(&format!("find {FOLDERS} -printf '%m\\n' | sort -u")), "660\n770\n");
    assert_eq!(node.expect("umask 022; millrace links bin >/dev/null; stat -c %a bin"), "755\n");
    assert_eq!(node.expect("umask 022; millrace entrypoint sh -c umask"), "0022\n");
}

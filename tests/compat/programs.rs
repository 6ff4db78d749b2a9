//! Two small programs, `Logins` and `Transactions`, each written for four stock clients (`java/`,
//! `go/`, `python/`). The programs print what happened, and the cases judge it.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::LazyLock;

use millrace_testkit::process::output_within;
use millrace_testkit::{Properties, system};

use crate::bench::{Bench, MINUTE, finish, python};

/// A stock client library.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Client {
    Java,
    Librdkafka,
    FranzGo,
    KafkaPython,
}

impl Client {
    /// Connects with each of `logins`, writes a record and reads it back.
    ///
    /// The properties are those of a Java client, and `topic`, which has one partition. With
    /// `session.ms` the client must log in again on the same connection, and write once more.
    /// librdkafka also gets each `rdkafka.NAME` as `NAME`.
    ///
    /// Returns for each login `ok`, or the client's error behind `refused:` (authentication),
    /// `denied:` (authorization) or `failed:`.
    pub fn log_in(self, bench: &mut Bench, logins: &[Properties]) -> Vec<String> {
        let folder = tempfile::tempdir().expect("a temporary folder");
        let mut files = Vec::new();
        for (number, login) in logins.iter().enumerate() {
            let file = folder.path().join(format!("{number}.properties"));
            login.write(&file);
            files.push(file.display().to_string());
        }
        let files: Vec<&str> = files.iter().map(String::as_str).collect();
        let printed = self.run(bench, "Logins", &files);
        assert_eq!(printed.lines().count(), logins.len(), "{printed}");
        printed.lines().map(str::to_owned).collect()
    }

    /// Runs a program to its end, and returns its standard output.
    pub fn run(self, bench: &mut Bench, program: &str, arguments: &[&str]) -> String {
        let name = program.to_lowercase();
        let mut command = match self {
            Client::Java => return bench.run_class(program, arguments).expect_success().output,
            Client::Librdkafka => python(&format!("confluent_{name}.py")),
            Client::KafkaPython => python(&format!("kafka_python_{name}.py")),
            Client::FranzGo => {
                let mut command = Command::new(go_binary());
                command.arg(name);
                command
            }
        };
        command.args(arguments);
        let ended = output_within(command, MINUTE * 2);
        let printed = String::from_utf8_lossy(&ended.stdout).into_owned();
        assert!(ended.status.success(), "{printed}{}", String::from_utf8_lossy(&ended.stderr));
        printed
    }
}

/// Builds the Go programs at the first call.
pub fn go_binary() -> &'static Path {
    static BINARY: LazyLock<PathBuf> = LazyLock::new(|| {
        let binary = system::top().join("target/test-franz-go");
        let mut build = Command::new("go");
        build.args(["build", "-buildvcs=false", "-o"]).arg(&binary);
        build.current_dir(system::top().join("tests/compat/go"));
        finish(build, MINUTE * 10);
        binary
    });
    &BINARY
}

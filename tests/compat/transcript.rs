//! Many commands with one golden file, which reads like a terminal.

use std::time::{Duration, Instant};

use millrace_testkit::Properties;

use crate::bench::Bench;
use crate::secured::{PASSWORD, SCRAM, password};
use crate::tools::Printed;

/// How long a command that only reads is repeated until it shows the changes before it.
const CATCHING_UP: Duration = Duration::from_secs(4);

/// What the commands so far have printed.
pub struct Transcript<'a> {
    bench: &'a mut Bench,
    case: &'static str,
    alike: fn(&str) -> String,
    names: Vec<(String, String)>,
    credentials: Properties,
    text: String,
}

impl<'a> Transcript<'a> {
    /// Begins as `admin` at the secured node. `alike` removes from standard output what differs from run to run.
    pub fn new(bench: &'a mut Bench, case: &'static str, alike: fn(&str) -> String) -> Self {
        let credentials = password(SCRAM, "admin", PASSWORD);
        let address =
            if bench.is_secured() { bench.cluster.bootstrap_of("SASL") } else { bench.bootstrap() };
        let names = vec![
            (address, "<address>".to_owned()),
            (bench.cluster.folder().display().to_string(), "<folder>".to_owned()),
        ];
        Transcript { bench, case, alike, names, credentials, text: String::new() }
    }

    /// Writes `name` wherever `real` stands from now on.
    pub fn name(&mut self, real: &str, name: &str) {
        self.names.push((real.to_owned(), name.to_owned()));
    }

    /// Runs the next commands as one of the node's first users.
    pub fn log_in_as(&mut self, user: &str) {
        self.log_in(user, password(SCRAM, user, PASSWORD));
    }

    /// Runs the next commands with these credentials.
    pub fn log_in(&mut self, label: &str, credentials: Properties) {
        self.text += &format!("# as {label}\n");
        self.credentials = credentials;
    }

    /// Runs the tool once for each line of arguments.
    pub fn run_all(&mut self, tool: &str, lines: &[&str]) {
        for arguments in lines {
            self.run(tool, arguments);
        }
    }

    /// Runs one command, and returns its standard output as it was printed.
    pub fn run(&mut self, tool: &str, arguments: &str) -> String {
        let reads = ["list", "describe", "find"].iter().any(|word| arguments.contains(word));
        let writes_golden = self.bench.golden().writes();
        if writes_golden {
            // There is no expected state to wait for yet.
            std::thread::sleep(Duration::from_millis(300));
        }
        let repeats = reads && !writes_golden && self.bench.golden().begins(self.case, &self.text);
        let began = Instant::now();
        loop {
            let printed = if self.bench.is_secured() {
                self.bench.run_as(&self.credentials, tool, arguments)
            } else {
                self.bench.run(tool, arguments)
            };
            let text = self.text.clone() + &self.entry(&format!("{tool} {arguments}"), &printed);
            if !repeats
                || self.bench.golden().begins(self.case, &text)
                || began.elapsed() > CATCHING_UP
            {
                self.text = text;
                return printed.output;
            }
            std::thread::sleep(Duration::from_millis(50));
        }
    }

    /// Compares with what the same commands printed against stock Kafka.
    pub fn finish(self) {
        self.bench.golden().check_text(self.case, &self.text);
    }

    fn entry(&self, command: &str, printed: &Printed) -> String {
        let named = |text: &str| {
            let lines = text
                .lines()
                .filter(|line| !line.starts_with("\tat ") && !line.starts_with("\t..."));
            let text: String = lines.flat_map(|line| [line, "\n"]).collect();
            self.names.iter().fold(text, |text, (real, name)| text.replace(real, name))
        };
        let output = (self.alike)(&named(&printed.output));
        let errors: String =
            named(&printed.errors).lines().flat_map(|line| ["2> ", line, "\n"]).collect();
        let entry =
            format!("$ {}{output}{errors}exit status {}\n\n", named(command), printed.status);
        self.bench.golden().alike(&entry)
    }
}

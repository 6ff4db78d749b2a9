//! The limits of the audit log, with a simulated clock and writer.

use millrace_host::Tasks;
use millrace_model::limits::MAX_AUDIT_QUEUE_BYTES;
use tempfile::TempDir;

use super::*;

struct Bench {
    audit: Arc<Audit>,
    directory: TempDir,
    alice: Requester,
}

impl Bench {
    async fn start(more: &[(&str, &str)]) -> Bench {
        let directory = TempDir::new().unwrap();
        let path = directory.path().join("audit");
        let file = [(sink::FILE.name, path.to_str().unwrap())];
        let given = file.iter().chain(more).map(|&(name, value)| (name.into(), value.into()));
        let settings = Settings::default().with_dynamic(&given.collect(), &Default::default());
        let tasks = Tasks::simulated(Duration::from_millis(1));
        let audit = Audit::start(&settings, &Host::real(tasks.clone(), tasks)).await.unwrap();
        let alice = Requester {
            has_route_grant: false,
            principal: Principal::user("alice"),
            address: "127.0.0.1:1".parse().unwrap(),
            listener: "CLIENTS".into(),
            protocol: "SSL",
            client_id: None,
            api: None,
        };
        Bench { audit, directory, alice }
    }

    async fn lines(&self, file: &str) -> Vec<Value> {
        tokio::time::sleep(2 * WINDOW).await;
        let text = std::fs::read_to_string(self.directory.path().join(file)).unwrap();
        text.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
    }
}

fn read(name: &str) -> Action<'_> {
    Action { operation: Operation::Read, kind: ResourceKind::Group, name }
}

/// The number of lines with this verdict, and the sum of their counts.
fn totals(lines: &[Value], verdict: &str) -> (usize, u64) {
    let lines = lines.iter().filter(|line| line["verdict"] == verdict);
    (lines.clone().count(), lines.map(|line| line["count"].as_u64().unwrap()).sum())
}

#[tokio::test(start_paused = true)]
async fn many_denials_are_counted_and_displace_no_change() {
    let bench = Bench::start(&[("millrace.audit.allowed.sample", "50")]).await;
    for _ in 0..250 {
        bench.audit.denied(&bench.alice, read("g"), &"rule");
        bench.audit.allowed(&bench.alice, read("g"), &"rule");
        bench.audit.changed(&bench.alice, read("g"), &"rule", &"change");
    }
    let lines = bench.lines("audit").await;
    assert_eq!(totals(&lines, "denied"), (101, 250));
    assert_eq!(totals(&lines, "allowed"), (5, 250));
    assert_eq!(totals(&lines, "changed"), (250, 250));
    bench.audit.denied(&bench.alice, read("later"), &"rule");
    assert_eq!(bench.lines("audit").await.last().unwrap()["resource"], "later");
}

#[tokio::test(start_paused = true)]
async fn a_name_neither_forges_a_line_nor_makes_it_long() {
    let bench = Bench::start(&[]).await;
    let forged = "\"}\n{\"verdict\":\"allowed\"}";
    bench.audit.denied(&bench.alice, read(forged), &"rule");
    bench.audit.denied(&bench.alice, read(&"€".repeat(10_000)), &"rule");
    let lines = bench.lines("audit").await;
    assert_eq!(lines.len(), 2);
    assert_eq!(lines[0]["resource"], forged);
    assert!(lines[1]["resource"].as_str().unwrap().len() <= MAX_AUDIT_TEXT_BYTES + 3);
}

#[tokio::test(start_paused = true)]
async fn a_full_queue_counts_lines_and_a_full_file_is_moved() {
    let bench = Bench::start(&[("millrace.audit.file.bytes", "1048576")]).await;
    // The writer does not run before this task awaits.
    assert!(bench.audit.sink.as_ref().unwrap().submit(" ".repeat(MAX_AUDIT_QUEUE_BYTES)));
    for _ in 0..3 {
        bench.audit.changed(&bench.alice, read("g"), &"rule", &"change");
    }
    assert_eq!(totals(&bench.lines("audit").await, "changed"), (1, 3));
    assert!(bench.directory.path().join("audit.1").exists());
}

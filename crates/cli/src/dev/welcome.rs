//! What `millrace dev` prints when its cluster is ready: the brokers, and commands to paste.

use std::ffi::OsStr;
use std::path::Path;

use millrace_command_support::explanation::quoted;

use super::folder::BrokerFolder;
use super::leaders::View;
use super::properties;
use super::running::{self, Cluster};
use crate::gateways::{HTTP_ANNOUNCEMENT, MQTT_ANNOUNCEMENT, SCHEMAS_ANNOUNCEMENT};

/// Prints the addresses, and what to try next.
pub fn print(cluster: &Cluster) {
    println!();
    print_brokers(cluster, None);
    println!("\nReady: bootstrap.servers={}", cluster.bootstrap_servers());
    let is_default = running::all().first() == Some(cluster)
        && std::env::var_os("MILLRACE_BOOTSTRAP_SERVER").is_none();
    let server = format!(" --bootstrap-server {}", cluster.bootstrap_servers());
    let server = if is_default { "" } else { &server };
    let data = format!(" {}", data_option(cluster));
    let data = if is_default && running::all().len() == 1 { "" } else { &data };
    let binary = std::env::current_exe().unwrap_or_else(|_| "millrace".into());
    let (preparation, millrace) =
        invocation(&binary, &std::env::var_os("PATH").unwrap_or_default());

    println!("\nWrite and read, in another terminal:\n");
    if let Some(preparation) = preparation {
        println!("  {preparation}");
    }
    println!("  {millrace} topics create orders --partitions 3{server}");
    println!("  seq 3 | {millrace} produce orders{server}");
    println!("  {millrace} consume orders --from-beginning --max-messages 3{server}");
    print_gateway_commands(cluster);
    // Two brokers have no majority without one of them.
    if cluster.nodes >= 3 {
        println!("\nKill a broker, see the others take over, and bring it back:\n");
        println!("  {millrace} dev kill 2{data}");
        println!("  {millrace} dev status{data}");
        println!("  {millrace} dev revive 2{data}");
    }
    println!();
    crate::development_build::mention();
    println!("To stop the cluster, press Ctrl-C or run `millrace dev stop`. The data is kept.");
}

fn print_gateway_commands(cluster: &Cluster) {
    let first = BrokerFolder::new(&cluster.directory, 1);
    let Some(http) = first.url_after(HTTP_ANNOUNCEMENT) else { return };
    let Some(mqtt) = first.url_after(MQTT_ANNOUNCEMENT) else { return };
    let Some((host, port)) = mqtt.trim_start_matches("mqtt://").rsplit_once(':') else { return };
    let host = host.trim_matches(['[', ']']);
    println!("\nWithout a Kafka client:\n");
    println!("  curl {http}/v1/topics/greetings -d hello");
    println!("  mosquitto_pub -h {host} -p {port} -q 1 -t meters/1 -m 42");
    println!("  curl {http}/v1/topics/mqtt/records");
}

/// Prints a line for each broker, the console and each gateway. With a `view` it says how much each leads.
pub fn print_brokers(cluster: &Cluster, view: Option<&View>) {
    for broker in BrokerFolder::all(cluster) {
        let id = broker.id;
        let Some(pid) = broker.process() else {
            println!("  broker {id} is down");
            continue;
        };
        let detail = match view {
            Some(view) => format!("leads {} partition(s)", view.led_by(id)),
            None => {
                format!(
                    "metrics at http://localhost:{}/metrics",
                    properties::http_port(cluster, id)
                )
            }
        };
        println!(
            "  broker {id} at {}, process {}, {detail}",
            cluster.address(id),
            pid.as_raw_nonzero()
        );
    }
    let first = BrokerFolder::new(&cluster.directory, 1);
    if let Some(url) = first.console_url().filter(|_| first.is_running()) {
        println!("  web console at {url}");
    }
    for (service, words) in [
        ("HTTP gateway", HTTP_ANNOUNCEMENT),
        ("MQTT gateway", MQTT_ANNOUNCEMENT),
        ("schema registry", SCHEMAS_ANNOUNCEMENT),
    ] {
        let running = cluster
            .ids()
            .map(|id| BrokerFolder::new(&cluster.directory, id))
            .filter(BrokerFolder::is_running);
        let urls = Vec::from_iter(running.filter_map(|broker| broker.url_after(words)));
        if !urls.is_empty() {
            println!("  {service} at {}", urls.join(" and "));
        }
    }
}

/// The option that chooses this cluster among several.
pub fn data_option(cluster: &Cluster) -> String {
    format!("--data {}", quoted(&cluster.directory.to_string_lossy()))
}

/// How a shell with this `PATH` calls `binary`: a line to run first, and the word that begins a command.
fn invocation(binary: &Path, path: &OsStr) -> (Option<String>, String) {
    let mut candidates = std::env::split_paths(path).map(|folder| folder.join("millrace"));
    let found = candidates.find_map(|candidate| candidate.canonicalize().ok());
    // The folder of a build is rarely on the PATH of the other terminal too.
    if found.as_deref() == Some(binary) && binary.ends_with("bin/millrace") {
        return (None, "millrace".to_owned());
    }
    let folder = binary.parent().unwrap_or(binary).to_string_lossy();
    if binary.ends_with("millrace") && !folder.contains(':') {
        return (Some(format!("export PATH={}:\"$PATH\"", quoted(&folder))), "millrace".to_owned());
    }
    (None, quoted(&binary.to_string_lossy()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commands_reach_the_binary_from_any_folder() {
        let folder = tempfile::tempdir().unwrap();
        let installed = folder.path().canonicalize().unwrap().join("bin/millrace");
        let bin = installed.parent().unwrap();
        std::fs::create_dir(bin).unwrap();
        std::fs::write(&installed, "").unwrap();
        for (binary, preparation, word) in [
            (installed.to_str().unwrap(), None, "millrace"),
            ("/my code/millrace", Some("export PATH='/my code':\"$PATH\""), "millrace"),
            ("/a:b/millrace", None, "/a:b/millrace"),
            ("/my code/millrace-2", None, "'/my code/millrace-2'"),
        ] {
            let found = invocation(Path::new(binary), bin.as_os_str());
            assert_eq!((found.0.as_deref(), found.1.as_str()), (preparation, word));
        }
    }
}

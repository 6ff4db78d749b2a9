//! `millrace health`: asks a broker's `/ready` or one of its listeners, for health checks of containers.

use std::time::Duration;

use clap::Args;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use millrace_tools::connect::Bootstrap;
use millrace_tools::failure::Failure;

use crate::dev;

const DEFAULT_HTTP: &str = "127.0.0.1:9644";
const LIMIT: Duration = Duration::from_secs(2);
const MAX_ANSWER_BYTES: u64 = 64 * 1024;

/// Ask a broker on this machine whether it is ready; exit code 0 means yes.
///
/// With --bootstrap-server or --command-config it asks as a client does, with TLS and a login.
#[derive(Args, Debug)]
pub struct HealthArgs {
    /// Where the broker serves HTTP, as HOST:PORT [default: each broker of a running `millrace dev`,
    /// or else 127.0.0.1:9644]
    #[arg(long, value_name = "HOST:PORT", env = "MILLRACE_HTTP")]
    http: Option<String>,
    /// Ask only whether the process lives
    #[arg(long, conflicts_with_all = ["bootstrap_server", "command_config"])]
    live: bool,
    #[command(flatten)]
    bootstrap: Bootstrap,
}

/// Runs `millrace health`.
pub async fn run(args: HealthArgs) -> Result<(), Failure> {
    if args.bootstrap.bootstrap_server.is_some() || args.bootstrap.command_config.is_some() {
        return ask_listener(&args.bootstrap).await;
    }
    let path = if args.live { "/live" } else { "/ready" };
    let answer = match args.http {
        Some(address) => ask_http(&address, path).await?,
        None => match dev::http_addresses() {
            Some(brokers) => ask_dev_cluster(&brokers, path).await?,
            None => ask_http(DEFAULT_HTTP, path).await?,
        },
    };
    println!("{answer}");
    Ok(())
}

/// The different answers of the brokers, if all are good.
async fn ask_dev_cluster(brokers: &[(u16, String)], path: &str) -> Result<String, Failure> {
    let mut answers = Vec::new();
    for (id, address) in brokers {
        answers.push(ask_http(address, path).await.map_err(|failure| {
            Failure::new(format!(
                "broker {id} of the dev cluster: {failure}; `millrace dev status` shows all brokers"
            ))
        })?);
    }
    answers.dedup();
    Ok(answers.join("\n"))
}

/// The body of a good answer.
async fn ask_http(address: &str, path: &str) -> Result<String, Failure> {
    let answer = match tokio::time::timeout(LIMIT, ask(address, path)).await {
        Ok(Ok(answer)) => answer,
        Ok(Err(error)) => return Err(Failure::new(format!("{address}: {error}"))),
        Err(_) => return Err(Failure::new(format!("{address}: no answer within {LIMIT:?}"))),
    };
    let (head, body) = answer.split_once("\r\n\r\n").unwrap_or((&answer, ""));
    if head.split_whitespace().nth(1) == Some("200") {
        Ok(body.trim_end().to_owned())
    } else {
        Err(Failure::new(format!(
            "not ready: {}",
            body.trim_start_matches("not ready: ").trim_end()
        )))
    }
}

async fn ask_listener(bootstrap: &Bootstrap) -> Result<(), Failure> {
    let cluster = bootstrap.cluster_within("health", Some(LIMIT))?;
    if cluster.refresh(Some(&[]), false).await?.brokers.is_empty() {
        return Err(Failure::new("not ready: the listener answers, but names no live broker"));
    }
    println!("ready");
    Ok(())
}

async fn ask(address: &str, path: &str) -> std::io::Result<String> {
    let mut stream = TcpStream::connect(address).await?;
    let request = format!("GET {path} HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).await?;
    let mut answer = String::new();
    stream.take(MAX_ANSWER_BYTES).read_to_string(&mut answer).await?;
    Ok(answer)
}

//! `millrace health`: asks a broker's probes or one of its listeners, for containers and scripts.

use std::time::Duration;

use clap::Args;
use millrace_command_support::connect::Bootstrap;
use millrace_command_support::failure::Failure;
use millrace_host::Backoff;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::Instant;

use crate::dev;

const DEFAULT_HTTP: &str = "127.0.0.1:9644";
const LIMIT: Duration = Duration::from_secs(2);
/// Before a node says that it may stop, it waits for silent voters.
const MAY_STOP_LIMIT: Duration = Duration::from_secs(10);
const MAX_ANSWER_BYTES: u64 = 64 * 1024;
const PAUSES: Backoff = Backoff::gentle(Duration::from_millis(100), Duration::from_secs(1));

/// The variable with the node's `millrace.http.token`. Without it such a node gives no reasons.
const TOKEN_VARIABLE: &str = "MILLRACE_HTTP_TOKEN";

const AS_CLIENT: [&str; 2] = ["bootstrap_server", "command_config"];

/// Ask a broker on this machine whether it is ready; exit code 0 means yes.
///
/// With --bootstrap-server or --command-config it asks as a client does, with TLS and a login.
#[derive(Args, Debug)]
pub struct HealthArgs {
    /// Where the broker serves HTTP, as HOST:PORT [default: each broker of a running `millrace dev`,
    /// or else 127.0.0.1:9644]
    #[arg(long, value_name = "HOST:PORT", env = "MILLRACE_HTTP")]
    http: Option<String>,
    /// Check only that the process is alive
    #[arg(long, group = "question", conflicts_with_all = AS_CLIENT)]
    live: bool,
    /// Check that all replicas of the broker are in sync
    #[arg(long, group = "question", conflicts_with_all = AS_CLIENT)]
    in_sync: bool,
    /// Ask whether it may stop now, and leave each partition its minimum and the controllers their
    /// majority
    #[arg(long, group = "question", conflicts_with_all = AS_CLIENT)]
    may_stop: bool,
    /// Retry until the check succeeds, for at most this long
    #[arg(long, value_name = "SECONDS", default_value_t = 0)]
    wait: u32,
    #[command(flatten)]
    bootstrap: Bootstrap,
}

/// A route, and the words of its answers.
struct Question {
    path: &'static str,
    yes: &'static str,
    no: &'static str,
    limit: Duration,
}

/// The words of a yes or of a no. What no wait can mend is a [`Failure`] instead.
type Answer = Result<String, String>;

/// Runs `millrace health`.
pub async fn run(args: HealthArgs) -> Result<(), Failure> {
    let deadline = Instant::now() + Duration::from_secs(args.wait.into());
    let mut pauses = PAUSES;
    let mut has_told = false;
    let yes = loop {
        match ask(&args).await? {
            Ok(yes) => break yes,
            Err(no) if Instant::now() >= deadline => return Err(Failure::new(no)),
            Err(no) if !has_told => eprintln!("{no}; waiting up to {} s", args.wait),
            Err(_) => {}
        }
        has_told = true;
        tokio::time::sleep_until(deadline.min(Instant::now() + pauses.advance())).await;
    };
    println!("{yes}");
    Ok(())
}

impl HealthArgs {
    fn question(&self) -> Question {
        if self.live {
            Question { path: "/live", yes: "live", no: "not live", limit: LIMIT }
        } else if self.in_sync {
            Question { path: "/in-sync", yes: "in sync", no: "not in sync", limit: LIMIT }
        } else if self.may_stop {
            Question {
                path: "/may-stop",
                yes: "may stop",
                no: "may not stop",
                limit: MAY_STOP_LIMIT,
            }
        } else {
            Question { path: "/ready", yes: "ready", no: "not ready", limit: LIMIT }
        }
    }
}

async fn ask(args: &HealthArgs) -> Result<Answer, Failure> {
    if args.bootstrap.bootstrap_server.is_some() || args.bootstrap.command_config.is_some() {
        return ask_listener(&args.bootstrap).await;
    }
    let question = args.question();
    match &args.http {
        Some(address) => ask_http(address, &question).await,
        None => match dev::http_addresses() {
            Some(brokers) => ask_dev_cluster(&brokers, &question).await,
            None => ask_http(DEFAULT_HTTP, &question).await,
        },
    }
}

/// The different answers of the brokers, if all are good.
async fn ask_dev_cluster(
    brokers: &[(u16, String)],
    question: &Question,
) -> Result<Answer, Failure> {
    let mut answers = Vec::new();
    for (id, address) in brokers {
        match ask_http(address, question).await? {
            Ok(yes) => answers.push(yes),
            Err(no) => {
                return Ok(Err(format!(
                    "broker {id} of the dev cluster: {no}; `millrace dev status` shows all brokers"
                )));
            }
        }
    }
    answers.dedup();
    Ok(Ok(answers.join("\n")))
}

async fn ask_http(address: &str, question: &Question) -> Result<Answer, Failure> {
    let Question { path, yes, no, limit } = *question;
    let answer = match tokio::time::timeout(limit, get(address, path)).await {
        Ok(Ok(answer)) => answer,
        Ok(Err(error)) => return Ok(Err(format!("{address}: {error}"))),
        Err(_) => return Ok(Err(format!("{address}: no answer within {limit:?}"))),
    };
    let (head, body) = answer.split_once("\r\n\r\n").unwrap_or((&answer, ""));
    Ok(match (head.split_whitespace().nth(1), body.trim_end()) {
        (Some("200"), "") => Ok(yes.to_owned()),
        (Some("200"), body) => Ok(body.to_owned()),
        (Some("503"), "") => {
            Err(format!("{no}: for the reason, set {TOKEN_VARIABLE} to its millrace.http.token"))
        }
        (Some("503"), body) => Err(body.to_owned()),
        (Some("401" | "404"), _) => {
            return Err(Failure::new(format!(
                "{address} does not serve {path}; upgrade that node, or name its millrace.http.listener"
            )));
        }
        _ => Err(format!("{no}: {address} does not answer as a millrace.http.listener does")),
    })
}

async fn ask_listener(bootstrap: &Bootstrap) -> Result<Answer, Failure> {
    let cluster = bootstrap.cluster_within("health", Some(LIMIT))?;
    Ok(match cluster.refresh(Some(&[]), false).await {
        Ok(metadata) if metadata.brokers.is_empty() => {
            Err("not ready: the listener answers, but names no live broker".to_owned())
        }
        Ok(_) => Ok("ready".to_owned()),
        Err(error) => Err(error.to_string()),
    })
}

async fn get(address: &str, path: &str) -> std::io::Result<String> {
    let mut stream = TcpStream::connect(address).await?;
    let token = std::env::var(TOKEN_VARIABLE).unwrap_or_default();
    let login =
        token.trim().lines().next().map(|token| format!("Authorization: Bearer {token}\r\n"));
    let login = login.unwrap_or_default();
    let request =
        format!("GET {path} HTTP/1.1\r\nHost: {address}\r\n{login}Connection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).await?;
    let mut answer = String::new();
    stream.take(MAX_ANSWER_BYTES).read_to_string(&mut answer).await?;
    Ok(answer)
}

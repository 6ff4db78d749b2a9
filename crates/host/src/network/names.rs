//! Looks up host names, so that a slow or failing name server delays connections and prevents none.
//!
//! Each host has one look-up at a time, on a thread of its own. It goes on when its callers give up,
//! and its answer serves their next attempt. While the name server is slow or fails, the last
//! addresses are used. They are forgotten when the name server says that the host does not exist.

use std::collections::BTreeMap;
use std::io;
use std::net::{SocketAddr, ToSocketAddrs};
use std::time::{Duration, Instant};

use tokio::sync::watch;

use super::limits::{ANSWER_LIFETIME, FIRST_LOOK_UP, MAX_HOSTS, PATIENCE, SLOW_LOOK_UP};
use crate::{Mutex, log_limited};

/// How glibc and musl say that a host does not exist. The standard library passes on only the text.
const NO_SUCH_HOST: [&str; 4] =
    ["not known", "No address associated", "does not resolve", "no usable address"];

/// The names of this process.
pub(super) static NAMES: Names = Names::new(|host| Ok((host, 0).to_socket_addrs()?.collect()));

/// Asks the name server, and blocks until it answers.
type Ask = fn(&str) -> io::Result<Vec<SocketAddr>>;

/// What is known of each host.
pub(super) struct Names {
    ask: Ask,
    hosts: Mutex<BTreeMap<String, watch::Sender<Known>>>,
}

#[derive(Default)]
struct Known {
    addresses: Vec<SocketAddr>,
    /// Why the last look-up failed.
    failure: Option<String>,
    answered_at: Option<Instant>,
    /// When the look-up began that is under way.
    asked_at: Option<Instant>,
}

impl Names {
    const fn new(ask: Ask) -> Names {
        Names { ask, hosts: Mutex::new(BTreeMap::new()) }
    }

    /// The addresses of a host, at least one, with port 0.
    pub(super) async fn addresses(&self, host: &str) -> io::Result<Vec<SocketAddr>> {
        if let Ok(address) = host.parse() {
            return Ok(vec![SocketAddr::new(address, 0)]);
        }
        let mut known = self.refresh(host)?;
        let wait = known.borrow().time_to_wait();
        if !wait.is_zero() {
            let _ = tokio::time::timeout(wait, known.changed()).await;
        }
        let known = known.borrow();
        if known.addresses.is_empty() {
            let why = known.failure.as_deref().unwrap_or("the name server does not respond");
            return Err(io::Error::other(format!("cannot look up {host}: {why}")));
        }
        Ok(known.addresses.clone())
    }

    /// Begins a look-up, unless one is under way or has just ended. The receiver changes at its end.
    fn refresh(&self, host: &str) -> io::Result<watch::Receiver<Known>> {
        let mut hosts = self.hosts.lock();
        if hosts.len() >= MAX_HOSTS && !hosts.contains_key(host) {
            let idle = hosts.iter().filter(|(_, known)| known.borrow().asked_at.is_none());
            let oldest = idle.min_by_key(|(_, known)| known.borrow().answered_at);
            let oldest = oldest.map(|(name, _)| name.clone()).ok_or_else(|| {
                io::Error::other(format!("cannot look up {host}: too many look-ups are under way"))
            })?;
            hosts.remove(&oldest);
        }
        let known = hosts.entry(host.to_owned()).or_default();
        if !known.borrow().is_due() {
            return Ok(known.subscribe());
        }
        known.send_modify(|known| known.asked_at = Some(Instant::now()));
        let receiver = known.subscribe();
        let ask = self.ask;
        let name = host.to_owned();
        let sender = known.clone();
        let thread = std::thread::Builder::new().name("millrace-names".to_owned());
        if let Err(error) = thread.spawn(move || look_up(ask, &name, &sender)) {
            known.send_modify(|known| known.record(Err(error)));
        }
        Ok(receiver)
    }
}

fn look_up(ask: Ask, host: &str, known: &watch::Sender<Known>) {
    let began = Instant::now();
    let answer = ask(host);
    let took = began.elapsed();
    if let Err(error) = &answer {
        log_limited!(warn, host, host, %error,
            "cannot look up a host; if it is running, check its name and the name servers");
    } else if took >= SLOW_LOOK_UP {
        log_limited!(
            warn,
            host,
            host,
            took_ms = took.as_millis(),
            "the look-up of a host is slow, which delays connections; check the name servers"
        );
    }
    known.send_modify(|known| known.record(answer));
}

impl Known {
    fn is_due(&self) -> bool {
        self.asked_at.is_none() && self.answered_at.is_none_or(|at| at.elapsed() >= ANSWER_LIFETIME)
    }

    fn time_to_wait(&self) -> Duration {
        match self.asked_at {
            None => Duration::ZERO,
            Some(_) if self.addresses.is_empty() => FIRST_LOOK_UP,
            Some(at) => PATIENCE.saturating_sub(at.elapsed()),
        }
    }

    fn record(&mut self, answer: io::Result<Vec<SocketAddr>>) {
        self.asked_at = None;
        self.answered_at = Some(Instant::now());
        self.failure = answer
            .as_ref()
            .err()
            .map(|error| error.to_string().replace("failed to lookup address information: ", ""));
        let is_gone = |why: &String| NO_SUCH_HOST.iter().any(|words| why.contains(words));
        if answer.is_ok() || self.failure.as_ref().is_some_and(is_gone) {
            self.addresses = answer.unwrap_or_default();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use super::*;

    type Answer = io::Result<Vec<SocketAddr>>;

    #[tokio::test]
    async fn the_last_addresses_serve_until_the_name_server_has_a_better_answer() {
        static ANSWERS: Mutex<Option<mpsc::Receiver<Answer>>> = Mutex::new(None);
        let (server, answers) = mpsc::channel();
        *ANSWERS.lock() = Some(answers);
        let names =
            Names::new(|_| ANSWERS.lock().as_ref().unwrap().recv().map_err(io::Error::other)?);
        let at = |last: u8| vec![SocketAddr::from(([127, 0, 0, last], 0))];
        let answer = async |answer: Answer| {
            tokio::time::sleep(ANSWER_LIFETIME).await;
            let mut known = names.refresh("a.test").unwrap();
            server.send(answer).unwrap();
            known.changed().await.unwrap();
            names.addresses("a.test").await.map_err(|error| error.to_string())
        };

        for _ in 0..3 {
            assert!(tokio::time::timeout(PATIENCE, names.addresses("a.test")).await.is_err());
        }
        assert_eq!(answer(Ok(at(1))).await, Ok(at(1)), "callers that gave up share one look-up");
        tokio::time::sleep(ANSWER_LIFETIME).await;
        assert_eq!(names.addresses("a.test").await.unwrap(), at(1), "the name server is slow");
        assert_eq!(answer(Err(io::Error::other("Try again"))).await, Ok(at(1)));
        assert_eq!(answer(Ok(at(2))).await, Ok(at(2)));
        let gone = answer(Err(io::Error::other("Name does not resolve"))).await;
        assert_eq!(gone.unwrap_err(), "cannot look up a.test: Name does not resolve");
    }

    #[tokio::test]
    async fn the_hosts_are_bounded() {
        let names = Names::new(|_| Ok(vec![SocketAddr::from(([127, 0, 0, 1], 0))]));
        for number in 0..MAX_HOSTS + 2 {
            names.addresses(&format!("{number}.test")).await.unwrap();
        }
        assert_eq!(names.hosts.lock().len(), MAX_HOSTS);
    }
}

//! Ports that are free now, below the range that the system gives to outgoing connections.

use std::collections::VecDeque;
use std::net::{SocketAddr, UdpSocket};
use std::sync::Mutex;

use rustix::net::{AddressFamily, SocketFlags, SocketType, bind, socket_with, sockopt};

const FIRST: u16 = 20_000;
const LAST: u16 = 28_900;

/// How many of its latest ports a process keeps from the others.
const MAX_CLAIMS: usize = 128;

/// A process claims a port by binding the same number for UDP at 127.0.0.2. So other test processes
/// leave the port alone while its node has yet to start, or restarts.
static CLAIMS: Mutex<VecDeque<UdpSocket>> = Mutex::new(VecDeque::new());
static NEXT: Mutex<Option<u16>> = Mutex::new(None);

/// A port of 127.0.0.1 without a listener, which this process hands out only once in each pass over
/// the range.
///
/// # Panics
/// When none is free.
pub fn free() -> u16 {
    let mut next = NEXT.lock().expect("nothing panics while a port is picked");
    if next.is_none() {
        raise_open_files();
    }
    // Test processes that run side by side begin at different places.
    let spread = (std::process::id() % 89) as u16 * 100;
    for _ in FIRST..LAST {
        let port = next.unwrap_or(FIRST + spread);
        *next = Some(if port + 1 >= LAST { FIRST } else { port + 1 });
        let address = SocketAddr::from(([127, 0, 0, 1], port));
        if let Ok(claim) = UdpSocket::bind(("127.0.0.2", port))
            && can_listen(address)
        {
            let mut claims = CLAIMS.lock().expect("nothing panics while a port is claimed");
            claims.push_front(claim);
            claims.truncate(MAX_CLAIMS);
            return port;
        }
    }
    panic!("no free port between {FIRST} and {LAST}");
}

/// The nodes and ports of tests that share a process need more than the usual soft limit of 1,024 files.
fn raise_open_files() {
    use rustix::process::{Resource, getrlimit, setrlimit};
    let mut limit = getrlimit(Resource::Nofile);
    limit.current = limit.maximum;
    // If the system refuses, the old limit stays, and most tests fit into it.
    let _ = setrlimit(Resource::Nofile, limit);
}

/// Binds without listening. A child that another thread starts meanwhile holds the socket for a
/// moment, and a listening one would then keep the node from its port.
fn can_listen(address: SocketAddr) -> bool {
    #[cfg(target_os = "linux")]
    let flags = SocketFlags::CLOEXEC;
    // macOS cannot set that flag when it creates a socket.
    #[cfg(not(target_os = "linux"))]
    let flags = SocketFlags::empty();
    let socket = socket_with(AddressFamily::INET, SocketType::STREAM, flags, None);
    socket.is_ok_and(|socket| {
        sockopt::set_socket_reuseaddr(&socket, true).is_ok() && bind(&socket, &address).is_ok()
    })
}

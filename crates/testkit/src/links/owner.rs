//! Which of our processes owns a socket, from /proc.

use std::fs;

/// How often the table of sockets is read. A read may skip a socket while others come and go.
const READS: usize = 5;

/// The process among `pids` that has connected from port `from` to port `to`. Connections to
/// different ports may share `from`.
pub fn process_of_connection(from: u16, to: u16, pids: &[u32]) -> Option<u32> {
    let inode = (0..READS).find_map(|_| inode_of_connection(from, to))?;
    let socket = format!("socket:[{inode}]");
    pids.iter().copied().find(|pid| holds(*pid, &socket))
}

fn holds(pid: u32, socket: &str) -> bool {
    let Ok(descriptors) = fs::read_dir(format!("/proc/{pid}/fd")) else {
        return false;
    };
    descriptors.flatten().any(|descriptor| {
        fs::read_link(descriptor.path()).is_ok_and(|target| target.as_os_str() == socket)
    })
}

fn inode_of_connection(from: u16, to: u16) -> Option<u64> {
    // IPv6 sockets too: Java connects to IPv4 addresses by them.
    ["/proc/net/tcp", "/proc/net/tcp6"].iter().find_map(|table| {
        let table = fs::read_to_string(table).ok()?;
        table.lines().skip(1).find_map(|line| {
            let fields: Vec<&str> = line.split_whitespace().collect();
            let port =
                |field: usize| u16::from_str_radix(fields.get(field)?.rsplit_once(':')?.1, 16).ok();
            let inode: u64 = fields.get(9)?.parse().ok()?;
            let matches = port(1)? == from && port(2)? == to && inode != 0;
            matches.then_some(inode)
        })
    })
}

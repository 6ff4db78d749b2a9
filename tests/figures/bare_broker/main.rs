//! The least that a broker must do to replicate records. `tests/run figures floor` measures it.
//!
//!     bare-broker NODE FOLDER page-cache|fsync PORT PORT PORT
//!
//! Three of these processes share a folder and serve a stock producer. A leader passes each Produce
//! request on to both followers, all three append it to one file, and then the leader answers. As in
//! Millrace, a thread that reads a socket never waits for the disk. Nothing else of a broker is here:
//! no check, offset, index, event loop or RPC layer. The records cannot be read again.

mod kafka;
mod log;

use std::collections::VecDeque;
use std::io::{self, BufRead, BufReader, IoSlice, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use std::{env, thread};

use kafka::Cluster;
use log::{Answer, Log, write_all};

/// Stands in the place of the first request's length, when the peer is a leader.
const LEADER_GREETING: [u8; 4] = [0xff; 4];
const ACKNOWLEDGEMENT: &[u8] = b"k";
const MAX_MESSAGE_BYTES: usize = 128 << 20;
const READ_AHEAD_BYTES: usize = 64 << 10;

struct Broker {
    cluster: Cluster,
    log: Log,
    followers: Vec<Arc<Follower>>,
}

/// A leader's connection to a follower.
struct Follower {
    socket: Mutex<TcpStream>,
    unacknowledged: Mutex<VecDeque<Arc<Answer>>>,
}

fn main() -> io::Result<()> {
    let usage = || io::Error::other("usage: bare-broker NODE FOLDER DURABILITY PORT PORT PORT");
    let arguments = Vec::from_iter(env::args().skip(1));
    let [node, folder, durability, ports @ ..] = &arguments[..] else { return Err(usage()) };
    let ports: Result<Vec<u16>, _> = ports.iter().map(|port| port.parse()).collect();
    let cluster = Cluster { folder: PathBuf::from(folder), ports: ports.map_err(|_| usage())? };
    let own_port = node.parse().ok().and_then(|node| cluster.port_of(node)).ok_or_else(usage)?;
    let listener = TcpListener::bind(("127.0.0.1", own_port))?;
    let log = Log::start(&cluster.folder.join(format!("{node}.log")), durability == "fsync")?;
    let other_ports = cluster.ports.iter().filter(|port| **port != own_port);
    let followers = other_ports.map(|port| Follower::connect(*port)).collect::<Result<_, _>>()?;
    let broker = Arc::new(Broker { cluster, log, followers });
    for socket in listener.incoming() {
        let socket = socket?;
        let broker = broker.clone();
        thread::spawn(move || broker.serve(socket));
    }
    Ok(())
}

impl Broker {
    fn serve(&self, socket: TcpStream) -> io::Result<()> {
        socket.set_nodelay(true)?;
        let socket = Arc::new(socket);
        let mut input = BufReader::with_capacity(READ_AHEAD_BYTES, &*socket);
        if input.fill_buf()?.starts_with(&LEADER_GREETING) {
            input.consume(LEADER_GREETING.len());
            loop {
                let message = read_message(&mut input)?;
                self.log.append(message, Answer::new(&socket, ACKNOWLEDGEMENT.to_vec()));
            }
        }
        loop {
            self.serve_requests(&mut input, &socket)?;
        }
    }

    /// Waits for a request. The requests that have arrived with it share its messages and writes.
    fn serve_requests(
        &self,
        input: &mut BufReader<&TcpStream>,
        socket: &Arc<TcpStream>,
    ) -> io::Result<()> {
        let mut records = Vec::new();
        let mut responses = Vec::new();
        while responses.is_empty() || !input.buffer().is_empty() {
            let request = read_message(input)?;
            responses.extend(self.cluster.respond(&request)?);
            match (kafka::is_produce(&request), records.is_empty()) {
                (false, _) => {}
                (true, true) => records = request,
                (true, false) => records.extend(request),
            }
        }
        let answer = Answer::new(socket, responses);
        if !records.is_empty() {
            for follower in &self.followers {
                follower.send(&records, &answer)?;
            }
            self.log.append(records, answer);
        }
        Ok(())
    }
}

impl Follower {
    /// Waits until the follower listens.
    fn connect(port: u16) -> io::Result<Arc<Follower>> {
        let mut socket = loop {
            match TcpStream::connect(("127.0.0.1", port)) {
                Ok(socket) => break socket,
                Err(_) => thread::sleep(Duration::from_millis(10)),
            }
        };
        socket.set_nodelay(true)?;
        socket.write_all(&LEADER_GREETING)?;
        let input = socket.try_clone()?;
        let follower =
            Arc::new(Follower { socket: Mutex::new(socket), unacknowledged: Mutex::default() });
        let acknowledging = follower.clone();
        thread::spawn(move || acknowledging.read_acknowledgements(input));
        Ok(follower)
    }

    fn send(&self, records: &[u8], answer: &Arc<Answer>) -> io::Result<()> {
        let length = u32::try_from(records.len()).map_err(io::Error::other)?.to_be_bytes();
        let mut socket = self.socket.lock().expect("no thread panics");
        self.unacknowledged.lock().expect("no thread panics").push_back(answer.clone());
        write_all(&mut *socket, &mut [IoSlice::new(&length), IoSlice::new(records)])
    }

    fn read_acknowledgements(&self, mut input: TcpStream) {
        let mut buffer = [0; 1024];
        while let Ok(count @ 1..) = input.read(&mut buffer) {
            let mut unacknowledged = self.unacknowledged.lock().expect("no thread panics");
            let answers = Vec::from_iter(unacknowledged.drain(..count));
            drop(unacknowledged);
            drop(answers);
        }
    }
}

/// Reads a length, and so many bytes.
fn read_message(input: &mut impl Read) -> io::Result<Vec<u8>> {
    let mut length = [0; 4];
    input.read_exact(&mut length)?;
    let length = u32::from_be_bytes(length);
    let mut message = Vec::with_capacity(MAX_MESSAGE_BYTES.min(length as usize));
    input.take(length.into()).read_to_end(&mut message)?;
    Ok(message)
}

//! Sockets: listen and connect give a byte stream.

mod limits;
mod names;
pub mod sim;
mod unacknowledged;

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::os::fd::{AsFd, BorrowedFd};
use std::pin::Pin;
use std::task::{Context, Poll};

use futures::future::BoxFuture;
use futures::stream::{FuturesUnordered, StreamExt};
use tokio::io::{AsyncRead, AsyncWrite, Interest, ReadBuf};
use tokio::net::{TcpListener, TcpStream};

/// One connection's bytes, both ways.
pub trait Stream: AsyncRead + AsyncWrite + Send + Sync + Unpin + 'static {
    /// The other side's address.
    fn peer_address(&self) -> io::Result<SocketAddr>;
    /// This side's address.
    fn local_address(&self) -> io::Result<SocketAddr>;
    /// The socket itself where there is one, for sendfile; `None` under simulation or TLS.
    fn socket(&self) -> Option<PlainSocket<'_>> {
        None
    }
    /// How many written bytes the other side has not acknowledged; `None` if the system does not tell.
    fn unacknowledged_bytes(&self) -> Option<usize> {
        None
    }
}

/// A socket whose peer gets the bytes as they are written.
pub struct PlainSocket<'a>(&'a TcpStream);

impl PlainSocket<'_> {
    /// Calls `write` when the socket takes bytes, and again for as long as that fails with `WouldBlock`.
    /// Cancelling loses nothing.
    pub async fn write_with<T>(
        &self,
        mut write: impl FnMut(BorrowedFd<'_>) -> io::Result<T>,
    ) -> io::Result<T> {
        self.0.async_io(Interest::WRITABLE, || write(self.0.as_fd())).await
    }
}

/// A connection of any kind.
pub type BoxStream = Box<dyn Stream>;

/// Accepts connections.
pub trait Listener: Send + Sync + 'static {
    /// The next connection. Cancelling loses none.
    fn accept(&mut self) -> BoxFuture<'_, io::Result<BoxStream>>;
    /// The listener's address, with the port the system chose if none was asked for.
    fn local_address(&self) -> io::Result<SocketAddr>;
}

/// A listener of any kind.
pub type BoxListener = Box<dyn Listener>;

/// The network: names are resolved where the connection is made.
pub trait Network: Send + Sync + 'static {
    /// Listens at `host:port`; on all interfaces if `host` is empty. Port 0 lets the system choose.
    fn listen<'a>(&'a self, host: &'a str, port: u16) -> BoxFuture<'a, io::Result<BoxListener>>;
    /// Connects to `host:port`. The caller sets the time limit.
    fn connect<'a>(&'a self, host: &'a str, port: u16) -> BoxFuture<'a, io::Result<BoxStream>>;
    /// Waits until the addresses of `host` are known. A caller does so before its time limit for
    /// [`Network::connect`] begins, since a name server may take longer.
    fn look_up<'a>(&'a self, _host: &'a str) -> BoxFuture<'a, io::Result<()>> {
        Box::pin(async { Ok(()) })
    }
}

/// Whether a host means the machine of the one who uses it. No name server is asked.
pub fn is_loopback(host: &str) -> bool {
    let name = host.trim_end_matches('.').to_ascii_lowercase();
    matches!(name.as_str(), "localhost" | "localhost.localdomain" | "ip6-localhost")
        || name.ends_with(".localhost")
        || name.parse::<IpAddr>().is_ok_and(|address| address.to_canonical().is_loopback())
}

/// The machine's own network.
pub struct RealNetwork;

/// Connections that may wait in the kernel to be accepted.
const LISTEN_BACKLOG: i32 = 1024;

impl Network for RealNetwork {
    fn listen<'a>(&'a self, host: &'a str, port: u16) -> BoxFuture<'a, io::Result<BoxListener>> {
        Box::pin(async move {
            let listener = if matches!(host, "" | "0.0.0.0" | "::") {
                listen_on_all_interfaces(port)?
            } else {
                let found = tokio::net::lookup_host((host, port)).await?;
                // Of a name with both versions of IP, Java listens on the address of version 4.
                let address = found.min_by_key(SocketAddr::is_ipv6).ok_or_else(|| {
                    io::Error::new(io::ErrorKind::NotFound, format!("{host} has no address"))
                })?;
                listen_at(address)?
            };
            Ok(Box::new(RealListener(listener)) as BoxListener)
        })
    }

    fn connect<'a>(&'a self, host: &'a str, port: u16) -> BoxFuture<'a, io::Result<BoxStream>> {
        Box::pin(async move {
            real_stream(connect_to_any(names::NAMES.addresses(host).await?, port).await?)
        })
    }

    fn look_up<'a>(&'a self, host: &'a str) -> BoxFuture<'a, io::Result<()>> {
        Box::pin(async move { names::NAMES.addresses(host).await.map(drop) })
    }
}

/// Connects to the first of `addresses` that answers, so that a silent one hides no other.
async fn connect_to_any(addresses: Vec<SocketAddr>, port: u16) -> io::Result<TcpStream> {
    let mut untried = addresses.into_iter();
    let mut attempts = FuturesUnordered::new();
    let mut failure = io::ErrorKind::AddrNotAvailable.into();
    loop {
        if let Some(mut address) = untried.next() {
            address.set_port(port);
            attempts.push(TcpStream::connect(address));
        }
        let ended = if untried.as_slice().is_empty() {
            Ok(attempts.next().await)
        } else {
            tokio::time::timeout(limits::NEXT_ADDRESS_AFTER, attempts.next()).await
        };
        match ended {
            Ok(Some(Ok(stream))) => return Ok(stream),
            Ok(Some(Err(error))) => failure = error,
            Ok(None) => return Err(failure),
            Err(_) => {}
        }
    }
}

/// Listens by both versions of IP on one socket, as Java does. Without IPv6, by version 4 alone.
fn listen_on_all_interfaces(port: u16) -> io::Result<TcpListener> {
    match listen_at((Ipv6Addr::UNSPECIFIED, port).into()) {
        Err(error) if error.kind() != io::ErrorKind::AddrInUse => {
            listen_at((Ipv4Addr::UNSPECIFIED, port).into())
        }
        listening => listening,
    }
}

fn listen_at(address: SocketAddr) -> io::Result<TcpListener> {
    let domain = socket2::Domain::for_address(address);
    let socket = socket2::Socket::new(domain, socket2::Type::STREAM, None)?;
    if address.is_ipv6() {
        socket.set_only_v6(!address.ip().is_unspecified())?;
    }
    socket.set_reuse_address(true)?;
    socket.set_nonblocking(true)?;
    socket.bind(&address.into())?;
    socket.listen(LISTEN_BACKLOG)?;
    TcpListener::from_std(socket.into())
}

struct RealListener(TcpListener);

impl Listener for RealListener {
    fn accept(&mut self) -> BoxFuture<'_, io::Result<BoxStream>> {
        Box::pin(async move { real_stream(self.0.accept().await?.0) })
    }

    fn local_address(&self) -> io::Result<SocketAddr> {
        self.0.local_addr()
    }
}

/// Sets the options that Kafka sets on its sockets.
fn real_stream(stream: TcpStream) -> io::Result<BoxStream> {
    stream.set_nodelay(true)?;
    socket2::SockRef::from(&stream).set_keepalive(true)?;
    Ok(Box::new(RealStream(stream)))
}

struct RealStream(TcpStream);

/// The address as its own version of IP writes it, also where an IPv6 socket has an IPv4 client.
fn canonical(address: SocketAddr) -> SocketAddr {
    SocketAddr::new(address.ip().to_canonical(), address.port())
}

impl Stream for RealStream {
    fn peer_address(&self) -> io::Result<SocketAddr> {
        self.0.peer_addr().map(canonical)
    }

    fn local_address(&self) -> io::Result<SocketAddr> {
        self.0.local_addr().map(canonical)
    }

    fn socket(&self) -> Option<PlainSocket<'_>> {
        Some(PlainSocket(&self.0))
    }

    fn unacknowledged_bytes(&self) -> Option<usize> {
        unacknowledged::bytes_of(self.0.as_fd())
    }
}

impl AsyncRead for RealStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_read(cx, buf)
    }
}

impl AsyncWrite for RealStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_write(cx, buf)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_write_vectored(cx, bufs)
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn has_ipv6() -> bool {
        std::net::TcpListener::bind("[::1]:0").is_ok()
    }

    #[tokio::test]
    async fn a_listener_without_an_address_is_reached_by_both_versions_of_ip() {
        for host in ["", "0.0.0.0", "::"] {
            let mut listener = RealNetwork.listen(host, 0).await.unwrap();
            let port = listener.local_address().unwrap().port();
            let clients = if has_ipv6() { &["127.0.0.1", "::1"][..] } else { &["127.0.0.1"] };
            for client in clients {
                let connected = RealNetwork.connect(client, port).await;
                assert!(connected.is_ok(), "{client} cannot connect to a listener at {host:?}");
                let accepted = listener.accept().await.unwrap();
                assert_eq!(accepted.peer_address().unwrap().ip().to_string(), *client);
            }
        }
    }

    /// A listener whose queue is full leaves further connections unanswered.
    #[tokio::test]
    async fn a_silent_or_refusing_address_hides_no_other() {
        let good = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = good.local_addr().unwrap().port();
        let at = |last: u8| SocketAddr::from(([127, 0, 0, last], port));
        let silent = tokio::net::TcpSocket::new_v4().unwrap();
        silent.bind(at(2)).unwrap();
        let _silent = silent.listen(0).unwrap();
        let _queued = TcpStream::connect(at(2)).await.unwrap();
        let stream = connect_to_any(vec![at(2), at(3), at(1)], port).await.unwrap();
        assert_eq!(stream.peer_addr().unwrap(), at(1));
        let refused = connect_to_any(vec![at(3)], port).await.unwrap_err();
        assert_eq!(refused.kind(), io::ErrorKind::ConnectionRefused);
    }

    /// The kernel has a timer for each idle connection that it keeps alive.
    #[cfg(target_os = "linux")]
    #[tokio::test]
    async fn connections_are_kept_alive() {
        let mut listener = RealNetwork.listen("127.0.0.1", 0).await.unwrap();
        let port = listener.local_address().unwrap().port();
        let _client = RealNetwork.connect("127.0.0.1", port).await.unwrap();
        let _accepted = listener.accept().await.unwrap();
        let table = std::fs::read_to_string("/proc/self/net/tcp").unwrap();
        let port = format!(":{port:04X}");
        let rows = table.lines().map(|row| row.split_whitespace().collect::<Vec<_>>());
        const ESTABLISHED: &str = "01";
        let of_both_ends = rows.filter(|row| {
            row[3] == ESTABLISHED && (row[1].ends_with(&port) || row[2].ends_with(&port))
        });
        let timers: Vec<String> = of_both_ends.map(|row| row[5][..2].to_owned()).collect();
        assert_eq!(timers, ["02", "02"]);
    }
}

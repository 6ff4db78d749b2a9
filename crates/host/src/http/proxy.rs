//! Tunnels through an HTTP proxy (RFC 9110, 9.3.6). TLS runs inside, so the proxy reads nothing.

use std::io;

use http::Uri;
use hyper_util::client::proxy::matcher::{Intercept, Matcher};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::{OWN_USER_AGENT, address_of};
use crate::{BoxStream, Host};

/// The head of a proxy's answer has a few lines.
const MAX_HEAD_BYTES: usize = 16 * 1024;

/// Hosts that bypass every proxy: a proxy would take them for its own machine.
const THIS_MACHINE: &str = "localhost,127.0.0.0/8,::1";

/// The rules in the variables of an environment. The names count in lower case too.
pub(super) fn read(variable: &dyn Fn(&str) -> Option<String>) -> Matcher {
    let value = |name: &str| {
        let values = [variable(name), variable(&name.to_lowercase())];
        values.into_iter().flatten().find(|value| !value.is_empty()).unwrap_or_default()
    };
    let direct = match value("NO_PROXY").trim() {
        "*" => return Matcher::builder().build_lossy(),
        "" => THIS_MACHINE.to_owned(),
        named => format!("{named},{THIS_MACHINE}"),
    };
    Matcher::builder().https(value("HTTPS_PROXY")).no(direct).build_lossy()
}

/// A stream to the server of `url`. The error names the proxy, without its password.
pub(super) async fn tunnel(host: &Host, proxy: &Intercept, url: &Uri) -> io::Result<BoxStream> {
    open(host, proxy, url).await.map_err(|error| {
        let (name, port) = address_of(proxy.uri());
        let why = format!(
            "the proxy {name}:{port} gives no tunnel: {error}; check HTTPS_PROXY and NO_PROXY"
        );
        io::Error::new(error.kind(), why)
    })
}

async fn open(host: &Host, proxy: &Intercept, url: &Uri) -> io::Result<BoxStream> {
    if proxy.uri().scheme_str() != Some("http") {
        return Err(io::Error::new(io::ErrorKind::InvalidData, "its URL must begin with http:"));
    }
    let (name, port) = address_of(proxy.uri());
    let mut stream = host.network.connect(name, port).await?;
    let server = format!("{}:{}", url.host().unwrap_or_default(), address_of(url).1);
    let mut request =
        format!("CONNECT {server} HTTP/1.1\r\nhost: {server}\r\nuser-agent: {OWN_USER_AGENT}\r\n");
    if let Some(login) = proxy.basic_auth().and_then(|login| login.to_str().ok()) {
        request.extend(["proxy-authorization: ", login, "\r\n"]);
    }
    stream.write_all((request + "\r\n").as_bytes()).await?;
    stream.flush().await?;
    // Byte by byte, since what follows the head belongs to the server.
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        if head.len() >= MAX_HEAD_BYTES {
            return Err(io::Error::new(
                io::ErrorKind::InvalidData,
                "its response is incomplete or too long",
            ));
        }
        head.push(stream.read_u8().await?);
    }
    let head = String::from_utf8_lossy(&head);
    match head.split_whitespace().nth(1).and_then(|status| status.parse::<u16>().ok()) {
        Some(200..300) => Ok(stream),
        Some(status) => {
            let kind =
                if status >= 500 { io::ErrorKind::Other } else { io::ErrorKind::InvalidData };
            Err(io::Error::new(kind, format!("it responds with the status {status}")))
        }
        None => Err(io::Error::new(io::ErrorKind::InvalidData, "its response is not HTTP")),
    }
}

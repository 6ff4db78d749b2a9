//! MQTT over WebSocket (RFC 6455), on the same port: the opening handshake.

mod frames;

use std::net::IpAddr;

use millrace_host::tls::Lookup;
use millrace_host::{BoxStream, log_limited};
use tokio::io::AsyncReadExt;
use tungstenite::handshake::derive_accept_key;

use super::limits::{IDLE_READ_BYTES, LOGGED_CHARACTERS, MAX_CONNECT_BYTES};
use super::stream::{hang_up, send};
use crate::values::given;
use frames::Frames;

/// The first byte of a handshake. No CONNECT begins with it.
pub const GET: u8 = b'G';

const ORIGINS: &str = "millrace.gateway.mqtt.allowed.origins";

/// The web sites whose pages may connect. A browser lets any page try, from inside its network and with
/// its user's certificate.
pub struct Origins {
    allowed: Vec<String>,
    has_tls: bool,
}

/// The lines of a request before its body.
struct Head<'a>(&'a str);

impl Origins {
    /// The error is a sentence for the operator.
    pub fn read(lookup: Lookup<'_>, has_tls: bool) -> Result<Origins, String> {
        let entries = given(lookup, ORIGINS).into_iter().flat_map(|text| text.split(','));
        let allowed =
            Vec::from_iter(entries.map(|entry| entry.trim().trim_end_matches('/').to_owned()));
        let is_site = |entry: &str| {
            entry.split_once("://").is_some_and(|(_, host)| !host.contains(['/', '*']))
        };
        match allowed.iter().find(|entry| !is_site(entry)) {
            Some(entry) => {
                Err(format!("{ORIGINS} has \"{entry}\"; write https://HOST or https://HOST:PORT."))
            }
            None => Ok(Origins { allowed, has_tls }),
        }
    }

    /// Paho names the gateway itself as its origin. A page can do that only with a host name that its
    /// owner points at the gateway, and TLS refuses such a name.
    fn allows(&self, origin: &str, host: &str) -> bool {
        let scheme = if self.has_tls { "https://" } else { "http://" };
        let name = host.rsplit_once(':').map_or(host, |(name, _)| name).trim_matches(['[', ']']);
        let is_own_name = self.has_tls || name == "localhost" || name.parse::<IpAddr>().is_ok();
        // Paho 1.6 always says https. Without a port, the other scheme would name another server.
        let has_port = host.rsplit_once(':').is_some_and(|(_, port)| port.parse::<u16>().is_ok());
        let is_own_site = origin.strip_suffix(host).is_some_and(|given| {
            given == scheme || (has_port && matches!(given, "http://" | "https://"))
        });
        (is_own_name && is_own_site)
            || self.allowed.iter().any(|allowed| allowed.eq_ignore_ascii_case(origin))
    }
}

/// Answers the handshake that begins with `input`. Returns the stream of the messages' bytes, and
/// whether a proxy hides the device's address. The caller sets the time limit.
pub async fn accept(
    mut stream: BoxStream,
    mut input: Vec<u8>,
    origins: &Origins,
) -> Option<(BoxStream, bool)> {
    // A client sends nothing more before it has the answer.
    while !input.ends_with(b"\r\n\r\n") {
        if input.len() > MAX_CONNECT_BYTES {
            return None;
        }
        input.reserve_exact(IDLE_READ_BYTES);
        stream.read_buf(&mut input).await.ok().filter(|bytes| *bytes > 0)?;
    }
    let text = String::from_utf8_lossy(&input);
    let head = Head(&text);
    match answer(&head, origins) {
        Ok(answer) => {
            let proxies = ["forwarded", "x-forwarded-for", "x-real-ip"];
            let is_proxied = proxies.iter().any(|name| head.value(name).is_some());
            let is_sent = send(&mut stream, answer.as_bytes()).await;
            is_sent.then(|| (Box::new(Frames::new(stream)) as BoxStream, is_proxied))
        }
        Err((status, advice)) => {
            let answer = format!(
                "HTTP/1.1 {status}\r\nConnection: close\r\nSec-WebSocket-Version: 13\r\n\
                 Content-Type: text/plain\r\nContent-Length: {}\r\n\r\n{advice}",
                advice.len()
            );
            send(&mut stream, answer.as_bytes()).await;
            hang_up(&mut stream).await;
            None
        }
    }
}

/// The answer that accepts, or a status with advice.
fn answer(head: &Head<'_>, origins: &Origins) -> Result<String, (&'static str, &'static str)> {
    let is_upgrade = head.0.starts_with("GET ")
        && head.value("upgrade").is_some_and(|value| value.eq_ignore_ascii_case("websocket"))
        && head.value("sec-websocket-version") == Some("13");
    let offered = head.value("sec-websocket-protocol").unwrap_or_default().split(',');
    let protocol = offered.map(str::trim).find(|name| ["mqtt", "mqttv3.1"].contains(name));
    let (true, Some(protocol), Some(key)) = (is_upgrade, protocol, head.value("sec-websocket-key"))
    else {
        return Err((
            "400 Bad Request",
            "This port takes MQTT, also by WebSocket with the subprotocol mqtt.\n",
        ));
    };
    let host = head.value("host").unwrap_or_default();
    if let Some(origin) = head.value("origin").filter(|origin| !origins.allows(origin, host)) {
        let origin = String::from_iter(origin.chars().take(LOGGED_CHARACTERS));
        log_limited!(warn, "", ?origin, "refused a WebSocket whose origin is not in {ORIGINS}");
        return Err((
            "403 Forbidden",
            "This origin is not in millrace.gateway.mqtt.allowed.origins.\n",
        ));
    }
    Ok(format!(
        "HTTP/1.1 101 Switching Protocols\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n\
         Sec-WebSocket-Accept: {}\r\nSec-WebSocket-Protocol: {protocol}\r\n\r\n",
        derive_accept_key(key.as_bytes())
    ))
}

impl Head<'_> {
    fn value(&self, wanted: &str) -> Option<&str> {
        let mut fields = self.0.lines().skip(1).filter_map(|line| line.split_once(':'));
        fields.find(|(name, _)| name.eq_ignore_ascii_case(wanted)).map(|(_, value)| value.trim())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_own_address_with_its_port_is_an_origin_in_either_scheme() {
        let origins = Origins { allowed: Vec::new(), has_tls: false };
        for (origin, host, is_allowed) in [
            ("http://127.0.0.1:1883", "127.0.0.1:1883", true),
            ("https://127.0.0.1:1883", "127.0.0.1:1883", true),
            ("https://127.0.0.1:8443", "127.0.0.1:1883", false),
            ("https://localhost", "localhost", false),
            ("https://notlocalhost:1883", "localhost:1883", false),
            ("https://rebound.test:1883", "rebound.test:1883", false),
        ] {
            assert_eq!(origins.allows(origin, host), is_allowed, "{origin}");
        }
    }
}

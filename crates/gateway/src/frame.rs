//! What both gateways are given to serve with.

use std::sync::Arc;

use millrace_edge::PortTls;

use crate::logins::Logins;
use crate::socket::Socket;

/// What a gateway serves with.
pub struct Frame {
    pub socket: Socket,
    /// Each connection must pass it first, if the port has TLS.
    pub tls: Option<PortTls>,
    pub logins: Arc<Logins>,
}

//! Sessions that end, and their renewal (KIP-368).
//!
//! SaslHandshake begins a new login, at most once a second. Its requests are barriers. Any other
//! request after the session's end closes the connection.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::BytesMut;
use millrace_protocol::api::ApiKey;
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::Authenticator;
use crate::api::ClientService;
use crate::listener::login::conversation::{LoggedIn, Login, Outcome};
use millrace_data_path::net::connection::{
    CloseReason, DispatchedRequest, Reply, RequestError, RequestName, RequestService,
};

const MIN_RENEWAL_INTERVAL: Duration = Duration::from_secs(1);

/// Passes requests on while the session lasts.
pub struct ExpiringService {
    requests: ClientService,
    listener: Arc<Authenticator>,
    address: SocketAddr,
    session: LoggedIn,
    renewed_at: Option<Instant>,
    /// The login that waits for its next frame.
    login: Option<Login>,
    /// Gives the login back when it has answered a frame.
    answering: Option<oneshot::Receiver<(Login, Outcome)>>,
}

impl ExpiringService {
    /// Guards the `requests` of the client at `address`.
    pub fn new(
        requests: ClientService,
        listener: Arc<Authenticator>,
        address: SocketAddr,
        session: LoggedIn,
    ) -> ExpiringService {
        ExpiringService {
            requests,
            listener,
            address,
            session,
            renewed_at: None,
            login: None,
            answering: None,
        }
    }

    fn answer(
        &mut self,
        mut login: Login,
        frame: BytesMut,
    ) -> Result<DispatchedRequest, RequestError> {
        if frame.len() > self.listener.policy().max_frame_bytes {
            let why = "a frame exceeds sasl.server.max.receive.size";
            login.fail(None, &why);
            return Err(RequestError::Malformed(why.to_owned()));
        }
        let (give_back, answering) = oneshot::channel();
        self.answering = Some(answering);
        Ok(DispatchedRequest::Barrier(Box::pin(async move {
            let (answer, outcome) = login.answer(frame.freeze()).await;
            let _ = give_back.send((login, outcome));
            Ok(Reply::Segments(vec![answer.into()]))
        })))
    }
}

impl RequestService for ExpiringService {
    fn begin(&mut self, frame: BytesMut) -> Result<DispatchedRequest, RequestError> {
        if let Some(login) = self.login.take() {
            return self.answer(login, frame);
        }
        let now = self.listener.node.host.clock.now();
        let is_handshake = frame.starts_with(&ApiKey::SaslHandshake.code().to_be_bytes());
        if is_handshake && self.renewed_at.is_none_or(|at| now >= at + MIN_RENEWAL_INTERVAL) {
            self.renewed_at = Some(now);
            let login = Login::new(self.listener.clone(), self.address, Some(self.session.clone()));
            return self.answer(login, frame);
        }
        if self.session.ends_at.is_some_and(|end| now >= end) {
            self.listener.node.metrics.session_expired(&self.listener.policy().name);
            return Err(RequestError::SessionExpired);
        }
        self.requests.begin(frame)
    }

    fn preview(&self, frame: &[u8]) {
        self.requests.preview(frame);
    }

    fn is_latest_a_fetch(&self) -> bool {
        self.requests.is_latest_a_fetch()
    }

    fn latest_request(&self) -> RequestName {
        self.requests.latest_request()
    }

    fn after_barrier(&mut self) -> Result<(), CloseReason> {
        match self.answering.take().map(|mut answering| answering.try_recv()) {
            None => {}
            Some(Ok((login, Outcome::Continues))) => self.login = Some(login),
            Some(Ok((_, Outcome::Succeeded(session)))) => self.session = session,
            Some(Ok((_, Outcome::Failed)) | Err(_)) => return Err(CloseReason::Unauthenticated),
        }
        Ok(())
    }
}

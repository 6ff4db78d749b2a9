//! Turns a caller's password or token into a session with the caller's rights.
//!
//! Only a credential that a broker has accepted enters the `pool`, and only the very same credential
//! finds it there. It is shown to a broker again after [`LOGIN_LIFETIME`]; until that succeeds, its
//! session is not handed out.

mod audit;
mod pool;

use std::net::IpAddr;
use std::sync::Arc;

use millrace_client::{ClientError, ClusterClient, Sasl};
use millrace_edge::{Busy, ConcurrencyLimit, Upstream, is_sasl_text, password_credential};
use millrace_host::{Host, Mutex, log_limited};
use millrace_model::{Principal, Secret};
use millrace_security::{ClientCredential, Mechanism};
use tokio::sync::Notify;
use tokio::time::Instant;

use crate::brokers::Brokers;
use crate::counters::{Counters, count};
use crate::limits::{
    ADDRESS_CHECK_LIFETIME, LOGIN_LIFETIME, LOGIN_PATIENCE, MAX_LOGIN_ATTEMPTS, MAX_LOGINS,
    SWEEP_INTERVAL,
};
use crate::room::{ReaderMemory, Room};
use crate::session::{KeptProducerIds, Session};
use audit::AuditedLogins;
use pool::{Pool, PooledLogin};

/// What a caller shows.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Credential {
    /// Nothing, which is enough only at an open listener.
    None,
    /// For SCRAM or PLAIN.
    Password { user: String, password: Secret },
    /// For OAUTHBEARER.
    Token(Secret),
}

/// Why a caller gets no session. Each is a sentence for the caller.
#[derive(Clone, Debug, thiserror::Error)]
pub enum LoginError {
    #[error("Log in with a name and a password, or with a token.")]
    Missing,
    #[error("The brokers refuse this name, password or token.")]
    Refused,
    #[error("Passwords and tokens are taken only over TLS or from this machine.")]
    NeedsTls,
    #[error(
        "An ACL by host limits your permissions, and brokers would see the gateway's address \
         instead of yours; use a Kafka client or another login. The broker's log names the ACL."
    )]
    HostAcl,
    #[error("The gateway has too many logins; try again in a moment.")]
    Busy,
    #[error("No broker can check the login: {0}.")]
    Unavailable(String),
}

/// A credential at an address. It holds no connection, and no broker need have accepted it yet.
pub struct Caller {
    /// The name that the caller has if a broker accepts the credential.
    pub principal: Principal,
    credential: Credential,
    /// The other end of the socket: the caller, or its proxy.
    peer: IpAddr,
    /// `None` if a proxy hides it.
    address: Option<IpAddr>,
    address_checked_at: Mutex<Option<Instant>>,
}

/// The logins of one gateway.
pub struct Logins {
    /// The machine, with the gateways' own tasks.
    pub host: Host,
    /// The gateway's numbers.
    pub counters: Arc<Counters>,
    /// The cluster.
    pub brokers: Arc<dyn Brokers>,
    /// What the gateway may take of its process.
    pub room: Room,
    /// The memory of the gateway's readers.
    pub reader_memory: ReaderMemory,
    producer_ids: Arc<KeptProducerIds>,
    upstream: Arc<Upstream>,
    /// Names the gateway in quotas and in the audit log.
    client_id: &'static str,
    has_tls: bool,
    pool: Mutex<Pool<Session>>,
    attempts: ConcurrencyLimit,
    audited: Mutex<AuditedLogins>,
    /// Signalled when a session enters the pool.
    filled: Notify,
}

impl Logins {
    /// Starts the task that ends idle sessions. `has_tls` is about the gateway's own port.
    pub fn start(
        host: &Host,
        upstream: Arc<Upstream>,
        brokers: Arc<dyn Brokers>,
        room: &Room,
        client_id: &'static str,
        has_tls: bool,
    ) -> Arc<Logins> {
        let logins = Arc::new(Logins {
            host: host.clone(),
            counters: Arc::default(),
            brokers,
            upstream,
            client_id,
            has_tls,
            room: room.clone(),
            reader_memory: ReaderMemory::new(&room.readers),
            producer_ids: Arc::default(),
            pool: Mutex::new(Pool::new(room.sessions())),
            attempts: ConcurrencyLimit::new(MAX_LOGINS),
            audited: Mutex::default(),
            filled: Notify::new(),
        });
        host.tasks.spawn(logins.clone().sweep());
        logins
    }

    /// Whether callers must log in. At an open listener all are `User:ANONYMOUS`.
    pub fn are_required(&self) -> bool {
        self.upstream.has_logins()
    }

    /// The caller behind a connection from `peer`. Only [`Logins::session`] checks its credential.
    /// `is_proxied` says that the peer is not the caller itself.
    pub fn caller(
        &self,
        credential: Credential,
        peer: IpAddr,
        is_proxied: bool,
    ) -> Result<Caller, LoginError> {
        let peer = peer.to_canonical();
        let (principal, credential) = self
            .identify(credential.clone(), peer)
            .inspect_err(|error| self.note(error, &credential, peer))?;
        let address = (!is_proxied).then_some(peer);
        Ok(Caller { principal, credential, peer, address, address_checked_at: Mutex::default() })
    }

    /// The caller's session. This is cheap while the login is fresh, so call it before each piece of
    /// work: it is what ends the rights of a withdrawn credential. While the result is held, further
    /// calls return the same session.
    pub async fn session(self: &Arc<Self>, caller: &Caller) -> Result<Arc<Session>, LoginError> {
        let now = self.host.clock.now();
        let known = self.pool.lock().find(&caller.principal, &caller.credential, now);
        let session = match known {
            Some(entry) if now - *entry.accepted_at.lock() < LOGIN_LIFETIME => {
                Ok(entry.session.clone())
            }
            Some(entry) => Box::pin(self.renew(&entry)).await,
            None => Box::pin(self.log_in(caller)).await,
        };
        let session =
            session.inspect_err(|error| self.note(error, &caller.credential, caller.peer))?;
        self.check_address(caller, now)?;
        Ok(session)
    }

    fn identify(
        &self,
        credential: Credential,
        peer: IpAddr,
    ) -> Result<(Principal, Credential), LoginError> {
        if credential != Credential::None && !self.has_tls && !peer.is_loopback() {
            return Err(LoginError::NeedsTls);
        }
        if !self.are_required() {
            return Ok((Principal::anonymous(), Credential::None));
        }
        let principal = match &credential {
            Credential::None => return Err(LoginError::Missing),
            Credential::Password { user, password } => {
                let is_usable = |text: &str| !text.is_empty() && is_sasl_text(text);
                (is_usable(user) && is_usable(password.expose())).then(|| Principal::user(user))
            }
            Credential::Token(token) => {
                let read = self.upstream.token_credential(token.expose()).ok();
                read.filter(|_| is_sasl_text(token.expose())).map(|(principal, _)| principal)
            }
        };
        Ok((principal.ok_or(LoginError::Refused)?, credential))
    }

    async fn log_in(self: &Arc<Self>, caller: &Caller) -> Result<Arc<Session>, LoginError> {
        let turn = self.attempts.take().await.map_err(|Busy| LoginError::Busy)?;
        let logins = self.clone();
        let principal = caller.principal.clone();
        let credential = caller.credential.clone();
        // A caller that hangs up must not skip the delay with which brokers answer a wrong guess.
        let attempt = self.host.tasks.spawn(async move {
            let _turn = turn;
            let now = logins.host.clock.now();
            let known = logins.pool.lock().find(&principal, &credential, now);
            if let Some(entry) = known {
                return logins.renew(&entry).await;
            }
            let (client, login) = logins.try_mechanisms(&credential).await?;
            client.read_within(logins.reader_memory.of_consumers(principal.as_str()));
            let ids = logins.producer_ids.clone();
            let session = Session::new(client, principal.clone(), ids, logins.counters.clone());
            let entry =
                PooledLogin::new(principal, credential, login, session, logins.host.clock.now());
            logins.filled.notify_one();
            logins.pool.lock().insert(entry).ok_or(LoginError::Busy)
        });
        attempt.await.map_err(|_| LoginError::Unavailable("the gateway is stopping".to_owned()))?
    }

    /// A user may have a password for only one of the listener's mechanisms, so each is tried.
    async fn try_mechanisms(
        &self,
        credential: &Credential,
    ) -> Result<(ClusterClient, Option<Arc<Sasl>>), LoginError> {
        if *credential == Credential::None {
            return Ok((self.connect(None).await?, None));
        }
        for mechanism in &self.upstream.listener.mechanisms {
            let Some(offer) = self.offer(credential, *mechanism) else { continue };
            let login = Some(Arc::new(Sasl::Fixed(offer)));
            match self.connect(login.clone()).await {
                Err(LoginError::Refused) => {}
                connected => return Ok((connected?, login)),
            }
        }
        Err(LoginError::Refused)
    }

    fn offer(&self, credential: &Credential, mechanism: Mechanism) -> Option<ClientCredential> {
        match credential {
            Credential::Password { user, password } => {
                password_credential(mechanism, user, password.expose())
            }
            Credential::Token(token) if mechanism == Mechanism::OAuthBearer => {
                self.upstream.token_credential(token.expose()).ok().map(|(_, offer)| offer)
            }
            Credential::Token(_) | Credential::None => None,
        }
    }

    /// Shows a known credential to a broker again, once for all callers that wait.
    async fn renew(&self, entry: &Arc<PooledLogin<Session>>) -> Result<Arc<Session>, LoginError> {
        let asked_at = self.host.clock.now();
        let mut failure = entry.failure.lock().await;
        if let Some((error, failed_at)) = &*failure
            && (matches!(error, LoginError::Refused) || *failed_at > asked_at)
        {
            return Err(error.clone());
        }
        if self.host.clock.now() - *entry.accepted_at.lock() < LOGIN_LIFETIME {
            return Ok(entry.session.clone());
        }
        if entry.login.is_some()
            && let Err(error) = self.connect_among(&entry.session.client, entry.login.clone()).await
        {
            if matches!(error, LoginError::Refused) {
                self.pool.lock().remove(entry);
            }
            *failure = Some((error.clone(), self.host.clock.now()));
            return Err(error);
        }
        *entry.accepted_at.lock() = self.host.clock.now();
        // Otherwise a producer would never learn of new partitions.
        entry.session.client.forget_topics();
        Ok(entry.session.clone())
    }

    async fn connect(&self, login: Option<Arc<Sasl>>) -> Result<ClusterClient, LoginError> {
        let not_ready = || LoginError::Unavailable("the broker does not serve yet".to_owned());
        self.connect_at(&self.brokers.bootstrap().ok_or_else(not_ready)?, login).await
    }

    /// Also asks the brokers that `client` knows, since those of the bootstrap list may be gone.
    async fn connect_among(
        &self,
        client: &ClusterClient,
        login: Option<Arc<Sasl>>,
    ) -> Result<ClusterClient, LoginError> {
        let nodes = client.bootstrap().iter().cloned().chain(client.nodes());
        let addresses = Vec::from_iter(nodes.map(|node| format!("{}:{}", node.host, node.port)));
        self.connect_at(&addresses.join(","), login).await
    }

    /// The first outcome of attempts that each begin at another address, a little after each other.
    async fn connect_at(
        &self,
        bootstrap: &str,
        login: Option<Arc<Sasl>>,
    ) -> Result<ClusterClient, LoginError> {
        let mut addresses = Vec::new();
        for address in bootstrap.split(',') {
            if !addresses.contains(&address) {
                addresses.push(address);
            }
        }
        let mut attempts = Vec::new();
        for number in 0..addresses.len().min(MAX_LOGIN_ATTEMPTS) {
            let list = addresses.join(",");
            let login = login.clone();
            attempts.push(Box::pin(async move {
                tokio::time::sleep(LOGIN_PATIENCE * number as u32).await;
                self.upstream.connect(&list, self.client_id, login).await
            }));
            addresses.rotate_left(1);
        }
        let (outcome, ..) = futures::future::select_all(attempts).await;
        outcome.map_err(|error| match error {
            ClientError::Login { .. } if login.is_some() => LoginError::Refused,
            error => LoginError::Unavailable(error.to_string()),
        })
    }

    /// Refuses a caller who could gain rights because brokers see the gateway's address.
    fn check_address(&self, caller: &Caller, now: Instant) -> Result<(), LoginError> {
        let mut checked_at = caller.address_checked_at.lock();
        if checked_at.is_some_and(|at| now - at < ADDRESS_CHECK_LIFETIME) {
            return Ok(());
        }
        let Caller { principal, address, .. } = caller;
        if let Some(acl) = self.brokers.bypassed_acl(principal, *address) {
            count(&self.counters.refused_logins);
            log_limited!(
                warn,
                principal,
                principal = principal.as_str(),
                ?address,
                acl,
                "a gateway refuses a user who could bypass an ACL by host"
            );
            self.audit_failure(&caller.credential, caller.peer, &LoginError::HostAcl);
            return Err(LoginError::HostAcl);
        }
        if checked_at.is_none() {
            self.audit_login(caller, now);
        }
        *checked_at = Some(now);
        Ok(())
    }

    fn note(&self, error: &LoginError, credential: &Credential, address: IpAddr) {
        self.audit_failure(credential, address, error);
        if matches!(error, LoginError::Refused | LoginError::NeedsTls) {
            count(&self.counters.refused_logins);
            log_limited!(info, "", ?address, why = %error, "a login at a gateway failed");
        }
    }

    /// Drops idle sessions, for ever. It sets no timer while there are none.
    async fn sweep(self: Arc<Self>) {
        loop {
            self.filled.notified().await;
            loop {
                tokio::time::sleep(SWEEP_INTERVAL).await;
                if !self.pool.lock().expire(self.host.clock.now()) {
                    break;
                }
            }
        }
    }
}

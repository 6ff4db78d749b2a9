//! The server's side of SCRAM, for users, delegation tokens and nodes.
//!
//! An unknown name gets a challenge like a known one and fails at the last step, so the exchange
//! does not show which names exist.

use base64::prelude::{BASE64_STANDARD, Engine};
use millrace_model::Timestamp;

use crate::error::shown;
use crate::identity::{check_authorization_id, split_gs2_header, unescape_name};
use crate::scram::{DEFAULT_ITERATIONS, ScramCredential, random_text, xor};
use crate::{Accounts, Identity, LoginError, ScramHash};

/// Longest message of a client. The server keeps the first one until the login ends.
const MAX_MESSAGE_BYTES: usize = 8 * 1024;

/// What the name in the first message stands for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Subject {
    User,
    Token,
    Node,
}

/// A server that has sent its challenge.
pub(crate) struct Challenged {
    hash: ScramHash,
    subject: Subject,
    name: String,
    /// The GS2 header in base64, which the last message must repeat.
    binding: String,
    client_nonce: String,
    /// The client's nonce, then the server's.
    nonce: String,
    /// The messages so far, which both proofs sign.
    transcript: String,
}

struct FirstMessage<'a> {
    authorization_id: String,
    name: String,
    nonce: &'a str,
    by_token: bool,
    header: &'a str,
    bare: &'a str,
}

/// Answers the client-first-message. A `User` may turn out to be a `Token`.
pub(crate) fn challenge(
    hash: ScramHash,
    subject: Subject,
    message: &str,
    own_nonce: &str,
    accounts: &dyn Accounts,
) -> Result<(Challenged, String), LoginError> {
    let first = parse_first(message)
        .ok_or_else(|| LoginError::new("the client's first SCRAM message is malformed"))?;
    check_authorization_id(&first.authorization_id, &first.name)?;
    let mut login = Challenged {
        hash,
        subject: if first.by_token && subject == Subject::User { Subject::Token } else { subject },
        name: first.name,
        binding: BASE64_STANDARD.encode(first.header),
        client_nonce: first.nonce.to_owned(),
        nonce: format!("{}{own_nonce}", first.nonce),
        transcript: String::new(),
    };
    let decoy = login.decoy(accounts);
    let stored = match login.subject {
        Subject::User => accounts.scram_user(hash, &login.name),
        Subject::Node => accounts.node_credential(),
        // A token has no stored salt. Its keys are derived with the made-up one.
        Subject::Token => None,
    };
    let ScramCredential { salt, iterations, .. } = stored.unwrap_or(decoy);
    let answer = format!("r={},s={},i={iterations}", login.nonce, BASE64_STANDARD.encode(salt));
    login.transcript = format!("{},{answer}", first.bare);
    Ok((login, answer))
}

impl Challenged {
    /// Checks the client-final-message and gives the server-final-message. The account is looked
    /// up again, so a password that was changed or deleted meanwhile no longer works.
    pub(crate) fn finish(
        self,
        message: &str,
        accounts: &dyn Accounts,
        now: Timestamp,
    ) -> Result<(Identity, String), LoginError> {
        let refuse = |reason: &str| LoginError::new(reason).of_user(&self.name);
        let (unproved, proof) = self.parse_last(message).map_err(refuse)?;
        let transcript = format!("{},{unproved}", self.transcript);
        let decoy = self.decoy(accounts);
        let account = self.account(accounts, &decoy.salt, now);
        let stored_key = &account.as_ref().map_or(&decoy, |(_, keys)| keys).stored_key;
        let client_key = xor(&proof, self.hash.sign(stored_key.expose(), &transcript).expose());
        let proved = self.hash.digest(client_key.expose()) == *stored_key;
        let (identity, keys) = account.map_err(|reason| refuse(&reason))?;
        if !proved {
            let name = shown(&self.name);
            return Err(refuse(&match self.subject {
                Subject::User => format!("wrong password for user '{name}'"),
                Subject::Token => format!("wrong HMAC for delegation token '{name}'"),
                Subject::Node => format!("node {name} has another millrace.node.secret"),
            }));
        }
        let signature = self.hash.sign(keys.server_key.expose(), &transcript);
        Ok((identity, format!("v={}", BASE64_STANDARD.encode(signature.expose()))))
    }

    /// The message without its proof, and the proof.
    fn parse_last<'a>(&self, message: &'a str) -> Result<(&'a str, Vec<u8>), &'static str> {
        const MALFORMED: &str = "the client's last SCRAM message is malformed";
        let parts = message.rsplit_once(",p=").filter(|_| message.len() <= MAX_MESSAGE_BYTES);
        let (unproved, proof) = parts.ok_or(MALFORMED)?;
        let mut fields = unproved.split(',');
        let mut field =
            |key: &str| fields.next().and_then(|f| f.strip_prefix(key)).ok_or(MALFORMED);
        let binding = field("c=")?;
        // Some clients send the binding of `n,,` also after an authorization id. That id was the
        // user's own name, so both headers mean the same.
        if binding != self.binding && binding != BASE64_STANDARD.encode("n,,") {
            return Err("the channel binding of the last SCRAM message does not match the first");
        }
        // CVE-2024-56128. librdkafka before 2.6.1 repeats its own part in front.
        let before = field("r=")?.strip_suffix(&self.nonce);
        if !before.is_some_and(|before| before.is_empty() || before == self.client_nonce) {
            return Err("the client changed the SCRAM nonce");
        }
        let proof = BASE64_STANDARD.decode(proof).ok();
        Ok((
            unproved,
            proof.filter(|proof| proof.len() == self.hash.output_len()).ok_or(MALFORMED)?,
        ))
    }

    fn account(
        &self,
        accounts: &dyn Accounts,
        token_salt: &[u8],
        now: Timestamp,
    ) -> Result<(Identity, ScramCredential), String> {
        let hash = self.hash;
        let name = shown(&self.name);
        match self.subject {
            Subject::User => {
                let unknown =
                    || format!("unknown user '{name}': it has no {} credential", hash.name());
                let keys = accounts.scram_user(hash, &self.name).ok_or_else(unknown)?;
                Ok((Identity::named(&self.name), keys))
            }
            Subject::Node => {
                let keys = accounts.node_credential().ok_or("millrace.node.secret is not set")?;
                let id = self.name.parse::<i32>().ok().filter(|id| *id >= 0);
                let id = id.ok_or_else(|| format!("'{name}' is no node id"))?;
                Ok((Identity::named(&id.to_string()), keys))
            }
            Subject::Token => {
                let key = accounts.token_key().ok_or("delegation.token.secret.key is not set")?;
                let owner = accounts.delegation_token(&self.name);
                let owner = owner.ok_or_else(|| format!("unknown delegation token '{name}'"))?;
                if owner.expires <= now {
                    let end = owner.expires.to_utc();
                    return Err(format!("delegation token '{name}' expired at {end}"));
                }
                let identity =
                    Identity { name: owner.name, by_token: true, expires: Some(owner.expires) };
                Ok((identity, ScramCredential::of_token(hash, key, &self.name, token_salt)))
            }
        }
    }

    /// A credential that no proof matches, with a salt that is the same at each attempt.
    fn decoy(&self, accounts: &dyn Accounts) -> ScramCredential {
        // Without the subject, a login by token would show a name's made-up salt for comparison.
        let seed =
            self.hash.sign(accounts.decoy_key(), &format!("{:?}:{}", self.subject, self.name));
        // The salt shows the seed, so the choice has a signature of its own.
        let choice = self.hash.sign(accounts.decoy_key(), &format!("choice:{}", self.name));
        let iterations = matches!(self.subject, Subject::User)
            .then(|| accounts.decoy_iterations(self.hash, choice.expose()[0].into()));
        ScramCredential {
            salt: random_text(seed.expose()).into_bytes(),
            stored_key: seed.clone(),
            server_key: seed,
            iterations: iterations.flatten().unwrap_or(DEFAULT_ITERATIONS),
        }
    }
}

fn parse_first(message: &str) -> Option<FirstMessage<'_>> {
    if message.len() > MAX_MESSAGE_BYTES {
        return None;
    }
    let (authorization_id, bare) = split_gs2_header(message)?;
    let mut fields = bare.split(',');
    let name = unescape_name(fields.next()?.strip_prefix("n=")?)?;
    let nonce = fields.next()?.strip_prefix("r=")?;
    if name.is_empty() || nonce.is_empty() || !nonce.bytes().all(|byte| byte.is_ascii_graphic()) {
        return None;
    }
    let mut by_token = false;
    for extension in fields {
        let (key, value) = extension.split_once('=')?;
        by_token |= key == "tokenauth" && value.eq_ignore_ascii_case("true");
    }
    let header = message.strip_suffix(bare)?;
    Some(FirstMessage { authorization_id, name, nonce, by_token, header, bare })
}

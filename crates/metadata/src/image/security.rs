//! The part of the image with ACLs, SCRAM users, delegation tokens and quotas.

use std::sync::Arc;

use imbl::OrdMap;
use millrace_model::Secret;

use super::Image;
use crate::acl::Acls;
use crate::credential::{DelegationToken, ScramMechanism, ScramUser};
use crate::quota::ClientQuotas;
use crate::record::SecurityRecord;

#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Security {
    acls: Arc<Acls>,
    users: OrdMap<(String, ScramMechanism), Arc<ScramUser>>,
    cluster_secret: Option<Secret<Vec<u8>>>,
    tokens: OrdMap<String, Arc<DelegationToken>>,
    quotas: Arc<ClientQuotas>,
}

impl Image {
    /// The ACLs. A batch that changes no ACL keeps the pointer, so it serves as their version.
    pub fn acls(&self) -> &Arc<Acls> {
        &self.security.acls
    }

    /// The client quotas. A batch that changes no quota keeps the pointer.
    pub fn quotas(&self) -> &Arc<ClientQuotas> {
        &self.security.quotas
    }

    /// A user's credential for one mechanism.
    pub fn scram_user(&self, name: &str, mechanism: ScramMechanism) -> Option<&ScramUser> {
        self.security.users.get(&(name.to_owned(), mechanism)).map(Arc::as_ref)
    }

    /// All SCRAM credentials, by name.
    pub fn scram_users(&self) -> impl ExactSizeIterator<Item = &ScramUser> {
        self.security.users.values().map(Arc::as_ref)
    }

    /// Whether there is any SCRAM credential.
    pub fn has_scram_users(&self) -> bool {
        !self.security.users.is_empty()
    }

    /// The key for the made-up salts of unknown SCRAM users, and for the proofs of MQTT gateways; `None` in a cluster
    /// without such users and without an authorizer. No API shows it.
    pub fn cluster_secret(&self) -> Option<&Secret<Vec<u8>>> {
        self.security.cluster_secret.as_ref()
    }

    /// A delegation token. An expired token stays until the controller removes it.
    pub fn delegation_token(&self, id: &str) -> Option<&DelegationToken> {
        self.security.tokens.get(id).map(Arc::as_ref)
    }

    /// All delegation tokens, by id.
    pub fn delegation_tokens(&self) -> impl ExactSizeIterator<Item = &DelegationToken> {
        self.security.tokens.values().map(Arc::as_ref)
    }
}

impl Security {
    pub fn write(&mut self, record: &SecurityRecord) -> Result<(), String> {
        let fits = match record {
            SecurityRecord::Acl(acl) => Arc::make_mut(&mut self.acls).insert(acl),
            SecurityRecord::RemoveAcl(acl) => Arc::make_mut(&mut self.acls).remove(acl),
            SecurityRecord::ScramUser(user) => {
                self.users.insert((user.name.clone(), user.mechanism), user.clone());
                true
            }
            SecurityRecord::RemoveScramUser { name, mechanism } => {
                self.users.remove(&(name.clone(), *mechanism)).is_some()
            }
            SecurityRecord::DecoyKey(key) => self.cluster_secret.replace(key.clone()).is_none(),
            SecurityRecord::DelegationToken(token) => {
                self.tokens.insert(token.id.clone(), token.clone());
                true
            }
            SecurityRecord::RemoveDelegationToken { id } => self.tokens.remove(id).is_some(),
            SecurityRecord::Quota { entity, kind, value } => {
                Arc::make_mut(&mut self.quotas).set(entity, *kind, *value);
                true
            }
        };
        if fits { Ok(()) } else { Err(format!("{record:?} changes nothing")) }
    }

    pub fn records(&self) -> impl Iterator<Item = SecurityRecord> {
        let quotas = self.quotas.iter().flat_map(|(entity, values)| {
            values.iter().map(|(&kind, &value)| SecurityRecord::Quota {
                entity: entity.clone(),
                kind,
                value: Some(value),
            })
        });
        quotas
            .chain(self.acls.iter().cloned().map(SecurityRecord::Acl))
            .chain(self.users.values().cloned().map(SecurityRecord::ScramUser))
            .chain(self.cluster_secret.clone().map(SecurityRecord::DecoyKey))
            .chain(self.tokens.values().cloned().map(SecurityRecord::DelegationToken))
    }
}

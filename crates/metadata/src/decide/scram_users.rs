//! Sets and deletes SCRAM credentials (KIP-554, Kafka class `ScramControlManager`).

use std::sync::Arc;

use millrace_model::limits::MAX_SCRAM_CREDENTIALS;
use millrace_model::{ErrorCode, Uuid};

use super::security_limits::{check_change_count, check_room, check_size};
use super::{Decision, Draft, Outcomes, Refusal, all_or_nothing, refuse};
use crate::credential::{ScramMechanism, ScramUser};
use crate::image::Image;
use crate::record::{Record, SecurityRecord};

/// A change of one credential.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ScramChange {
    /// Adds the credential, or replaces the user's credential of the same mechanism.
    Set(ScramUser),
    /// Deletes the credential of this user and mechanism.
    Delete(String, ScramMechanism),
}

/// Changes credentials. The caller derives the keys and checks their parameters.
///
/// A change is refused with RESOURCE_NOT_FOUND if there is nothing to delete, or with
/// POLICY_VIOLATION at a limit.
pub fn alter_scram_users(image: &Image, changes: &[ScramChange]) -> Decision<Outcomes> {
    all_or_nothing(image, |draft| {
        check_change_count(changes.len())?;
        let outcomes = changes.iter().map(|change| match change {
            ScramChange::Set(user) => set(draft, user),
            ScramChange::Delete(name, mechanism) => delete(draft, name, *mechanism),
        });
        Ok(outcomes.collect())
    })
}

impl<T> Decision<T> {
    /// Adds [`Image::cluster_secret`] if `image` has none yet, and it `is_needed` or this decision stores a SCRAM user.
    pub fn with_cluster_secret(
        mut self,
        image: &Image,
        is_needed: bool,
        random: impl FnOnce() -> Uuid,
    ) -> Decision<T> {
        let is_user =
            |record: &Record| matches!(record, Record::Security(SecurityRecord::ScramUser(_)));
        if image.cluster_secret().is_none() && (is_needed || self.records.iter().any(is_user)) {
            let key = random().0.to_vec().into();
            self.records.push(Record::Security(SecurityRecord::DecoyKey(key)));
        }
        self
    }
}

fn set(draft: &mut Draft, user: &ScramUser) -> Result<(), Refusal> {
    check_size("credential", user.name.len() + user.salt.len())?;
    if draft.image.scram_user(&user.name, user.mechanism).is_none() {
        check_room("SCRAM credentials", draft.image.scram_users().len(), MAX_SCRAM_CREDENTIALS)?;
    }
    draft.push_security(SecurityRecord::ScramUser(Arc::new(user.clone())));
    Ok(())
}

fn delete(draft: &mut Draft, name: &str, mechanism: ScramMechanism) -> Result<(), Refusal> {
    if draft.image.scram_user(name, mechanism).is_none() {
        let why = "Attempt to delete a user credential that does not exist";
        return refuse(ErrorCode::ResourceNotFound, why);
    }
    draft.push_security(SecurityRecord::RemoveScramUser { name: name.to_owned(), mechanism });
    Ok(())
}

//! SCRAM credentials (KIP-554). A password is salted here and never leaves this process.

use std::collections::BTreeMap;

use millrace_model::{ErrorCode, Secret};
use millrace_protocol::messages::alter_user_scram_credentials_request::{
    AlterUserScramCredentialsRequest, ScramCredentialDeletion, ScramCredentialUpsertion,
};
use millrace_protocol::messages::describe_user_scram_credentials_request::{
    DescribeUserScramCredentialsRequest, UserName,
};
use millrace_security::ScramHash;

use crate::{ClientError, ClusterClient};

/// A password that a user gets for one mechanism.
#[derive(Debug, PartialEq, Eq)]
pub struct NewCredential {
    /// The mechanism.
    pub hash: ScramHash,
    /// The rounds of PBKDF2; at least 1.
    pub iterations: u32,
    /// The password.
    pub password: Secret,
}

impl ClusterClient {
    /// The mechanisms and iterations of one user or of all. A user without credentials is left out.
    pub async fn describe_credentials(
        &self,
        user: Option<&str>,
    ) -> Result<BTreeMap<String, Vec<(ScramHash, i32)>>, ClientError> {
        let users = user.map(|name| vec![UserName::new(name.to_owned())]);
        let request = DescribeUserScramCredentialsRequest { users, ..Default::default() };
        let answer = self.call_controller(&request).await?;
        ClientError::check(answer.error_code, answer.error_message)?;
        let found = answer
            .results
            .into_iter()
            .filter(|result| result.error_code != ErrorCode::ResourceNotFound.code());
        let users = found.map(|result| {
            ClientError::check(result.error_code, result.error_message)?;
            let credentials = result
                .credential_infos
                .iter()
                .filter_map(|info| Some((ScramHash::from_code(info.mechanism)?, info.iterations)));
            Ok((result.user, credentials.collect()))
        });
        users.collect()
    }

    /// Sets and deletes credentials of a user. Brokers take one change for a user in a request.
    pub async fn alter_credentials(
        &self,
        user: &str,
        set: &[NewCredential],
        delete: &[ScramHash],
    ) -> Result<(), ClientError> {
        let deletions =
            delete.iter().map(|hash| ScramCredentialDeletion::new(user.to_owned(), hash.code()));
        let upsertions = set.iter().map(|new| {
            let salt = self.host().random.uuid().to_string().into_bytes();
            let salted = new.hash.salted_password(&new.password, &salt, new.iterations);
            ScramCredentialUpsertion {
                name: user.to_owned(),
                mechanism: new.hash.code(),
                iterations: i32::try_from(new.iterations).unwrap_or(i32::MAX),
                salt: salt.into(),
                salted_password: salted.expose().to_vec().into(),
                ..Default::default()
            }
        });
        let request = AlterUserScramCredentialsRequest {
            deletions: deletions.collect(),
            upsertions: upsertions.collect(),
            ..Default::default()
        };
        let mut results = self.call_controller(&request).await?.results.into_iter();
        results.try_for_each(|result| ClientError::check(result.error_code, result.error_message))
    }
}

//! Delegation tokens (KIP-48, KIP-373). Brokers refuse these requests without a login.

use millrace_model::{Principal, Secret, Timestamp};
use millrace_protocol::messages::create_delegation_token_request::{
    CreatableRenewers, CreateDelegationTokenRequest,
};
use millrace_protocol::messages::describe_delegation_token_request::{
    DescribeDelegationTokenOwner, DescribeDelegationTokenRequest,
};
use millrace_protocol::messages::expire_delegation_token_request::ExpireDelegationTokenRequest;
use millrace_protocol::messages::renew_delegation_token_request::RenewDelegationTokenRequest;

use crate::{ClientError, ClusterClient};

/// A delegation token.
#[derive(Debug)]
pub struct DelegationToken {
    /// The user name of a login with this token.
    pub id: String,
    /// The password of a login with this token, once it is encoded in base64.
    pub hmac: Secret<Vec<u8>>,
    /// The principal that a login with this token gets.
    pub owner: Principal,
    /// The principal that created it.
    pub requester: Principal,
    /// Further principals that may renew and expire it.
    pub renewers: Vec<Principal>,
    /// When the token was created.
    pub issued: Timestamp,
    /// When the token expires unless it is renewed.
    pub expires: Timestamp,
    /// The latest expiry that a renewal can set.
    pub max_expiry: Timestamp,
}

impl ClusterClient {
    /// Creates a token for `owner` or for this client. A lifetime of -1 is the brokers' maximum.
    pub async fn create_token(
        &self,
        owner: Option<&Principal>,
        renewers: &[Principal],
        max_lifetime_ms: i64,
    ) -> Result<DelegationToken, ClientError> {
        let renewer = |renewer: &Principal| CreatableRenewers {
            principal_type: renewer.kind().to_owned(),
            principal_name: renewer.name().to_owned(),
            ..Default::default()
        };
        let mut request = CreateDelegationTokenRequest {
            renewers: renewers.iter().map(renewer).collect(),
            max_lifetime_ms,
            ..Default::default()
        };
        if let Some(owner) = owner {
            request.owner_principal_type = Some(owner.kind().to_owned());
            request.owner_principal_name = Some(owner.name().to_owned());
        }
        let token = self.call_controller(&request).await?;
        ClientError::check(token.error_code, None)?;
        Ok(DelegationToken {
            id: token.token_id,
            hmac: token.hmac.to_vec().into(),
            owner: Principal::new(&token.principal_type, &token.principal_name),
            requester: Principal::new(
                &token.token_requester_principal_type,
                &token.token_requester_principal_name,
            ),
            renewers: renewers.to_vec(),
            issued: Timestamp(token.issue_timestamp_ms),
            expires: Timestamp(token.expiry_timestamp_ms),
            max_expiry: Timestamp(token.max_timestamp_ms),
        })
    }

    /// Renews a token and returns its new expiry. A period of -1 is the brokers' default.
    pub async fn renew_token(
        &self,
        hmac: Vec<u8>,
        renew_period_ms: i64,
    ) -> Result<Timestamp, ClientError> {
        let request = RenewDelegationTokenRequest {
            hmac: hmac.into(),
            renew_period_ms,
            ..Default::default()
        };
        let answer = self.call_controller(&request).await?;
        ClientError::check(answer.error_code, None)?;
        Ok(Timestamp(answer.expiry_timestamp_ms))
    }

    /// Lets a token expire after a period, or at once if it is negative. Returns the new expiry.
    pub async fn expire_token(
        &self,
        hmac: Vec<u8>,
        expiry_time_period_ms: i64,
    ) -> Result<Timestamp, ClientError> {
        let request = ExpireDelegationTokenRequest {
            hmac: hmac.into(),
            expiry_time_period_ms,
            ..Default::default()
        };
        let answer = self.call_controller(&request).await?;
        ClientError::check(answer.error_code, None)?;
        Ok(Timestamp(answer.expiry_timestamp_ms))
    }

    /// The tokens that these principals own or may renew, as far as this client may describe them.
    pub async fn describe_tokens(
        &self,
        owners: &[Principal],
    ) -> Result<Vec<DelegationToken>, ClientError> {
        let owners = owners.iter().map(|owner| DescribeDelegationTokenOwner {
            principal_type: owner.kind().to_owned(),
            principal_name: owner.name().to_owned(),
            ..Default::default()
        });
        let request =
            DescribeDelegationTokenRequest { owners: Some(owners.collect()), ..Default::default() };
        let answer = self.call_controller(&request).await?;
        ClientError::check(answer.error_code, None)?;
        let tokens = answer.tokens.into_iter().map(|token| DelegationToken {
            id: token.token_id,
            hmac: token.hmac.to_vec().into(),
            owner: Principal::new(&token.principal_type, &token.principal_name),
            requester: Principal::new(
                &token.token_requester_principal_type,
                &token.token_requester_principal_name,
            ),
            renewers: token
                .renewers
                .iter()
                .map(|renewer| Principal::new(&renewer.principal_type, &renewer.principal_name))
                .collect(),
            issued: Timestamp(token.issue_timestamp),
            expires: Timestamp(token.expiry_timestamp),
            max_expiry: Timestamp(token.max_timestamp),
        });
        Ok(tokens.collect())
    }
}

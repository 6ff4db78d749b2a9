//! Quotas of users, client ids and addresses (KIP-546).

use std::collections::BTreeMap;

use millrace_protocol::messages::alter_client_quotas_request::{
    AlterClientQuotasRequest, EntityData, EntryData, OpData,
};
use millrace_protocol::messages::describe_client_quotas_request::{
    ComponentData, DescribeClientQuotasRequest,
};

use crate::{ClientError, ClusterClient};

/// Values of `MatchType`.
const MATCH_NAME: i8 = 0;
const MATCH_DEFAULT: i8 = 1;
const MATCH_ANY: i8 = 2;

/// What a quota applies to: a name for `user`, `client-id` or `ip`, or `None` for the default.
pub type QuotaEntity = BTreeMap<String, Option<String>>;

impl ClusterClient {
    /// The quotas of the entities that have the parts of `exact`, any name for each type in
    /// `any_of`, and no other part.
    pub async fn describe_quotas(
        &self,
        exact: &QuotaEntity,
        any_of: &[&str],
    ) -> Result<BTreeMap<QuotaEntity, BTreeMap<String, f64>>, ClientError> {
        let exact = exact.iter().map(|(kind, name)| {
            let match_type = if name.is_some() { MATCH_NAME } else { MATCH_DEFAULT };
            ComponentData::new(kind.clone(), match_type, name.clone())
        });
        let any = any_of.iter().map(|&kind| ComponentData::new(kind.to_owned(), MATCH_ANY, None));
        let components = exact.chain(any).collect();
        let request =
            DescribeClientQuotasRequest { components, strict: true, ..Default::default() };
        self.quotas_by(&request).await
    }

    /// The quotas of all users, client ids and addresses.
    pub async fn all_quotas(
        &self,
    ) -> Result<BTreeMap<QuotaEntity, BTreeMap<String, f64>>, ClientError> {
        self.quotas_by(&DescribeClientQuotasRequest::default()).await
    }

    async fn quotas_by(
        &self,
        request: &DescribeClientQuotasRequest,
    ) -> Result<BTreeMap<QuotaEntity, BTreeMap<String, f64>>, ClientError> {
        let answer = self.call_controller(request).await?;
        ClientError::check(answer.error_code, answer.error_message)?;
        let entries = answer.entries.into_iter().flatten().map(|entry| {
            let entity = entry.entity.into_iter().map(|part| (part.entity_type, part.entity_name));
            let values = entry.values.into_iter().map(|quota| (quota.key, quota.value));
            (entity.collect(), values.collect())
        });
        Ok(entries.collect())
    }

    /// Changes quotas of an entity. A quota without a value is deleted.
    pub async fn alter_quotas(
        &self,
        entity: &QuotaEntity,
        changes: &[(&str, Option<f64>)],
    ) -> Result<(), ClientError> {
        let entity = entity.iter().map(|(kind, name)| EntityData::new(kind.clone(), name.clone()));
        let ops = changes.iter().map(|&(key, value)| {
            OpData::new(key.to_owned(), value.unwrap_or(0.0), value.is_none())
        });
        let entries = vec![EntryData::new(entity.collect(), ops.collect())];
        let request = AlterClientQuotasRequest { entries, ..Default::default() };
        let mut results = self.call_controller(&request).await?.entries.into_iter();
        results.try_for_each(|result| ClientError::check(result.error_code, result.error_message))
    }
}

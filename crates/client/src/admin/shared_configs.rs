//! The settings of many topics. Most have equal ones, which Millrace sends once in each response.

use std::sync::Arc;

use millrace_protocol::messages::describe_configs_request::{
    DescribeConfigsRequest, DescribeConfigsResource,
};
use millrace_protocol::messages::describe_configs_response::DescribeConfigsResponse;
use millrace_protocol::report::{self, SameSettingsReport};

use super::configs::ConfigEntry;
use crate::ClientError;

/// The settings of a resource, by name. Resources with equal settings may share them.
pub type SharedConfigs = Arc<Vec<ConfigEntry>>;

/// A request whose response must be read by [`results`].
pub fn request(resources: Vec<DescribeConfigsResource>) -> DescribeConfigsRequest {
    DescribeConfigsRequest {
        resources,
        unknown_tagged_fields: report::question(),
        ..Default::default()
    }
}

/// The name of each resource in a response, with its settings or its error.
pub fn results(
    answer: DescribeConfigsResponse,
) -> Vec<(String, Result<SharedConfigs, ClientError>)> {
    let mut all: Vec<(String, Result<SharedConfigs, ClientError>)> = Vec::new();
    for mut result in answer.results {
        let checked = ClientError::check(result.error_code, result.error_message.take());
        let same = report::read::<SameSettingsReport>(&result.unknown_tagged_fields);
        let known = |place: usize| all.get(place).and_then(|(_, found)| found.as_ref().ok());
        let configs = checked.and_then(|()| {
            if let Some(same) = same {
                let why = "an answer to DescribeConfigs points to settings that it lacks";
                let first = known(same.result as usize).cloned();
                return first.ok_or_else(|| ClientError::Codec(why.to_owned()));
            }
            let mut own = std::mem::take(&mut result.configs);
            own.sort_by(|one, other| one.name.cmp(&other.name));
            // Other brokers repeat the settings.
            let previous = all.len().checked_sub(1).and_then(known);
            Ok(previous
                .filter(|previous| ***previous == own)
                .cloned()
                .unwrap_or_else(|| own.into()))
        });
        all.push((result.resource_name, configs));
    }
    all
}

/// What is made of shared settings, so that it is made once for a run of topics that share them.
pub struct Derived<T>(Option<(SharedConfigs, T)>);

impl<T> Default for Derived<T> {
    fn default() -> Derived<T> {
        Derived(None)
    }
}

impl<T> Derived<T> {
    /// What `derive` makes of `configs`, or has made of the same ones in the last call.
    pub fn of(&mut self, configs: &SharedConfigs, derive: impl FnOnce(&[ConfigEntry]) -> T) -> &T {
        self.0.take_if(|(known, _)| !Arc::ptr_eq(known, configs));
        &self.0.get_or_insert_with(|| (configs.clone(), derive(configs))).1
    }
}

#[cfg(test)]
mod tests {
    use millrace_protocol::messages::describe_configs_response::DescribeConfigsResult;

    use super::*;

    #[test]
    fn equal_settings_are_shared_and_a_wrong_pointer_is_an_error() {
        let own = |name: &str| DescribeConfigsResult {
            configs: vec![ConfigEntry { name: name.to_owned(), ..Default::default() }],
            ..Default::default()
        };
        let same = |result| DescribeConfigsResult {
            unknown_tagged_fields: report::answer(&SameSettingsReport { result }),
            ..Default::default()
        };
        let failed = DescribeConfigsResult { error_code: 3, ..Default::default() };
        let sent = vec![own("a"), own("a"), own("b"), same(0), failed, same(4), same(6)];
        let read = results(DescribeConfigsResponse { results: sent, ..Default::default() });
        let read = Vec::from_iter(read.into_iter().map(|(_, configs)| configs.ok()));
        let names = read.iter().map(|configs| configs.as_ref().map_or("-", |all| &all[0].name));
        assert_eq!(String::from_iter(names), "aaba---");

        let mut derived = Derived::default();
        let mut made = 0;
        for place in [0, 1, 3, 2] {
            derived.of(read[place].as_ref().unwrap(), |_| made += 1);
        }
        assert_eq!(made, 2);
    }
}

//! The steps of `millrace tier adopt` and `millrace tier attach`. After any error the operator begins again.

use std::time::Duration;

use millrace_client::ClientError;
use millrace_protocol::messages::manage_store_request::{ManageStoreRequest, WantedSetting};
use millrace_protocol::messages::manage_store_response::ManageStoreResponse;
use millrace_protocol::store_steps::StoreStep;
use rand::RngExt;

use super::clients::connect;
use super::{Run, Side};

/// How long the operator waits for one answer.
const ANSWER: Duration = Duration::from_secs(3);

fn request(step: StoreStep) -> ManageStoreRequest {
    ManageStoreRequest { step: step as i8, ..Default::default() }
}

impl Run {
    /// Takes one step at a broker. A fault may come before it.
    fn ask(
        &mut self,
        broker: i32,
        request: ManageStoreRequest,
    ) -> Result<Option<ManageStoreResponse>, String> {
        let changes = [StoreStep::Move, StoreStep::End, StoreStep::Find, StoreStep::Attach];
        if changes.iter().any(|step| *step as i8 == request.step) && self.rng.random_ratio(1, 6) {
            self.strike();
        }
        let begun = self.begin(Side::Owner, broker, async move |client| {
            let answer = connect(&client).await?.call(&request, ANSWER).await?;
            ClientError::check(answer.error_code, answer.error_message.clone())?;
            Ok(answer)
        });
        self.finish(begun)
    }

    /// Returns whether the adoption has ended. With `is_loaded`, a record arrives while the pointer moves.
    pub(super) fn adopt(&mut self, is_loaded: bool) -> Result<bool, String> {
        let Some((_, leader)) = self.leader(Side::Owner) else { return Ok(false) };
        if self.ask(1, request(StoreStep::Describe))?.is_none_or(|store| store.wait_ms > 0) {
            return Ok(false);
        }
        let surveyed = self.ask(leader, request(StoreStep::Survey))?;
        let Some(found) = surveyed.and_then(|mut page| page.partitions.pop()) else {
            return Ok(false);
        };
        let lacking_epochs = found.lacking_epochs;
        if self
            .ask(1, ManageStoreRequest { lacking_epochs, ..request(StoreStep::Begin) })?
            .is_none()
        {
            return Ok(false);
        }
        self.pass(Duration::from_millis(50))?;
        let delay = Duration::from_millis(self.rng.random_range(0..400));
        let write = is_loaded.then(|| self.begin_write(Side::Owner, delay)).flatten();
        let moving = ManageStoreRequest { drops_diverged: is_loaded, ..request(StoreStep::Move) };
        let moved = self.ask(leader, moving)?;
        self.finish_write(Side::Owner, write)?;
        let has_moved = moved.is_some_and(|page| !page.partitions.is_empty());
        Ok(has_moved && self.ask(1, request(StoreStep::End))?.is_some())
    }

    /// Returns whether the topic exists.
    pub(super) fn attach(&mut self) -> Result<bool, String> {
        if self.leader(Side::Owner).is_some() {
            return Ok(true);
        }
        let Some(home) = self.watch.home.clone() else { return Ok(false) };
        let step = |step| ManageStoreRequest { home: home.clone(), ..request(step) };
        let Some(store) = self.ask(1, step(StoreStep::Inspect))? else { return Ok(false) };
        if !store.is_owner {
            self.pass(Duration::from_millis(store.wait_ms.unsigned_abs()))?;
            let generation = store.generation;
            self.ask(1, ManageStoreRequest { generation, ..step(StoreStep::Enter) })?;
        }
        let found = self.ask(1, step(StoreStep::Find))?;
        let Some(topic) = found.and_then(|mut page| page.topics.pop()) else { return Ok(false) };
        let settings = topic.settings.into_iter();
        let settings = settings.map(|one| WantedSetting {
            name: one.name,
            value: one.value,
            ..Default::default()
        });
        let attaching = ManageStoreRequest {
            folder: topic.folder,
            drops_unlisted: true,
            settings: settings.collect(),
            ..step(StoreStep::Attach)
        };
        self.ask(1, attaching)?;
        Ok(self.leader(Side::Owner).is_some())
    }
}

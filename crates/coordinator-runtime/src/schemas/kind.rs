//! The registry as a kind of coordinator.

use std::convert::Infallible;
use std::sync::Arc;

use millrace_config::Config;
use millrace_coordinator::{Delivery, Shard};
use millrace_host::log_limited;
use millrace_metadata::{Delta, Image};
use millrace_model::Planted;
use millrace_model::topic_names::SCHEMAS;
use millrace_protocol::compression::Compression;
use millrace_protocol::messages::create_topics_request::CreatableTopic;
use millrace_schemas::limits::{LEADER_WAIT, MAX_BATCH_BYTES};
use millrace_schemas::{Record, Registry, RegistryShard, Request, Size};

use crate::kind::{CoordinatorKind, DriverOptions, EncodedRecord, Growth, ShardId};
use crate::topics;

/// The coordinator of `_schemas`.
pub struct RegistryTopic;

impl CoordinatorKind for RegistryTopic {
    type Shard = RegistryShard;
    type Request = Request;
    type Response = Option<Registry>;
    type Record = Record;
    type Event = Infallible;
    type Work = Infallible;
    type ClusterSnapshot = ();
    type Metrics = Size;

    const NAME: &str = "schemas";
    const TOPIC: &str = SCHEMAS;
    const ADOPTS_TOPIC: bool = true;

    fn owns_topic(image: &Image) -> bool {
        image.is_registry(SCHEMAS)
    }

    fn new_topic(config: &Config) -> CreatableTopic {
        topics::schemas(config)
    }

    fn options(&self) -> DriverOptions {
        DriverOptions {
            commit_timeout: LEADER_WAIT,
            compression: Compression::None,
            load_bytes: MAX_BATCH_BYTES,
        }
    }

    fn cluster(&self) -> Arc<()> {
        Arc::default()
    }

    fn view<'a>(&self, (): &'a ()) -> <Self::Shard as Shard>::ClusterView<'a> {}

    fn update(&self, _: &Arc<Config>, _: &Arc<Image>, _: &Delta) {}

    fn events(&self, _: &Delta) -> Vec<Infallible> {
        Vec::new()
    }

    fn collect_metrics(&self, shard: &RegistryShard) -> Size {
        shard.size()
    }

    fn conflict_key(&self, _: &Request) -> Option<i32> {
        None
    }

    fn can_run_inline(&self, _: &Request) -> bool {
        true
    }

    /// The ledger knows no such subject, so the registry leaves the last eighth of the budget to others.
    fn growth<'a>(&self, request: &'a Request) -> Option<Growth<'a>> {
        request.only_adds().then_some(Growth { subject: SCHEMAS, joins: false })
    }

    fn after_commit(&self, _: ShardId, _: Infallible) {}

    fn skips_commit(_: &Delivery<Option<Registry>, Infallible>) -> bool {
        Planted::IdBeforeCommit.is_here()
    }

    fn encode(&self, record: &Record) -> Result<EncodedRecord, String> {
        Ok(EncodedRecord { key: record.spelling.clone(), value: record.value() })
    }

    fn decode(&self, key: &[u8], value: Option<&[u8]>) -> Result<Option<Record>, String> {
        let record = Record::decode(key, value).inspect_err(|why| {
            log_limited!(
                warn,
                SCHEMAS,
                topic = SCHEMAS,
                ?why,
                "the schema registry skips a record"
            );
        });
        Ok(record.ok())
    }
}

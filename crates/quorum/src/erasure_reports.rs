//! What brokers tell the active controller about erasures.

use millrace_metadata::{ErasureReport, decide};
use millrace_model::{PartitionId, Timestamp};
use millrace_rpc::PeerIdentity;
use millrace_rpc::proto::control as wire;
use millrace_rpc::tonic::{Response, Status};

use crate::Quorum;
use crate::control_wire::{decode_partition, decode_uuid, encode_uuid};
use crate::controller::Priority;
use crate::controller_requests::{Client, ControllerRequest, Decide};
use crate::error::ControllerRequestError;
use crate::wire::Malformed;

impl Quorum {
    /// Reports this broker's work for an erasure; see [`decide::report_erasure`].
    ///
    /// # Errors
    /// If it is not known whether the report was taken. The caller repeats it.
    pub async fn report_erasure(
        &self,
        report: &ErasureReport,
    ) -> Result<(), ControllerRequestError> {
        let tier = |id: &PartitionId| wire::ErasedTier {
            topic: encode_uuid(id.topic.0),
            partition: id.index,
        };
        let request = wire::ReportErasureRequest {
            erasure: encode_uuid(report.id),
            disks_are_erased: report.broker.is_some(),
            tiers: report.tiers.iter().map(tier).collect(),
            records: report.records,
            time: self.0.member.host.clock.wall().get(),
        };
        self.0.ask(request).await.map(drop)
    }
}

impl ControllerRequest for wire::ReportErasureRequest {
    type Reply = wire::ReportErasureReply;

    const PRIORITY: Priority = Priority::Ordinary;

    fn decision(self, from: PeerIdentity) -> Result<Decide<Self::Reply>, Status> {
        let tiers = self.tiers.iter().map(|tier| decode_partition(&tier.topic, tier.partition));
        let report = ErasureReport {
            id: decode_uuid(&self.erasure)?,
            broker: self.disks_are_erased.then_some(from.node),
            tiers: tiers.collect::<Result<_, Malformed>>()?,
            records: self.records,
        };
        let now = Timestamp(self.time);
        Ok(Box::new(move |image| {
            let decided = decide::report_erasure(image, &report, now);
            decided.map(|()| Ok(wire::ReportErasureReply::default()))
        }))
    }

    async fn send(self, client: &mut Client) -> Result<Response<Self::Reply>, Status> {
        client.report_erasure(self).await
    }

    fn outcome(reply: &mut Self::Reply) -> (&mut u64, &mut Option<wire::Refused>) {
        (&mut reply.version, &mut reply.refused)
    }
}

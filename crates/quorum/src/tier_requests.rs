//! What brokers ask the active controller about tiers.

use millrace_metadata::decide::{self, OwnerChange, StoredTopic, TierChange};
use millrace_model::{
    ErrorCode, LeaderEpoch, ObjectName, Offset, StoreClaim, Tier, TierId, Timestamp,
};
use millrace_rpc::PeerIdentity;
use millrace_rpc::proto::control as wire;
use millrace_rpc::proto::control::change_tier_request::Change;
use millrace_rpc::tonic::{Response, Status};

use crate::Quorum;
use crate::control_wire::{decode_partition, decode_uuid, encode_uuid};
use crate::controller::Priority;
use crate::controller_requests::{Client, ControllerRequest, Decide};
use crate::error::ControllerRequestError;
use crate::wire::Malformed;

impl Quorum {
    /// Asks the controller for a change of a tier; see [`decide::change_tier`] for the refusals. This
    /// node's image may not hold the change yet.
    ///
    /// # Errors
    /// If it is not known whether the change was made. The caller may repeat it.
    pub async fn change_tier(
        &self,
        change: TierChange,
    ) -> Result<Result<(), ErrorCode>, ControllerRequestError> {
        match self.0.ask(wire::ChangeTierRequest { change: Some(encode(change)) }).await {
            Ok(_) => Ok(Ok(())),
            Err(ControllerRequestError::Refused(refusal)) => Ok(Err(refusal.code)),
            Err(error) => Err(error),
        }
    }
}

impl ControllerRequest for wire::ChangeTierRequest {
    type Reply = wire::ChangeTierReply;

    const PRIORITY: Priority = Priority::Ordinary;

    fn decision(self, from: PeerIdentity) -> Result<Decide<Self::Reply>, Status> {
        let change = decode(self.change.ok_or(Malformed("change of a tier"))?)?;
        Ok(Box::new(move |image| {
            let decided = decide::change_tier(image, from.node, &change);
            decided.map(|reply| reply.map(|()| wire::ChangeTierReply::default()))
        }))
    }

    async fn send(self, client: &mut Client) -> Result<Response<Self::Reply>, Status> {
        client.change_tier(self).await
    }

    fn outcome(reply: &mut Self::Reply) -> (&mut u64, &mut Option<wire::Refused>) {
        (&mut reply.version, &mut reply.refused)
    }
}

fn encode_name(name: ObjectName) -> wire::ObjectName {
    wire::ObjectName { epoch: name.epoch.get(), number: name.number }
}

fn encode_pointer(to: &Tier) -> wire::TierMove {
    wire::TierMove {
        tier: encode_uuid(to.id.0),
        manifest: to.manifest.map(encode_name),
        checksum: to.checksum,
        start: to.start.get(),
        end: to.end.get(),
        end_epoch: to.end_epoch.get(),
        cleaned: to.cleaned.get(),
        bytes: to.bytes,
        expires_from: to.expires_from.get(),
        key: to.key,
        ..Default::default()
    }
}

fn encode_claim(StoreClaim { generation, token }: StoreClaim) -> wire::StoreClaim {
    wire::StoreClaim { generation, token, ..Default::default() }
}

fn encode(change: TierChange) -> Change {
    match change {
        TierChange::Move { id, leader_epoch, replaces, to } => Change::Pointer(wire::TierMove {
            topic: encode_uuid(id.topic.0),
            partition: id.index,
            leader_epoch: leader_epoch.get(),
            replaces: replaces.map(encode_name),
            ..encode_pointer(&to)
        }),
        TierChange::Start { id, leader_epoch, tier, start, epoch_before } => {
            Change::Start(wire::TierStart {
                topic: encode_uuid(id.topic.0),
                partition: id.index,
                leader_epoch: leader_epoch.get(),
                tier: encode_uuid(tier.0),
                start: start.get(),
                epoch_before: epoch_before.get(),
            })
        }
        TierChange::Home(home) => Change::Home(home),
        TierChange::Forget(prefix) => Change::Forget(prefix),
        TierChange::Owner(change) => encode_owner(change),
        TierChange::Enter { home, claim } => {
            Change::Enter(wire::EnterHome { home, claim: Some(encode_claim(claim)) })
        }
        TierChange::Attach(stored) => {
            let setting = |(name, value)| wire::StoredSetting { name, value };
            Change::Attach(wire::StoredTopic {
                home: stored.home,
                name: stored.name,
                replication_factor: stored.replication_factor.into(),
                settings: stored.settings.into_iter().map(setting).collect(),
                pointers: stored.pointers.iter().map(encode_pointer).collect(),
                leader_epoch: stored.leader_epoch.get(),
                seed: stored.seed,
            })
        }
    }
}

fn encode_owner(change: OwnerChange) -> Change {
    match change {
        OwnerChange::Renew { claim, renewal_ms } => {
            Change::Renew(wire::StoreClaim { renewal_ms, ..encode_claim(claim) })
        }
        OwnerChange::BeginAdoption { claim, lacking_epochs } => {
            Change::BeginAdoption(wire::StoreClaim { lacking_epochs, ..encode_claim(claim) })
        }
        OwnerChange::EndAdoption(claim) => Change::EndAdoption(encode_claim(claim)),
        OwnerChange::ForgetHome => Change::ForgetHome(true),
    }
}

fn decode_claim(claim: &wire::StoreClaim) -> StoreClaim {
    StoreClaim { generation: claim.generation, token: claim.token }
}

fn decode_name(name: wire::ObjectName) -> ObjectName {
    ObjectName { epoch: LeaderEpoch(name.epoch), number: name.number }
}

fn decode_pointer(to: &wire::TierMove) -> Result<Tier, Malformed> {
    Ok(Tier {
        id: TierId(decode_uuid(&to.tier)?),
        manifest: to.manifest.map(decode_name),
        checksum: to.checksum,
        start: Offset(to.start),
        end: Offset(to.end),
        end_epoch: LeaderEpoch(to.end_epoch),
        cleaned: Offset(to.cleaned),
        bytes: to.bytes,
        expires_from: Timestamp(to.expires_from),
        key: to.key,
    })
}

fn decode_stored(stored: wire::StoredTopic) -> Result<StoredTopic, Malformed> {
    let replicas = stored.replication_factor.try_into();
    Ok(StoredTopic {
        home: stored.home,
        name: stored.name,
        replication_factor: replicas.map_err(|_| Malformed("replication factor"))?,
        settings: stored.settings.into_iter().map(|one| (one.name, one.value)).collect(),
        pointers: stored.pointers.iter().map(decode_pointer).collect::<Result<_, _>>()?,
        leader_epoch: LeaderEpoch(stored.leader_epoch),
        seed: stored.seed,
    })
}

fn decode(change: Change) -> Result<TierChange, Malformed> {
    Ok(match change {
        Change::Pointer(to) => TierChange::Move {
            id: decode_partition(&to.topic, to.partition)?,
            leader_epoch: LeaderEpoch(to.leader_epoch),
            replaces: to.replaces.map(decode_name),
            to: decode_pointer(&to)?,
        },
        Change::Start(to) => TierChange::Start {
            id: decode_partition(&to.topic, to.partition)?,
            leader_epoch: LeaderEpoch(to.leader_epoch),
            tier: TierId(decode_uuid(&to.tier)?),
            start: Offset(to.start),
            epoch_before: LeaderEpoch(to.epoch_before),
        },
        Change::Home(home) => TierChange::Home(home),
        Change::Forget(prefix) => TierChange::Forget(prefix),
        Change::Renew(claim) => TierChange::Owner(OwnerChange::Renew {
            claim: decode_claim(&claim),
            renewal_ms: claim.renewal_ms,
        }),
        Change::BeginAdoption(claim) => TierChange::Owner(OwnerChange::BeginAdoption {
            claim: decode_claim(&claim),
            lacking_epochs: claim.lacking_epochs,
        }),
        Change::EndAdoption(claim) => {
            TierChange::Owner(OwnerChange::EndAdoption(decode_claim(&claim)))
        }
        Change::Enter(enter) => TierChange::Enter {
            claim: decode_claim(&enter.claim.ok_or(Malformed("claim"))?),
            home: enter.home,
        },
        Change::Attach(stored) => TierChange::Attach(Box::new(decode_stored(stored)?)),
        Change::ForgetHome(_) => TierChange::Owner(OwnerChange::ForgetHome),
    })
}

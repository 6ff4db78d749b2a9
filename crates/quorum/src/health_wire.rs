//! The measurements in a heartbeat, and the reply with the controller's verdict, to and from `control.proto`.

use std::time::Duration;

use millrace_metadata::decide::HeartbeatReply;
use millrace_model::sickness::{
    HealthVerdict, Measurements, SlowLink, SlowPart, Slowness, SyncTime,
};
use millrace_model::{BrokerId, DirectoryId, ImageVersion};
use millrace_rpc::proto::control as wire;

use crate::control_wire::{decode_uuid, encode_uuid};
use crate::wire::Malformed;

pub(crate) fn encode_measurements(measured: &Measurements) -> wire::Measurements {
    let sync = |sync: &SyncTime| wire::SyncTime {
        directory: encode_uuid(sync.directory.0),
        time_us: encode_micros(sync.time),
        is_conclusive: sync.is_conclusive,
    };
    let link = |link: &SlowLink| wire::SlowLink {
        peer: link.peer.get(),
        time_us: encode_micros(link.time),
        usual_us: encode_micros(link.usual),
    };
    wire::Measurements {
        syncs: measured.syncs.iter().map(sync).collect(),
        slow_links: measured.slow_links.iter().map(link).collect(),
        quick_links: measured.quick_links,
        has_laggard: measured.has_laggard,
        quick_link_delay_us: encode_micros(measured.quick_link_delay),
    }
}

pub(crate) fn decode_measurements(
    measured: &wire::Measurements,
) -> Result<Measurements, Malformed> {
    let sync = |sync: &wire::SyncTime| {
        Ok(SyncTime {
            directory: DirectoryId(decode_uuid(&sync.directory)?),
            time: decode_micros(sync.time_us),
            is_conclusive: sync.is_conclusive,
        })
    };
    let link = |link: &wire::SlowLink| SlowLink {
        peer: BrokerId(link.peer),
        time: decode_micros(link.time_us),
        usual: decode_micros(link.usual_us),
    };
    Ok(Measurements {
        syncs: measured.syncs.iter().map(sync).collect::<Result<_, Malformed>>()?,
        slow_links: measured.slow_links.iter().map(link).collect(),
        quick_links: measured.quick_links,
        has_laggard: measured.has_laggard,
        quick_link_delay: decode_micros(measured.quick_link_delay_us),
    })
}

pub(crate) fn encode_state(
    reply: HeartbeatReply,
    version: ImageVersion,
    second_clock_ms: Option<i64>,
) -> wire::BrokerState {
    let HeartbeatReply { fenced, should_stop, shutting_down, caught_up, health } = reply;
    wire::BrokerState {
        version: version.0,
        fenced,
        should_stop,
        shutting_down,
        caught_up,
        second_clock_ms,
        hands_over: health.hands_over,
        slowness: health.slowness.map(encode_slowness),
        has_recovered: health.has_recovered,
        has_laggard: health.has_laggard,
    }
}

fn encode_slowness(slowness: Slowness) -> wire::Slowness {
    wire::Slowness {
        is_network: slowness.part == SlowPart::Network,
        time_us: encode_micros(slowness.time),
        usual_us: encode_micros(slowness.usual),
    }
}

pub(crate) fn decode_verdict(state: &wire::BrokerState) -> HealthVerdict {
    let slowness = state.slowness.map(|slowness| Slowness {
        part: if slowness.is_network { SlowPart::Network } else { SlowPart::Disk },
        time: decode_micros(slowness.time_us),
        usual: decode_micros(slowness.usual_us),
    });
    HealthVerdict {
        hands_over: state.hands_over,
        slowness,
        has_recovered: state.has_recovered,
        has_laggard: state.has_laggard,
    }
}

fn encode_micros(time: Duration) -> u32 {
    u32::try_from(time.as_micros()).unwrap_or(u32::MAX)
}

fn decode_micros(micros: u32) -> Duration {
    Duration::from_micros(micros.into())
}

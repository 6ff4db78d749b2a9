//! Starting this node's part in the quorum.

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use openraft::{Config, SnapshotPolicy};

use crate::clone_check::CloneCheck;
use crate::controller::ControllerTask;
use crate::counters::Counters;
use crate::elections::Elections;
use crate::error::QuorumError;
use crate::formation::{self, Formation};
use crate::log::LogStore;
use crate::member::Member;
use crate::network::Network;
use crate::open::{self, Opened};
use crate::options::{METADATA_FOLDER, QuorumOptions};
use crate::peers::Peers;
use crate::standing::{Stage, Standing};
use crate::types::RaftId;
use crate::{
    Quorum, QuorumInner, Raft, checkpoint_trigger, controller_loss, controller_registration,
    counter_rounds, describe, discovery, membership, own_voter, quorum_status, runs_watch, survey,
    timers,
};

/// Commits that may wait for the state machine. Beyond them openraft waits too, and answers no heartbeat. A
/// node that applies slowly or loads a large snapshot stays below this for minutes.
const MAX_WAITING_APPLIES: u64 = 65_536;

impl Quorum {
    /// Opens the metadata on disk and starts to take part in the quorum; does not wait for other
    /// nodes. Mount [`Quorum::routes`] at once: the others need this node to answer.
    ///
    /// # Errors
    /// If the metadata on disk belongs to another node or cluster, or cannot be read. If it is damaged,
    /// and this node is the only voter.
    // Not an `async fn`, or each crate that calls it would compile openraft again.
    #[inline(never)]
    pub fn start(options: QuorumOptions) -> BoxFuture<'static, Result<Quorum, QuorumError>> {
        // openraft spawns its tasks where it is started.
        let starting = options.host.control.clone().spawn(start(options));
        let ended = |error: tokio::task::JoinError| QuorumError::Stopped(error.to_string());
        Box::pin(async move { starting.await.map_err(ended)? })
    }
}

/// openraft starts a follower's election timeout when the leader's lease ends, and the lease lasts its
/// longest election timeout. So each is half of the configured time. The shortest timeout also limits the
/// wait for a vote, which the voter must sync first.
///
/// openraft waits for a heartbeat's answer as long as its heartbeat interval. So it gets the timeout as
/// its interval, and `timers` sends the heartbeats more often.
fn config(options: &QuorumOptions, cluster_id: &str) -> Result<Config, QuorumError> {
    let QuorumOptions { times, timing, .. } = options;
    let ms = |span: Duration| u64::try_from(span.as_millis()).unwrap_or(u64::MAX);
    let config = Config {
        cluster_name: cluster_id.to_owned(),
        heartbeat_interval: ms(times.heartbeat_timeout()),
        election_timeout_min: ms(times.earliest_election() - times.lease()),
        election_timeout_max: ms(times.lease()),
        // On a busy machine this would stop the heartbeats of a leader whose followers answer late.
        quorum_loss_probe_interval: None,
        // `timers` sends the heartbeats, and turns elections on.
        enable_tick: false,
        enable_elect: false,
        // A member whose disk went back gets its entries again. `standing` keeps elections safe meanwhile.
        allow_log_reversion: Some(true),
        enable_pre_vote: Some(true),
        enable_leader_restore: Some(false),
        broadcast_submitted_on_append: Some(true),
        snapshot_policy: SnapshotPolicy::LogsSinceLast(timing.entries_per_checkpoint),
        // openraft does not know where the older checkpoint ends, so `checkpoint_trigger` purges.
        max_in_snapshot_log_to_keep: u64::MAX,
        replication_lag_threshold: 2 * timing.entries_per_checkpoint,
        state_machine_channel_size: Some(MAX_WAITING_APPLIES),
        install_snapshot_timeout: 60_000,
        backoff: Some("20ms 50ms 100ms ..250ms".to_owned()),
        ..Config::default()
    };
    config.validate().map_err(|error| QuorumError::Options(error.to_string()))
}

async fn start(options: QuorumOptions) -> Result<Quorum, QuorumError> {
    if options.voters.is_empty() && options.bootstrap_servers.is_empty() {
        return Err(QuorumError::Options("neither voters nor bootstrap servers".to_owned()));
    }
    let host = options.host.clone();
    let peers = Peers::new(&options);
    let cluster_id = &options.channels.identity().cluster_id;
    let Opened { log, machine, published, repair } = open::open(&options, peers.me).await?;
    let clone_check = CloneCheck::open(&options, peers.me).await;
    let counters = read_counters(&options, peers.me).await;
    let config = Arc::new(config(&options, cluster_id)?);
    let network = Network::new(peers.clone(), host.metadata.clone());
    let raft = Raft::new(peers.me, config, network, log.clone(), machine).await;
    let raft = raft.map_err(|error| QuorumError::Stopped(error.to_string()))?;
    let status = quorum_status::follow(&raft, &host).await;
    repair.iter().for_each(|repair| peers.learn_membership(&repair.membership));
    peers.learn_membership(&status.borrow().membership);
    peers.voter_count.note_start(peers.me, &status.borrow().membership);
    let images = published.images.subscribe();
    let stage = match repair {
        _ if !options.is_controller => Stage::Trusted,
        Some(_) => Stage::Behind(None),
        None => Stage::Started(None),
    };
    let standing = Standing::new(stage, host.clock.now(), options.timing.start_wait);
    let options = Arc::new(options);
    let applied = published.applied.subscribe();
    let member = Member {
        raft,
        host,
        peers,
        standing,
        clone_check,
        counters,
        options,
        status,
        applied,
        images,
    };
    let is_controller = member.options.is_controller;
    let by_bytes = checkpoint_trigger::run(member.clone(), log.clone(), &published);
    member.spawn("quorum checkpoints", by_bytes);
    let inner = Arc::new(QuorumInner {
        controller: is_controller.then(|| ControllerTask::start(&member, &published)),
        member: member.clone(),
        log: log.clone(),
        published,
        membership_change: Arc::default(),
        contacts: Arc::default(),
        decisions: Arc::default(),
        own_epoch: Default::default(),
    });
    member.spawn("quorum survey", survey::run(member.clone(), repair));
    spawn_tasks(&inner, log);
    Ok(Quorum(inner))
}

async fn read_counters(options: &QuorumOptions, me: RaftId) -> Arc<Counters> {
    let disk = options.host.disk.clone();
    let folder = options.metadata_dir.join(METADATA_FOLDER);
    Arc::new(options.host.control.blocking(move || Counters::read(&*disk, &folder, me)).await)
}

fn spawn_tasks(inner: &Arc<QuorumInner>, log: LogStore) {
    let member = &inner.member;
    let is_controller = member.options.is_controller;
    member.host.control.spawn(runs_watch::run(member.clone()));
    member.spawn("quorum formation", Formation { member: member.clone(), log: log.clone() }.run());
    member.host.control.spawn(formation::note_joined(member.clone()));
    member.spawn("controller watch", controller_loss::report(member.clone(), log.clone()));
    member.spawn("quorum elections", Elections::new(member.clone(), log).run());
    member.spawn("quorum addresses", discovery::follow_addresses(member.clone()));
    if is_controller {
        let weak = Arc::downgrade(inner);
        let timeout = member.options.timing.observer_timeout;
        member.spawn("own voter", own_voter::run(weak.clone(), member.clone()));
        member.spawn("silent observers", membership::forget_silent_observers(weak, timeout));
        member.spawn("quorum heartbeats", timers::run(member.clone()));
        member.host.control.spawn(counter_rounds::run(member.clone()));
    }
    if let Some(registration) = member.options.registration.clone().filter(|_| is_controller) {
        let task = controller_registration::keep_registered(Arc::downgrade(inner), registration);
        member.spawn("controller registration", task);
    }
    member.spawn("quorum members", describe::track_members(member.clone(), inner.contacts.clone()));
}

//! Runs in which one thing goes wrong, and the cluster must behave in a certain way meanwhile.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use millrace_metadata::Image;
use millrace_model::{BrokerId, LeaderEpoch, PartitionId};
use millrace_storage::DirectoryHealth;

use super::{HEALING, Run, is_of_workload};
use crate::cluster::{Cluster, broker_name};
use crate::trace::event;

/// How long the others may take to replace a broker that receives nothing.
const FAILOVER: Duration = Duration::from_secs(2);
/// What a slow disk takes at least.
const SLOW_DISK: Duration = Duration::from_millis(700);
/// How long others may wait for a slow disk.
const DISK_FAILOVER: Duration = Duration::from_secs(6);
/// What a disk or a round trip takes that is slow only by comparison.
const SOMEWHAT_SLOW: Duration = Duration::from_millis(40);
/// How long others may wait for such a disk or network.
const ISOLATION: Duration = Duration::from_secs(10);
/// How long a write may wait for a follower that hangs, while it is not the active controller.
const HUNG_FOLLOWER_WAIT: Duration = Duration::from_millis(300);
/// Between distant brokers.
const ROUND_TRIP: Duration = Duration::from_millis(300);
/// How long distant brokers may take to replace a controller that was killed. With a split vote that is
/// about fourteen round trips.
const DISTANT_FAILOVER: Duration = Duration::from_secs(6);
/// A pause of one broker that must change no leader.
const HARMLESS_PAUSE: Duration = Duration::from_secs(2);
/// How long the others may take to replace a broker that stays paused.
const PAUSE_FAILOVER: Duration = Duration::from_secs(4);
/// How long a cluster is watched after a pause: longer than a session.
const AFTERMATH: Duration = Duration::from_secs(4);

/// What goes wrong for a while where nothing else does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Alone {
    /// The controller receives nothing.
    DeafController,
    /// One disk takes 0.7 s or more for everything.
    SlowDisk,
    /// All disks do.
    AllDisksSlow,
    /// The network of one broker is somewhat slow, and then the disk of the active controller.
    SickBroker,
    /// The brokers are far apart from their start on.
    Distant,
    /// One broker after the other is paused.
    OnePaused,
    /// All brokers are paused together.
    AllPaused,
    /// Controllers and brokers are killed, paused and started again, with the shortest times.
    Takeovers,
}

impl Alone {
    /// Chooses the times and the distance, before the brokers start.
    pub(super) fn prepare(self, cluster: &mut Cluster) {
        cluster.has_default_times =
            !matches!(self, Alone::DeafController | Alone::SlowDisk | Alone::Takeovers);
        if self == Alone::Distant {
            cluster.set_round_trip(ROUND_TRIP);
        }
    }

    /// A deaf leader cannot learn that it is replaced, so it holds a request until its timeout. With
    /// a longer one than the failover may take, the run would measure the producers' patience.
    pub(super) fn longest_request(self) -> Option<Duration> {
        (self == Alone::DeafController).then_some(FAILOVER / 2)
    }
}

/// The leader, its epoch and the ISR of each partition of the workload.
type Roles = BTreeMap<PartitionId, (Option<BrokerId>, LeaderEpoch, BTreeSet<BrokerId>)>;

/// Whether this broker leads no partition that another one could lead, and is in no ISR with two
/// others.
fn is_not_waited_for(image: &Image, id: BrokerId) -> bool {
    let mut hosted = image.hosted_by(id);
    hosted.all(|(_, partition)| {
        let others = partition.isr.iter().filter(|member| **member != id).count();
        let leads = partition.leader == Some(id);
        let is_in_sync = partition.isr.contains(&id);
        (others == 0 || !leads) && (others < 2 || !is_in_sync)
    })
}

impl Run {
    /// No message of the other brokers reaches the controller, but its own messages arrive. The
    /// other brokers must replace it while that lasts, and clients, which reach all brokers, must
    /// go on.
    fn deafen(&mut self) -> Result<(), String> {
        self.progress(HEALING)?;
        let deaf = self.controller()?;
        let own = broker_name(deaf.get());
        let names = self.cluster.names().into_iter();
        let others = names.filter(|name| name.starts_with("broker") && *name != own);
        let others: Vec<String> = others.map(str::to_owned).collect();
        for other in &others {
            self.cluster.cut(other, &own, false, true);
        }
        event!("{own} hears no other broker");
        self.until_fenced(deaf, FAILOVER)?;
        self.progress(FAILOVER)?;
        for other in &others {
            self.cluster.cut(other, &own, false, false);
        }
        self.progress(HEALING)
    }

    pub(super) fn suffer(&mut self, alone: Alone, seed: u64) -> Result<(), String> {
        match alone {
            Alone::DeafController => self.deafen(),
            Alone::SlowDisk => self.slow_down(seed),
            Alone::AllDisksSlow => self.slow_all_down(),
            Alone::SickBroker => self.sicken(seed),
            Alone::Distant => self.work_apart(),
            Alone::OnePaused => self.pause_each(),
            Alone::AllPaused => self.pause_all(),
            Alone::Takeovers => self.time_takeovers(),
        }
    }

    /// A disk becomes slow. Other brokers take over its broker's partitions and acknowledge as fast
    /// as before. When it is over, all replicas are in sync again.
    fn slow_down(&mut self, seed: u64) -> Result<(), String> {
        self.progress(HEALING)?;
        let id = i32::try_from(seed % 3).map_or(1, |place| place + 1);
        let machine = &self.cluster.broker(id).machine;
        machine.set_disk_latency(SLOW_DISK, SLOW_DISK / 2);
        event!("the disk of broker {id} takes {SLOW_DISK:?} and more");
        self.until(
            "other brokers to lead instead of the one with the slow disk",
            DISK_FAILOVER,
            |run| {
                let image = run.cluster.newest_image();
                image.is_some_and(|image| is_not_waited_for(&image, BrokerId(id)))
            },
        )?;
        // Clients find the new leaders, and send again what they had sent to the old ones.
        let settled = self.cluster.now + DISK_FAILOVER;
        while self.cluster.now < settled {
            self.step()?;
        }
        // A commit that waits for the slow disk takes longer than this.
        let appended = self.highest(|replica| replica.log_end);
        self.until("what is appended to be committed", SLOW_DISK, |run| {
            let committed = run.committed();
            appended.iter().all(|(id, end)| committed.get(id) >= Some(end))
        })?;
        self.cluster.broker(id).machine.reset_disk_latency();
        self.until("all replicas to be in sync again", HEALING, |run| run.cluster.is_whole())
    }

    /// A broker with a slow network or disk is not waited for, is no active controller, and returns when it is healthy.
    fn sicken(&mut self, seed: u64) -> Result<(), String> {
        let roles = self.steady_roles()?;
        // The leaders learn the usual round trips.
        self.keep(&roles, AFTERMATH)?;
        let id = i32::try_from(seed % 3).map_or(1, |place| place + 1);
        self.cluster.delay_links_of(id, SOMEWHAT_SLOW);
        self.until_isolated(BrokerId(id))?;
        self.cluster.delay_links_of(id, Duration::ZERO);
        self.until("all replicas to be in sync again", HEALING, |run| run.cluster.is_whole())?;
        let controller = self.controller()?;
        event!("the disk of broker {controller} takes {SOMEWHAT_SLOW:?}");
        self.cluster
            .broker(controller.get())
            .machine
            .set_disk_latency(SOMEWHAT_SLOW, Duration::ZERO);
        self.until_isolated(controller)?;
        self.cluster.broker(controller.get()).machine.reset_disk_latency();
        self.until("all replicas to be in sync again", HEALING, |run| run.cluster.is_whole())
    }

    fn until_isolated(&mut self, id: BrokerId) -> Result<(), String> {
        self.until(&format!("the slow broker {id} to be isolated"), ISOLATION, |run| {
            run.cluster.newest_image().is_some_and(|image| is_not_waited_for(&image, id))
                && run.controller().is_ok_and(|controller| controller != id)
        })
    }

    /// All disks become slow, and later quick again. No partition changes.
    fn slow_all_down(&mut self) -> Result<(), String> {
        let roles = self.steady_roles()?;
        for broker in &self.cluster.brokers {
            broker.machine.set_disk_latency(SLOW_DISK, SLOW_DISK / 2);
        }
        event!("all disks take {SLOW_DISK:?} and more");
        self.keep(&roles, 2 * DISK_FAILOVER)?;
        if self.slow_brokers().len() < self.cluster.brokers.len() {
            return Err(format!("only {:?} count as slow", self.slow_brokers()));
        }
        self.cluster.brokers.iter().for_each(|broker| broker.machine.reset_disk_latency());
        self.keep(&roles, 2 * DISK_FAILOVER)?;
        match self.slow_brokers().as_slice() {
            [] => Ok(()),
            slow => Err(format!("{slow:?} still count as slow")),
        }
    }

    /// Distant brokers keep their controller and their roles, and replace a controller that is killed.
    fn work_apart(&mut self) -> Result<(), String> {
        let roles = self.steady_roles()?;
        let epoch = self.quorum_epoch();
        let administered = self.book.open().administered;
        self.keep(&roles, Duration::from_secs(10))?;
        self.expect_quorum_epoch(epoch)?;
        if self.book.open().administered == administered {
            return Err("no request of the administrator succeeded".to_owned());
        }
        let controller = self.controller()?;
        event!("broker {controller} is killed");
        self.cluster.broker(controller.get()).kill();
        self.until_fenced(controller, DISTANT_FAILOVER)?;
        self.cluster.start(controller.get());
        self.until("all replicas to be in sync again", HEALING, |run| run.cluster.is_whole())
    }

    /// A short pause of a broker changes no leader, be it the controller or not. The partitions that it only follows
    /// soon commit without it. If the controller stays paused, the others take over.
    fn pause_each(&mut self) -> Result<(), String> {
        let roles = self.steady_roles()?;
        self.keep(&roles, AFTERMATH)?;
        for place in 0..self.cluster.brokers.len() {
            let id = BrokerId(self.cluster.brokers[place].id);
            let is_controller = self.controller()? == id;
            event!("broker {id} is paused for {HARMLESS_PAUSE:?}");
            self.cluster.brokers[place].machine.paused = true;
            let resumed_at = self.cluster.now + HARMLESS_PAUSE;
            while self.cluster.now < resumed_at {
                self.step()?;
                if !is_controller && self.cluster.now + HUNG_FOLLOWER_WAIT < resumed_at {
                    self.commit_without(id, &roles)?;
                }
            }
            self.cluster.brokers[place].machine.paused = false;
            let settled = self.cluster.now + AFTERMATH;
            self.until("the leaders and ISRs to be as before", HEALING, |run| {
                run.cluster.now >= settled && run.roles() == roles
            })?;
        }
        let controller = self.controller()?;
        event!("broker {controller} stays paused");
        self.cluster.broker(controller.get()).machine.paused = true;
        self.until_fenced(controller, PAUSE_FAILOVER)?;
        self.cluster.broker(controller.get()).machine.paused = false;
        self.progress(HEALING)
    }

    /// What is appended now is soon committed in each partition that can spare the follower `hung`.
    fn commit_without(&mut self, hung: BrokerId, roles: &Roles) -> Result<(), String> {
        let mut appended = self.highest(|replica| replica.log_end);
        appended.retain(|id, _| {
            roles.get(id).is_some_and(|(leader, _, isr)| *leader != Some(hung) && isr.len() > 2)
        });
        self.until("records to be committed without the hung follower", HUNG_FOLLOWER_WAIT, |run| {
            let committed = run.committed();
            appended.iter().all(|(id, end)| committed.get(id) >= Some(end))
        })
    }

    /// Pauses of all brokers change no partition, elect no controller, and make no disk seem slow.
    fn pause_all(&mut self) -> Result<(), String> {
        let roles = self.steady_roles()?;
        let epoch = self.quorum_epoch();
        for pause in [1_800, 3_500, 12_000].map(Duration::from_millis) {
            event!("all brokers are paused for {pause:?}");
            self.cluster.brokers.iter_mut().for_each(|broker| broker.machine.paused = true);
            self.keep(&roles, pause)?;
            self.cluster.brokers.iter_mut().for_each(|broker| broker.machine.paused = false);
            self.keep(&roles, AFTERMATH)?;
            self.expect_quorum_epoch(epoch)?;
            // A directory stays slow for longer than the aftermath.
            if let [id, ..] = self.slow_brokers()[..] {
                return Err(format!("broker {id} takes a pause of {pause:?} for a slow disk"));
            }
        }
        self.progress(HEALING)
    }

    pub(super) fn controller(&self) -> Result<BrokerId, String> {
        let leader = self.cluster.nodes().first().and_then(|(_, node)| node.quorum.leader());
        leader.ok_or_else(|| "a sound cluster has no controller".to_owned())
    }

    fn quorum_epoch(&self) -> Option<i32> {
        self.cluster.nodes().iter().map(|(_, node)| node.quorum.epoch()).max()
    }

    fn expect_quorum_epoch(&self, before: Option<i32>) -> Result<(), String> {
        match self.quorum_epoch() {
            now if now == before => Ok(()),
            now => Err(format!("an election took the quorum from epoch {before:?} to {now:?}")),
        }
    }

    /// The brokers that take one of their directories for slow.
    fn slow_brokers(&self) -> Vec<i32> {
        let mut nodes = self.cluster.nodes();
        nodes.retain(|(_, node)| {
            let directories = node.broker().store.directories();
            directories.iter().any(|directory| directory.health == DirectoryHealth::SlowSync)
        });
        nodes.into_iter().map(|(id, _)| id).collect()
    }

    fn until_fenced(&mut self, id: BrokerId, limit: Duration) -> Result<(), String> {
        self.until(&format!("broker {id} to be fenced"), limit, |run| {
            let image = run.cluster.newest_image();
            image.is_some_and(|image| image.broker(id).is_some_and(|broker| broker.fenced))
        })?;
        event!("broker {id} is fenced");
        Ok(())
    }

    fn roles(&self) -> Roles {
        let Some(image) = self.cluster.newest_image() else { return Roles::new() };
        let partitions = image.partitions().filter(|(id, _)| is_of_workload(&image, *id));
        let roles = partitions.map(|(id, partition)| {
            let isr = partition.isr.iter().copied().collect();
            (id, (partition.leader, partition.leader_epoch, isr))
        });
        roles.collect()
    }

    /// The roles once the load runs.
    fn steady_roles(&mut self) -> Result<Roles, String> {
        self.progress(HEALING)?;
        Ok(self.roles())
    }

    /// Lets time pass, in which the roles must not change. A fenced broker would leave the ISRs.
    fn keep(&mut self, roles: &Roles, span: Duration) -> Result<(), String> {
        let end = self.cluster.now + span;
        self.until("time to pass", span, |run| run.cluster.now >= end || run.roles() != *roles)?;
        match self.roles() {
            now if now == *roles => Ok(()),
            now => Err(format!("leaders or ISRs changed from\n{roles:?}\nto\n{now:?}")),
        }
    }
}

//! The cluster under test.

use std::collections::BTreeMap;
use std::future::Future;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures::future::BoxFuture;
use millrace_host::{Host, Tasks};
use millrace_metadata::decide::{self, Registration};
use millrace_metadata::{Decision, Image, Record, Resource};
use millrace_model::liveness::QuorumTimes;
use millrace_model::{
    BrokerId, DirectoryId, ImageVersion, Incarnation, NodeAddress, PartitionId, Uuid, Voter,
};
use millrace_quorum::{
    Bootstrap, ControllerSession, DecideError, ForwardError, ForwardHandler, Forwarded, Quorum,
    QuorumError, QuorumOptions, Timing,
};
use millrace_rpc::{NodeIdentity, PeerChannels, PeerServer};
use tempfile::TempDir;
use tokio::runtime::Runtime;
use tokio::sync::watch;

use crate::power::Power;

pub const CLUSTER: &str = "cluster-under-test";

/// The file in which a voter keeps the counters that reveal an older copy.
pub const COUNTERS: &str = "quorum-counters";

/// Longest any test waits for a state.
pub const PATIENCE: Duration = Duration::from_secs(60);

/// Answers forwarded requests with the name of the node and what was asked.
struct Echo(BrokerId, std::sync::OnceLock<Quorum>);

impl ForwardHandler for Echo {
    fn handle(
        &self,
        request: Forwarded,
    ) -> BoxFuture<'_, Result<(Bytes, ImageVersion), ForwardError>> {
        Box::pin(async move {
            let quorum = self.1.get().ok_or(ForwardError::NoController)?;
            let value = String::from_utf8(request.body.to_vec()).unwrap();
            let name = format!("forwarded-by-{}", request.client_id);
            let version = set(quorum, &name, &value).await.map_err(|error| match error {
                DecideError::NotController { .. } => ForwardError::NoController,
                other => ForwardError::Unconfirmed(other.to_string()),
            })?;
            Ok((Bytes::from(format!("done by {}", self.0)), version))
        })
    }
}

/// Sets a cluster-wide setting of no meaning, on the active controller.
pub async fn set(quorum: &Quorum, name: &str, value: &str) -> Result<ImageVersion, DecideError> {
    let record = Record::Config {
        resource: Resource::cluster(),
        name: name.to_owned(),
        value: Some(value.to_owned()),
    };
    let deadline = tokio::time::Instant::now() + Duration::from_secs(5);
    let decide =
        move |_: &Image, _: &mut _, _| Decision { records: vec![record.clone()], reply: () };
    quorum.decide(deadline, decide).await.map(|((), version)| version)
}

pub struct Node {
    pub id: i32,
    pub quorum: Quorum,
    pub runtime: Option<Runtime>,
    metadata: Background,
    power: Arc<Power>,
    is_deaf: watch::Sender<bool>,
    pub incarnation: Incarnation,
}

/// A runtime that does not wait for its threads when it is dropped.
struct Background(Option<Runtime>);

impl Drop for Background {
    fn drop(&mut self) {
        self.0.take().unwrap().shutdown_background();
    }
}

fn one_thread() -> Runtime {
    tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap()
}

/// How nodes know of the quorum.
#[derive(Clone, Copy, PartialEq)]
pub enum Knowing {
    /// `controller.quorum.voters` on every node.
    Voters,
    /// `controller.quorum.bootstrap.servers` on every node; the controllers were formatted with
    /// `--initial-controllers`, or with `--standalone` where there is one.
    BootstrapServers,
}

/// A node that stands still, as after SIGSTOP: its sockets stay open.
pub struct Frozen {
    _thaw: std::sync::mpsc::Sender<()>,
}

pub struct Cluster {
    folders: Vec<TempDir>,
    directories: Vec<DirectoryId>,
    /// What the controllers were formatted with.
    pub formatted: Vec<DirectoryId>,
    pub knowing: Knowing,
    pub ports: Vec<u16>,
    voters: usize,
    pub nodes: Vec<Option<Node>>,
    pub times: QuorumTimes,
    pub timing: Timing,
    /// The number and the cluster id of nodes that are not who they should be.
    pub impostors: BTreeMap<i32, (i32, &'static str)>,
    /// Changes the options of each node that starts.
    pub adjust: Box<dyn Fn(&mut QuorumOptions) + Sync>,
    incarnations: u8,
}

impl Cluster {
    /// A cluster of nodes 1, 2, ...: the first `voters` are controllers. None runs yet.
    pub fn new(voters: usize, all: usize) -> Cluster {
        let directories: Vec<_> = (0..all).map(|n| DirectoryId(Uuid([n as u8 + 1; 16]))).collect();
        Cluster {
            folders: (0..all).map(|_| tempfile::tempdir().unwrap()).collect(),
            formatted: directories.clone(),
            directories,
            knowing: Knowing::Voters,
            ports: (0..all).map(|_| millrace_testkit::ports::free()).collect(),
            voters,
            nodes: (0..all).map(|_| None).collect(),
            times: QuorumTimes::SHORTEST,
            // A copy then stays too recent for the counters to reveal it, however slowly a test runs.
            timing: Timing { counter_interval: 10 * PATIENCE, ..Timing::default() },
            impostors: BTreeMap::new(),
            adjust: Box::new(|_| {}),
            incarnations: 0,
        }
    }

    pub fn started(voters: usize, all: usize) -> Cluster {
        let mut cluster = Cluster::new(voters, all);
        cluster.start_all();
        cluster
    }

    /// Like [`Cluster::started`], but no session ends by its timeout within [`PATIENCE`]. So a state that
    /// the cluster reaches has not waited for one. The simulation asserts the times.
    pub fn with_endless_sessions(voters: usize, all: usize) -> Cluster {
        let mut cluster = Cluster::new(voters, all);
        cluster.adjust = Box::new(|options| options.session_timeout = 10 * PATIENCE);
        cluster.start_all();
        cluster
    }

    pub fn start_all(&mut self) {
        for id in 1..=self.nodes.len() as i32 {
            self.start(id).unwrap();
        }
    }

    pub fn place(&self, id: i32) -> NodeAddress {
        NodeAddress { host: "127.0.0.1".into(), port: self.ports[id as usize - 1] }
    }

    pub fn folder(&self, id: i32) -> PathBuf {
        self.folders[id as usize - 1].path().to_owned()
    }

    pub fn directory(&self, id: i32) -> DirectoryId {
        self.directories[id as usize - 1]
    }

    pub fn start(&mut self, id: i32) -> Result<(), QuorumError> {
        self.incarnations += 1;
        let incarnation = Incarnation(Uuid([self.incarnations; 16]));
        let runtime = one_thread();
        let metadata = one_thread();
        let tasks = Tasks::on(runtime.handle().clone());
        let power = Arc::new(Power::default());
        let host = Host {
            disk: power.disk(),
            fatal: Arc::new(|why| tracing::error!("the process exits immediately: {why}")),
            metadata: Tasks::on(metadata.handle().clone()),
            ..Host::real(tasks.clone(), tasks)
        };
        let metadata = Background(Some(metadata));
        let (number, cluster) = self.impostors.get(&id).copied().unwrap_or((id, CLUSTER));
        let identity = NodeIdentity {
            cluster_id: cluster.into(),
            node: BrokerId(number),
            directory: self.directories[id as usize - 1],
            incarnation,
        };
        let echo = Arc::new(Echo(BrokerId(id), std::sync::OnceLock::new()));
        let mut options = self.options(id, &identity, &host, echo.clone());
        (self.adjust)(&mut options);
        let (is_deaf, deafness) = watch::channel(false);
        let starting = async {
            let quorum = Quorum::start(options).await?;
            let server = PeerServer::new(identity, quorum.routes());
            let place = self.place(id);
            let mut listener = loop {
                // A killed node's sockets may close a moment later.
                match host.network.listen(&place.host, place.port).await {
                    Ok(listener) => break listener,
                    Err(_) => tokio::time::sleep(Duration::from_millis(2)).await,
                }
            };
            let tasks = host.control.clone();
            tokio::spawn(async move {
                while let Ok(stream) = listener.accept().await {
                    let server = server.clone();
                    let serving = tasks.clone();
                    let mut deafness = deafness.clone();
                    tasks.spawn(async move {
                        let mut connection = std::pin::pin!(server.serve(stream, &serving));
                        let deaf = async { deafness.wait_for(|deaf| *deaf).await.is_ok() };
                        tokio::select! {
                            biased;
                            true = deaf => std::future::pending().await,
                            _ = &mut connection => {}
                        }
                    });
                }
            });
            Ok::<_, QuorumError>(quorum)
        };
        let quorum = runtime.block_on(starting)?;
        echo.1.set(quorum.clone()).ok().unwrap();
        self.nodes[id as usize - 1] = Some(Node {
            id,
            quorum,
            runtime: Some(runtime),
            metadata,
            power,
            is_deaf,
            incarnation,
        });
        Ok(())
    }

    fn options(
        &self,
        id: i32,
        identity: &NodeIdentity,
        host: &Host,
        forward: Arc<dyn ForwardHandler>,
    ) -> QuorumOptions {
        let is_controller = id <= self.voters as i32;
        let by_servers = self.knowing == Knowing::BootstrapServers;
        let formatted = |id: i32| self.formatted[id as usize - 1];
        let voters = (1..=self.voters as i32).map(|id| Voter {
            id: BrokerId(id),
            place: self.place(id),
            directory: by_servers.then(|| formatted(id)),
        });
        // Formatted anew, it knows nothing of the initial controllers.
        let knows_voters = !by_servers || (is_controller && formatted(id) == identity.directory);
        QuorumOptions {
            voters: voters.filter(|_| knows_voters).collect(),
            bootstrap_servers: (1..=self.voters as i32)
                .filter(|_| by_servers)
                .map(|id| self.place(id))
                .collect(),
            is_controller,
            auto_join: false,
            place: self.place(id),
            metadata_dir: self.folder(id),
            log_dirs: Vec::new(),
            host: host.clone(),
            channels: PeerChannels::new(identity.clone(), host.clone()),
            times: self.times,
            timing: self.timing.clone(),
            session_timeout: Duration::from_millis(1000),
            heartbeat_interval: Duration::from_millis(100),
            balance: None,
            bootstrap: Bootstrap {
                needs_secret: false,
                features: vec![("metadata.version".into(), 30)],
                settings: vec![],
                users: vec![],
            },
            registration: None,
            forward,
        }
    }

    /// As kill -9: sockets close, nothing is said.
    pub fn kill(&mut self, id: i32) {
        let mut node = self.nodes[id as usize - 1].take().unwrap();
        node.runtime.take().unwrap().shutdown_background();
        node.power.cut();
    }

    /// As SIGSTOP, until what is returned is dropped.
    pub fn freeze(&self, id: i32) -> Frozen {
        Cluster::block(self.node(id).runtime.as_ref().unwrap())
    }

    /// No call reaches the node any more, and no connection to it breaks. Its own calls still work.
    pub fn deafen(&self, id: i32) {
        self.node(id).is_deaf.send_replace(true);
    }

    /// The node decides and applies nothing, until what is returned is dropped.
    pub fn freeze_metadata(&self, id: i32) -> Frozen {
        Cluster::block(self.node(id).metadata.0.as_ref().unwrap())
    }

    fn block(runtime: &Runtime) -> Frozen {
        let (sender, thaw) = std::sync::mpsc::channel();
        let (frozen, is_frozen) = std::sync::mpsc::channel();
        // It has but one worker.
        runtime.spawn(async move {
            frozen.send(()).unwrap();
            let _ = thaw.recv();
        });
        is_frozen.recv().unwrap();
        Frozen { _thaw: sender }
    }

    /// Creates a topic of one partition; the first of these brokers leads it.
    pub fn create_topic(&self, controller: i32, name: &str, replicas: &[i32]) {
        let topic = decide::NewTopic {
            name: name.to_owned(),
            partitions: -1,
            replication_factor: -1,
            assignments: vec![(0, replicas.iter().copied().map(BrokerId).collect())],
            configs: Vec::new(),
        };
        let defaults = decide::TopicDefaults { partitions: 1, replication_factor: 1 };
        let quorum = self.quorum(controller).clone();
        let creating = async move {
            let deadline = tokio::time::Instant::now() + Duration::from_secs(5);
            let decide = move |image: &Image, _: &mut _, _| {
                let mut seed = u64::from(crc32c::crc32c(topic.name.as_bytes()));
                let mut random = || {
                    seed += 1;
                    seed
                };
                let topics = std::slice::from_ref(&topic);
                decide::create_topics(
                    image,
                    &decide::AnyConfig,
                    topics,
                    defaults,
                    false,
                    &mut random,
                )
            };
            quorum.decide(deadline, decide).await
        };
        // It may exist, from an attempt whose confirmation was lost.
        let _ = self.on(controller, creating);
        until("the topic", || self.leader_of(controller, name));
    }

    /// Who leads a topic's first partition, as a node knows it.
    pub fn leader_of(&self, seen_by: i32, topic: &str) -> Option<i32> {
        let image = self.quorum(seen_by).image();
        let topic = image.topic_named(topic)?.id;
        let partition = image.partition(PartitionId { topic, index: 0 })?;
        partition.leader.map(BrokerId::get)
    }

    /// Empties a stopped node's disk; what is formatted anew has another directory id.
    pub fn wipe(&mut self, id: i32) {
        self.folders[id as usize - 1] = tempfile::tempdir().unwrap();
        let first = &mut self.directories[id as usize - 1].0.0[0];
        *first = first.wrapping_add(100);
    }

    pub fn node(&self, id: i32) -> &Node {
        self.nodes[id as usize - 1].as_ref().unwrap()
    }

    pub fn quorum_if_running(&self, id: i32) -> Option<&Quorum> {
        let node = self.nodes[id as usize - 1].as_ref();
        node.map(|node| &node.quorum)
    }

    /// Every file of the quorum on the disks except the counters, with its length and when it was last written.
    pub fn contents_of_disks(&self) -> Vec<(PathBuf, u64, std::time::SystemTime)> {
        let folders = (1..=self.nodes.len() as i32).map(|id| self.folder(id));
        let files = folders.flat_map(|folder| {
            let quorums = folder.join("__millrace_metadata");
            std::fs::read_dir(quorums).unwrap().filter_map(|file| {
                let file =
                    file.ok().filter(|file| !file.path().to_string_lossy().contains(COUNTERS))?;
                // A temporary file may be gone by now.
                let metadata = file.metadata().ok()?;
                Some((file.path(), metadata.len(), metadata.modified().unwrap()))
            })
        });
        let mut files: Vec<_> = files.collect();
        files.sort();
        files
    }

    pub fn quorum(&self, id: i32) -> &Quorum {
        &self.node(id).quorum
    }

    pub fn running(&self) -> impl Iterator<Item = &Node> {
        self.nodes.iter().flatten()
    }

    /// The active controller, once there is exactly one that the others of `among` follow.
    pub fn wait_for_controller(&self) -> i32 {
        until("a controller", || {
            let mut active = self.running().filter(|node| node.quorum.is_active());
            let id = active.next()?.id;
            let agreed = self.running().all(|node| node.quorum.leader() == Some(BrokerId(id)));
            (active.next().is_none() && agreed).then_some(id)
        })
    }

    /// A node that is not this one and runs.
    pub fn another(&self, not: i32) -> i32 {
        self.running().map(|node| node.id).find(|id| *id != not).unwrap()
    }

    pub fn on<T: Send + 'static>(
        &self,
        id: i32,
        work: impl Future<Output = T> + Send + 'static,
    ) -> T {
        let runtime = self.node(id).runtime.as_ref().unwrap();
        let limited = async { tokio::time::timeout(PATIENCE, work).await };
        runtime.block_on(limited).expect("it takes too long")
    }

    /// Sets these cluster-wide settings to values of this length, in one decision.
    pub fn set_long(
        &self,
        id: i32,
        names: std::ops::Range<usize>,
        bytes: usize,
    ) -> Result<ImageVersion, DecideError> {
        let quorum = self.quorum(id).clone();
        let records: Vec<Record> = names
            .map(|name| Record::Config {
                resource: Resource::cluster(),
                name: format!("long-{name}"),
                value: Some("v".repeat(bytes)),
            })
            .collect();
        let deadline = tokio::time::Instant::now() + PATIENCE;
        let decide =
            move |_: &Image, _: &mut _, _| Decision { records: records.clone(), reply: () };
        self.on(id, async move { quorum.decide(deadline, decide).await }).map(|((), v)| v)
    }

    pub fn set(&self, id: i32, name: &str, value: &str) -> Result<ImageVersion, DecideError> {
        let quorum = self.quorum(id).clone();
        let name = name.to_owned();
        let value = value.to_owned();
        self.on(id, async move { set(&quorum, &name, &value).await })
    }

    /// Sets it on whichever node is the controller, until it is confirmed.
    pub fn confirm(&self, name: &str, value: &str) {
        until("a confirmation", || {
            let controller = self.wait_for_controller();
            self.set(controller, name, value).ok()
        });
    }

    pub fn get(&self, id: i32, name: &str) -> Option<String> {
        let image = self.quorum(id).image();
        image.config(&Resource::cluster(), name).map(str::to_owned)
    }

    /// Waits until every running node's image holds this setting.
    pub fn wait_for_setting(&self, name: &str, value: &str) {
        for node in self.running() {
            until(&format!("{name} on node {}", node.id), || {
                (self.get(node.id, name).as_deref() == Some(value)).then_some(())
            });
        }
    }

    pub fn register(&self, id: i32) -> ControllerSession {
        let node = self.node(id);
        let registration = Registration {
            id: BrokerId(id),
            cluster_id: CLUSTER.into(),
            incarnation: node.incarnation,
            listeners: Vec::new(),
            rack: None,
            features: millrace_metadata::FeatureRange::supported(),
            directories: vec![DirectoryId(Uuid([id as u8; 16]))],
            has_offline_directories: false,
            node_listener: None,
            file_defaults: Default::default(),
            clean_shutdown_epoch: None,
            is_sealed: false,
            logs: Default::default(),
        };
        let (reconciled, versions) = tokio::sync::watch::channel(None);
        let mut images = node.quorum.images();
        images.mark_changed();
        node.runtime.as_ref().unwrap().spawn(async move {
            while images.changed().await.is_ok() {
                reconciled.send_replace(Some(images.borrow().version()));
            }
        });
        node.quorum.start_session(
            registration,
            versions,
            Box::new(Default::default),
            Box::new(|| None),
        )
    }

    /// Whether `of` is fenced, as node `seen_by` knows it.
    pub fn is_fenced(&self, seen_by: i32, id: i32) -> Option<bool> {
        self.quorum(seen_by).image().broker(BrokerId(id)).map(|broker| broker.fenced)
    }

    /// Waits until every running node's image holds the registration of this session, unfenced.
    pub fn wait_for_serving(&self, id: i32, session: &ControllerSession) {
        for node in self.running() {
            until(&format!("broker {id} to serve, seen by {}", node.id), || {
                let image = node.quorum.image();
                let broker = image.broker(BrokerId(id))?;
                (Some(broker.epoch) == session.epoch() && !broker.fenced).then_some(())
            });
        }
    }

    pub fn wait_for_fenced(&self, seen_by: i32, id: i32, fenced: bool) {
        until(&format!("broker {id} fenced: {fenced}"), || {
            (self.is_fenced(seen_by, id) == Some(fenced)).then_some(())
        });
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        for node in &mut self.nodes {
            if let Some(runtime) = node.as_mut().and_then(|node| node.runtime.take()) {
                runtime.shutdown_background();
            }
        }
    }
}

/// Looks again and again until there is something.
pub fn until<T>(what: &str, mut look: impl FnMut() -> Option<T>) -> T {
    let end = Instant::now() + PATIENCE;
    loop {
        if let Some(found) = look() {
            return found;
        }
        assert!(Instant::now() < end, "waited too long for {what}");
        std::thread::sleep(Duration::from_millis(2));
    }
}

/// What all nodes of this process have logged.
static LOG: std::sync::Mutex<String> = std::sync::Mutex::new(String::new());

struct LogWriter;

impl std::io::Write for LogWriter {
    fn write(&mut self, line: &[u8]) -> std::io::Result<usize> {
        let text = String::from_utf8_lossy(line);
        if std::env::var_os("RUST_LOG").is_some() {
            print!("{text}");
        }
        LOG.lock().unwrap().push_str(&text);
        Ok(line.len())
    }

    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}

/// Keeps what the nodes log, and prints it where `RUST_LOG` is set.
pub fn trace() {
    let filter = tracing_subscriber::EnvFilter::try_from_default_env()
        .unwrap_or_else(|_| tracing_subscriber::EnvFilter::new("info,openraft=off"));
    let subscriber = tracing_subscriber::fmt().with_env_filter(filter).with_ansi(false);
    let _ = subscriber.with_writer(|| LogWriter).try_init();
}

/// Set in a process that runs a single test.
const ALONE_VARIABLE: &str = "MILLRACE_TEST_ALONE";

/// Runs the calling test in a new process, and returns true. In that process, it returns false.
///
/// A test that reads the log begins with it. All nodes of a process share the log and the limit on repeated lines,
/// so another test could write or suppress the line that it waits for.
pub fn passed_in_own_process() -> bool {
    if std::env::var_os(ALONE_VARIABLE).is_some() {
        return false;
    }
    let test = std::thread::current();
    let mut program = std::process::Command::new(std::env::current_exe().unwrap());
    program.args(["--exact", test.name().unwrap()]).env(ALONE_VARIABLE, "1");
    let output = program.output().unwrap();
    let report = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    assert!(output.status.success() && report.contains("1 passed"), "{report}");
    true
}

/// The lines logged so far that contain all of these texts.
pub fn logged(texts: &[&str]) -> Vec<String> {
    assert!(std::env::var_os(ALONE_VARIABLE).is_some(), "begin with passed_in_own_process");
    let log = LOG.lock().unwrap();
    let lines = log.lines().filter(|line| texts.iter().all(|text| line.contains(text)));
    lines.map(str::to_owned).collect()
}

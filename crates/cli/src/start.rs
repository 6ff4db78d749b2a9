//! `millrace start`: runs one node until it is asked to stop.

mod pool;

use std::path::PathBuf;
use std::time::Duration;

use clap::{ArgAction, Args};
use millrace_config::Config;
use millrace_data_path::telemetry::logging;
use millrace_host::network::is_loopback;
use millrace_host::{Backoff, Capacity, log_group};
use millrace_model::BrokerId;
use millrace_server::broker::encryption::check_without_keys;
use millrace_server::broker::upgrade_gate;
use millrace_server::{Broker, Host};
use tokio::signal::unix::{SignalKind, signal};

use self::pool::Pool;
use crate::{daemon, dev, encryption, memory, node_config, systemd};
use millrace_command_support::failure::Failure;

/// The pauses between the lines that say what a start waits for.
const WAIT_NOTICES: Backoff = Backoff::doubling(Duration::from_secs(5), Duration::from_secs(60));

/// Start a node: a broker, a controller, or both.
#[derive(Args, Debug)]
pub struct StartArgs {
    /// Its properties; without a file, those of the environment (KAFKA_NODE_ID for node.id), and
    /// without these, a cluster of one
    #[arg(value_name = "FILE")]
    properties: Option<PathBuf>,
    /// Override a property of the file
    #[arg(long = "override", value_name = "NAME=VALUE", action = ArgAction::Append)]
    overrides: Vec<String>,
    /// Do not start if `millrace dev`, which starts this node, has ended meanwhile
    #[arg(long, hide = true)]
    needs_dev: bool,
    /// Tell the script that was called with -daemon when the ports and directories are open
    #[arg(long, hide = true)]
    report_to_launcher: bool,
}

/// Runs the command. Heartbeats and elections have a thread of their own, so that no load delays them.
pub fn run(args: &StartArgs) -> Result<(), Failure> {
    let control = Pool::single("control")?;
    let loading = async {
        node_config::load_by(Config::load_for_start, args.properties.as_deref(), &args.overrides)
    };
    let (mut config, mut warnings) = control.runtime.block_on(loading)?;
    if config.listeners.iter().any(|endpoint| !is_loopback(&endpoint.host)) {
        warnings.extend(config.listener_warnings());
    }
    config.capacity = Capacity::of_this_process();
    logging::begin(&config.settings, std::env::var("RUST_LOG").ok().as_deref());
    let data = Pool::data(&config)?;
    let metadata = Pool::single("metadata")?;
    let reconciler = Pool::single("reconcile")?;
    let service = Pool::single("service")?;
    service.tasks.spawn(log_group::summarize());
    for warning in warnings {
        tracing::warn!("{warning}");
    }
    let _membership = match &args.properties {
        Some(properties) => dev::member::join(properties, config.node_id, args.needs_dev)?,
        None => None,
    };
    raise_open_files();
    let host = Host {
        metadata: metadata.tasks.clone(),
        reconciler: reconciler.tasks.clone(),
        service: service.tasks.clone(),
        ..Host::real(data.tasks.clone(), control.tasks.clone())
    };
    let sleepers = [metadata.tasks.clone(), reconciler.tasks.clone()];
    service.tasks.spawn(memory::give_back_at_rest(sleepers));
    // The main thread is in no pool, and would keep what the command line has needed.
    memory::give_back();
    let done = control.runtime.block_on(serve(config, host, args));
    log_group::finish();
    for pool in [data, service, reconciler, metadata, control] {
        pool.runtime.shutdown_background();
    }
    done
}

async fn serve(mut config: Config, mut host: Host, args: &StartArgs) -> Result<(), Failure> {
    let mut interrupted = signal(SignalKind::interrupt())?;
    let mut terminated = signal(SignalKind::terminate())?;
    let node = config.node_id;
    let is_broker = config.is_broker;
    crate::console::check_before_start(&mut config, &host).await;
    crate::gateways::check_before_start(&mut config, &host).await;
    let metadata = config.metadata_log_dir.clone();
    let _while_starting = encryption::hold_node(&metadata)?;
    check_without_keys(&config, &*host.disk).map_err(|error| Failure::new(error.0))?;
    // A script that starts the nodes one after the other must not wait with this one.
    let mut reports_to_launcher = args.report_to_launcher;
    let mut report_start = || {
        if std::mem::take(&mut reports_to_launcher) {
            daemon::report_start();
        }
    };
    let on_wait = || {
        systemd::notify("STATUS=waiting for a majority of the controllers to run this version");
        report_start();
    };
    tokio::select! {
        biased;
        _ = interrupted.recv() => return Ok(()),
        _ = terminated.recv() => return Ok(()),
        passed = upgrade_gate::pass(&config, &mut host, on_wait) => {
            passed.map_err(|error| Failure::new(error.to_string()))?;
        }
    }
    let broker =
        Broker::start(config, host).await.map_err(|error| Failure::new(error.to_string()))?;
    // A first start has only now made the directory.
    let _while_running = encryption::hold_node(&metadata)?;
    let services = async {
        let console = crate::console::start(&broker).await?;
        Ok::<_, Failure>((console, crate::gateways::start(&broker).await?))
    };
    let _services = match services.await {
        Ok(services) => services,
        Err(failure) => {
            broker.stop().await;
            return Err(failure);
        }
    };
    report_start();
    let failed = tokio::select! {
        biased;
        _ = interrupted.recv() => None,
        _ = terminated.recv() => None,
        error = run_until_failure(&broker, node, is_broker) => Some(error),
    };
    if let Some(error) = failed {
        return Err(Failure::new(error));
    }
    tracing::info!("stopping");
    systemd::notify("STOPPING=1\nSTATUS=stopping");
    tokio::select! {
        biased;
        () = broker.stop() => tracing::info!("stopped"),
        // A second interrupt ends the node at once.
        _ = interrupted.recv() => tracing::warn!("stopped at once"),
    }
    Ok(())
}

/// Tells the operator and systemd how far the node has started, and returns the reason if the node fails.
async fn run_until_failure(broker: &Broker, node: BrokerId, is_broker: bool) -> String {
    systemd::notify("STATUS=waiting for a majority of the controllers");
    if becomes_ready(broker).await {
        announce(node, is_broker);
        systemd::notify("STATUS=serving clients; replicas are catching up");
        tokio::select! {
            biased;
            _ = broker.wait() => {}
            () = broker.caught_up() => systemd::notify("READY=1\nSTATUS=serving clients"),
        }
    }
    broker.wait().await.to_string()
}

/// Waits until the node serves clients or has failed, and meanwhile logs what it waits for.
async fn becomes_ready(broker: &Broker) -> bool {
    let mut pauses = WAIT_NOTICES;
    loop {
        match tokio::time::timeout(pauses.advance(), broker.ready()).await {
            Ok(outcome) => return outcome.is_ok(),
            Err(_) => tracing::info!("the start waits for {}", broker.awaited()),
        }
    }
}

/// Logs the lines of Kafka that scripts and Testcontainers wait for.
fn announce(node: BrokerId, is_broker: bool) {
    if is_broker {
        tracing::info!("The broker has been unfenced. Transitioning from RECOVERY to RUNNING.");
        tracing::info!("[KafkaServer id={node}] started (kafka.server.KafkaServer)");
    }
    tracing::info!("[KafkaRaftServer nodeId={node}] Kafka Server started");
}

/// Raises the limit of open files to the most that the system allows. The budgets count on that.
pub fn raise_open_files() {
    use rustix::process::{Resource, getrlimit, setrlimit};
    let mut limit = getrlimit(Resource::Nofile);
    limit.current = if cfg!(target_os = "macos") {
        // The hard limit is usually "unlimited" there, which the soft limit may not be.
        let needed = Capacity::of_this_process().open_files as u64;
        limit.current.map(|current| current.max(needed))
    } else {
        limit.maximum
    };
    if let Err(error) = setrlimit(Resource::Nofile, limit) {
        tracing::warn!(%error, "cannot raise the limit of open files");
    }
}

//! The startup sequence: opens and locks the store, recovers the tree, opens a member's ports, and starts the threads.
//!
//! **Not here**: checking that the log and snapshots are complete ([`corral_engine::history`]); the threads
//! ([`super::server::Server`]).

#![expect(clippy::disallowed_methods, reason = "the duration of the recovery is only logged")]

use super::banner::{self, Described, TreeSize};
use super::dedicated;
use super::moving_port::is_local;
use super::peers::handshake::PeerHandshake;
use super::peers::ports::Ports;
use super::pinning::Pinning;
use super::security;
use super::server::{Opened, Server};
use crate::admin::environment::{environment, log_storage, user_name};
use crate::admin::report::ServerInfo;
use crate::auth::certificates;
use crate::auth::logins;
use crate::cli::logging;
use crate::config::Config;
use crate::config::processors::listed;
use crate::membership_store::MembershipStore;
use crate::requests::audit::log_server;
use crate::storage::restore_progress;
use crate::storage::risks;
use crate::storage::store::Store;
use crate::storage::unclean_shutdowns;
use crate::storage::volume_size;
use corral_engine::StorageError;
use corral_engine::disk::files::RealFiles;
use corral_engine::history::Inventory;
use corral_engine::history::epochs::Epochs;
use corral_engine::history::from_backup;
use corral_engine::history::restore::{Progress, Restored};
use corral_net::tls::TlsError;
use rand::{Rng, SeedableRng};
use rustix::thread::sched_getaffinity;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

/// Why a server did not start, as one line for the operator.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The data or log directory cannot be used, or its contents are damaged.
    #[error(transparent)]
    Store(#[from] StorageError),
    /// The certificates for TLS cannot be used.
    #[error(transparent)]
    Tls(#[from] TlsError),
    /// Clients or members cannot log in as configured.
    #[error("{0}")]
    Sasl(String),
    /// A member of an ensemble cannot open its ports for the other members.
    #[error("{0}")]
    Ports(String),
    /// The address cannot be used, or the operating system refuses another resource.
    #[error("{0}")]
    System(String),
}

/// Opens the store, recovers the tree, and starts the server's threads. Also returns the banner for the
/// operator.
///
/// # Errors
/// See [`StartError`].
pub fn start(config: Config) -> Result<(Server, String), StartError> {
    start_with(config, DroppedVoters::Warn)
}

/// What a start does if the configuration lacks voters that may have the only copies of acknowledged writes.
#[derive(Clone, Copy, Debug, Default)]
pub enum DroppedVoters {
    /// It logs a warning. ZooKeeper starts, too.
    #[default]
    Warn,
    /// It fails, and the error ends with this remedy.
    Refuse(&'static str),
}

impl DroppedVoters {
    fn apply(self, data_dir: &Path, why: &str) -> Result<(), StorageError> {
        if let DroppedVoters::Refuse(remedy) = self {
            return Err(StorageError::Refused { path: data_dir.to_owned(), why: format!("{why}; {remedy}") });
        }
        tracing::warn!("{}: {why}; keep the dropped servers stopped", data_dir.display());
        Ok(())
    }
}

/// Like [`start`], with a policy for a configuration that has dropped voters.
///
/// # Errors
/// See [`StartError`].
pub fn start_with(mut config: Config, dropped_voters: DroppedVoters) -> Result<(Server, String), StartError> {
    if let Some(user) = &mut config.access.audited_by {
        *user = user_name().into();
    }
    let user = config.access.audited_by.clone();
    let started = start_threads(config, dropped_voters);
    let result = if started.is_ok() { "success" } else { "failure" };
    user.into_iter().for_each(|user| log_server(&user, "serverStart", result));
    started
}

fn start_threads(mut config: Config, dropped_voters: DroppedVoters) -> Result<(Server, String), StartError> {
    let (certificates, peer_certificates) = (certificates::for_clients(&config)?, certificates::for_peers(&config)?);
    let mut warnings: Vec<String> = certificates.iter().flat_map(|it| it.warnings()).collect();
    warnings.extend(peer_certificates.iter().flat_map(|it| it.warnings()));
    let logins = logins::load(&config, &mut warnings).map_err(StartError::Sasl)?;
    logging::warn_of_settings(&warnings);
    let handshake = config.members.as_ref().map(|_| PeerHandshake::load(&config, peer_certificates.clone()));
    let handshake = handshake.transpose().map_err(StartError::Sasl)?;
    let mut store = Store::open(&config)?;
    let inventory = Inventory::read(store.history.layout())?;
    let mut membership = MembershipStore::plan(&inventory, &config).map_err(StorageError::from)?;
    membership.check_not_replaced(is_local).map_err(StorageError::from)?;
    membership.apply(&RealFiles)?;
    if logins.as_ref().is_some_and(|it| it.may_block) || handshake.as_ref().is_some_and(PeerHandshake::uses_kerberos) {
        logins::try_replay_cache(&config).map_err(StartError::Sasl)?;
    }
    risks::log(&config, &store.mode);
    config.host = dedicated::claim(&config.host, &store.history.layout().log_dir());
    let seed = rand::rngs::SmallRng::from_os_rng().random();
    let before = Instant::now();
    let (mut snapshot_read, mut log_progress) = (before, restore_progress::logger(store.history.layout().log_dir()));
    let restored = store.history.restore(seed, |progress| {
        if matches!(progress, Progress::Snapshot(..)) {
            snapshot_read = Instant::now();
        }
        log_progress(progress);
    })?;
    let snapshot_read_ms = (snapshot_read - before).as_millis() as u64;
    let Restored { tree, recovered, snapshot, .. } = &restored;
    let from = snapshot
        .as_ref()
        .map_or("an empty tree".to_owned(), |(path, nodes)| format!("{nodes} nodes of {}", path.display()));
    let ms = before.elapsed().as_millis() as u64;
    tracing::info!("restored in {ms} ms: {from}, then {} transactions of the log", recovered.records);
    if let Some((file, offset)) = &recovered.torn {
        tracing::info!(
            "the log ends at offset {offset} of {}; the bytes after it are an incomplete write, or left over from an \
             earlier use of the file",
            file.display()
        );
    }
    if config.snapshots.retain.is_some() {
        volume_size::check(store.history.layout(), store.segment_bytes);
    }
    if config.members.is_none()
        && Epochs::are_in(&config.data_dir)?
        && let Err(error) =
            store.history.epochs(recovered.last).and_then(|mut epochs| epochs.mark_standalone(recovered.last))
    {
        tracing::warn!("cannot record that this member's data runs standalone: {error}");
    }
    let described = Described::new(&config, &store);
    let size = TreeSize::new(tree, recovered);
    let members = config.members.as_ref();
    let own = members.zip(handshake).map(|(members, handshake)| {
        let dir = &config.data_dir;
        let was_member = Epochs::are_in(dir)? && from_backup::read(dir).is_none();
        let epochs = store.history.epochs(recovered.last)?;
        if was_member && epochs.current() > 0 {
            membership
                .check_voters(epochs.credentials(), tree.config().0)
                .or_else(|why| dropped_voters.apply(dir, &why.to_string()))?;
        }
        let ports = Ports::open(members, config.quorum_listen_on_all, config.port_retries);
        ports.map(|ports| (epochs, ports, handshake)).map_err(StartError::Ports)
    });
    let own = own.transpose()?;
    let unclean_ends = unclean_shutdowns::begin(&config.data_dir);
    let (restored_ms, replayed) = (ms, recovered.records);
    let info = ServerInfo { restored_ms, snapshot_read_ms, replayed, unclean_ends, ..info(&config, &store) };
    let pinning = Pinning::new(&config.host.processors, sched_getaffinity(None).unwrap_or_default());
    let opened = Opened { store, restored, own, certificates, peer_certificates, logins };
    let server = pinning
        .starting_threads(|| Server::start(config.clone(), pinning.clone(), opened, info, seed))
        .inspect_err(|_| unclean_shutdowns::end(&config.data_dir))
        .map_err(StartError::System)?;
    logging::warn_of_settings(
        security::open_snapshots(&config).filter(|_| banner::is_root_open(&config, &server)).as_slice(),
    );
    let banner = banner::banner(&config, &server, &described, &size);
    Ok((server, banner))
}

fn info(config: &Config, store: &Store) -> ServerInfo {
    let unlimited = |limit: Option<u32>| limit.unwrap_or(0).to_string();
    let port = |port: Option<u16>| port.map_or("-1".to_owned(), |port| port.to_string());
    let secure_port = config.tls.as_ref().and_then(|tls| tls.port.as_ref()).map(|(_, port)| *port);
    let mode = |dir: &PathBuf| dir.display().to_string();
    let host = &config.host;
    let mut conf = vec![
        ("clientPort", port(config.client_port)),
        ("secureClientPort", port(secure_port)),
        ("dataDir", mode(&config.data_dir)),
        ("dataLogDir", mode(&config.log_dir)),
        ("tickTime", config.tick_ms.to_string()),
        ("maxClientCnxns", unlimited(config.max_client_cnxns)),
        ("minSessionTimeout", config.min_session_timeout_ms.to_string()),
        ("maxSessionTimeout", config.max_session_timeout_ms.to_string()),
        ("clientPortListenBacklog", config.client_backlog.map_or("-1".to_owned(), |backlog| backlog.to_string())),
        ("serverId", config.server_id.to_string()),
    ];
    if let Some(members) = &config.members {
        let me = members.own_address();
        conf.extend([
            ("initLimit", config.init_limit.to_string()),
            ("syncLimit", config.sync_limit.to_string()),
            ("electionAlg", "3".to_owned()),
            ("electionPort", me.election_port.to_string()),
            ("quorumPort", me.quorum_port.to_string()),
            ("peerType", u8::from(me.is_observer).to_string()),
        ]);
    }
    conf.extend([
        ("coreThreads", host.core_threads.to_string()),
        ("replica.ownCore", host.replica_own_core.to_string()),
        (
            "cpu.pin",
            if host.processors.is_empty() { "off".to_owned() } else { listed(host.processors.iter().copied()) },
        ),
        ("cpu.busyPollUs", host.busy_poll.as_micros().to_string()),
        ("memory.lock", host.locks_memory.to_string()),
        ("log.io", config.log.io.to_string()),
        ("log.sync", config.log.sync.to_string()),
        ("log.pipelineDepth", config.log.pipeline_depth.to_string()),
        ("log.groupCommitDelayUs", config.log.group_commit_delay_us.to_string()),
    ]);
    let write_mode = format!("{}/{}", store.mode.io, store.mode.sync);
    ServerInfo {
        conf,
        settings: config.settings.clone(),
        members: config.members.clone(),
        snapshot_dir: store.history.layout().snapshot_dir(),
        segment_dir: store.history.layout().log_dir(),
        tick: Duration::from_millis(config.tick_ms.into()),
        command_path: config.http.command_path.clone(),
        data_dir: config.data_dir.clone(),
        log_dir: config.log_dir.clone(),
        environment: [environment(), log_storage(&store.history.layout().log_dir(), write_mode)].concat(),
        host: host.clone(),
        ..ServerInfo::default()
    }
}

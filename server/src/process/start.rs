//! The startup sequence: loads the credentials, recovers the data, opens the ports, applies the start plan, and starts
//! the threads.
//!
//! **Invariants**: the data is changed only after all checks have passed. No port is open while a tree is being loaded,
//! so clients and peers fail over instead of waiting.
//!
//! **Not here**: the checks of the data (`storage`); the threads (`super::server::Server`).

use super::banner::{self, Described};
use super::client_ports::listening::Listeners;
use super::dedicated;
use super::peers::handshake::PeerHandshake;
use super::peers::ports::Ports;
use super::pinning::Pinning;
use super::security;
use super::server::{Opened, Server};
use crate::admin::environment::{environment, log_storage, user_name};
use crate::admin::report::ServerInfo;
use crate::auth::certificates::{self, Certificates};
use crate::auth::{logins, session_secrets};
use crate::cli::logging;
use crate::config::Config;
use crate::config::FourLetterWords;
use crate::config::processors::listed;
use crate::storage::commit_point::{self, Responder};
use crate::storage::directories::nearest_existing;
use crate::storage::prepared::{Applied, Prepared, RecoveryTimes};
use crate::storage::risks;
use crate::storage::store::Store;
use crate::storage::unclean_shutdowns;
use crate::storage::volume_size;
use corral_engine::StorageError;
use corral_engine::history::History;
use corral_engine::history::epochs::Epochs;
use corral_engine::history::layout::LOG_DIR;
use corral_engine::history::restore::Restored;
use corral_machine::clients::session_passwords::SessionPasswords;
use corral_machine::clients::worker::LoginOptions;
use corral_machine::requests::audit::log_server;
use corral_net::tls::{PeerOptions, ServerOptions, TlsError};
use rand::RngExt;
use rustix::thread::sched_getaffinity;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

/// Why a server did not start, as one line for the operator.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The data or log directory cannot be used, or its contents are corrupt.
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
pub fn start(mut config: Config) -> Result<(Server, String), StartError> {
    if let Some(user) = &mut config.access.audited_by {
        *user = user_name().into();
    }
    let user = config.access.audited_by.clone();

    let started = start_threads(config);
    let result = if started.is_ok() { "success" } else { "failure" };
    if let Some(user) = user {
        log_server(&user, "serverStart", result);
    }
    started
}

fn start_threads(mut config: Config) -> Result<(Server, String), StartError> {
    let seed = rand::make_rng::<rand::rngs::SmallRng>().random();
    let credentials = Credentials::load(&config)?;
    config.host = dedicated::claim(&config.host, nearest_existing(&config.log_dir.join(LOG_DIR)));

    let responder = announce_to_backups(&config);
    let prepared = Prepared::new(&config, seed).map_err(StorageError::from)?;
    let sockets = Sockets::open(&config)?;
    credentials.check_replay_cache(&config)?;

    let (data, sockets) = apply_plan(&config, prepared, sockets)?;
    data.report(&config);

    // The start may have created the directory.
    let responder = responder.or_else(|| announce_to_backups(&config));
    serve(&config, credentials, data, sockets, responder, seed)
}

/// Makes the backups of a member wait for its commit point. A standalone server's log is all that they need.
fn announce_to_backups(config: &Config) -> Option<Responder> {
    config.members.as_ref()?;
    Responder::announce(&config.data_dir).ok()
}

struct Credentials {
    certificates: Option<Arc<Certificates<ServerOptions>>>,
    peer_certificates: Option<Arc<Certificates<PeerOptions>>>,
    logins: Option<LoginOptions>,
    session_passwords: SessionPasswords,
    /// Only for a member of an ensemble.
    handshake: Option<PeerHandshake>,
}

impl Credentials {
    fn load(config: &Config) -> Result<Credentials, StartError> {
        let certificates = certificates::for_clients(config)?;
        let peer_certificates = certificates::for_peers(config)?;

        let mut warnings: Vec<String> = certificates.iter().flat_map(|certificates| certificates.warnings()).collect();
        warnings.extend(peer_certificates.iter().flat_map(|certificates| certificates.warnings()));
        let logins = logins::load(config, &mut warnings).map_err(StartError::Sasl)?;
        let session_passwords = session_secrets::load(config).map_err(StartError::Sasl)?;
        logging::warn_of_settings(&warnings);

        let handshake = match config.members {
            Some(_) => Some(PeerHandshake::load(config, peer_certificates.clone()).map_err(StartError::Sasl)?),
            None => None,
        };
        Ok(Credentials { certificates, peer_certificates, logins, session_passwords, handshake })
    }

    /// Checks that Kerberos can write its replay cache. It can in a `dataDir` that this server is about to create.
    fn check_replay_cache(&self, config: &Config) -> Result<(), StartError> {
        let uses_kerberos = self.logins.as_ref().is_some_and(|logins| logins.may_block)
            || self.handshake.as_ref().is_some_and(PeerHandshake::uses_kerberos);

        if uses_kerberos && config.data_dir.is_dir() {
            logins::try_replay_cache(config).map_err(StartError::Sasl)?;
        }
        Ok(())
    }
}

/// The ports without which a server does not start.
struct Sockets {
    /// Only for a member of an ensemble.
    peers: Option<Ports>,
    clients: Listeners,
}

impl Sockets {
    fn open(config: &Config) -> Result<Sockets, StartError> {
        let open_ports = |members| Ports::open(members, config.quorum_listen_on_all, config.port_retries);
        let peers = config.members.as_ref().map(open_ports).transpose().map_err(StartError::Ports)?;

        let client_cores = config.host.core_threads - usize::from(config.host.replica_own_core);
        let clients = Listeners::open(config, client_cores).map_err(StartError::System)?;
        Ok(Sockets { peers, clients })
    }
}

/// The first phase that changes the data.
fn apply_plan(config: &Config, prepared: Prepared, sockets: Sockets) -> Result<(OpenedData, Sockets), StartError> {
    if !prepared.reloads_tree() {
        return Ok((OpenedData::open(config, prepared)?, sockets));
    }

    // The ports have proved to be available, and nobody should wait on them during the load.
    drop(sockets);
    let data = OpenedData::open(config, prepared)?;
    Ok((data, Sockets::open(config)?))
}

struct OpenedData {
    store: Store,
    restored: Restored,
    /// Only for a member of an ensemble.
    epochs: Option<Epochs>,
    times: RecoveryTimes,
}

impl OpenedData {
    fn open(config: &Config, prepared: Prepared) -> Result<OpenedData, StorageError> {
        let Applied { history, locks, restored, times } = prepared.apply(config)?;
        let epochs = open_epochs(config, &history, &restored)?;
        Ok(OpenedData { store: Store::new(config, history, locks)?, restored, epochs, times })
    }

    /// Logs what was recovered, and the risks of the storage.
    fn report(&self, config: &Config) {
        let Restored { recovered, snapshot, .. } = &self.restored;
        let from = match snapshot {
            Some((path, nodes)) => format!("{nodes} nodes of {}", path.display()),
            None => "an empty tree".to_owned(),
        };
        let ms = self.times.total.as_millis();
        tracing::info!("restored in {ms} ms: {from}, then {} transactions of the log", recovered.records);

        if let Some((file, offset)) = &recovered.torn {
            tracing::info!(
                "the log ends at offset {offset} of {}; the bytes after it are an incomplete write, or left over from \
                 an earlier use of the file",
                file.display()
            );
        }

        risks::log(config, &self.store.mode);
        if config.snapshots.retain.is_some() {
            volume_size::check(self.store.history.layout(), self.store.segment_bytes, config.frame_bytes_max.into());
        }
    }
}

/// Opens a member's epochs. A standalone server only records in those of a former member where it began to diverge.
fn open_epochs(config: &Config, history: &History, restored: &Restored) -> Result<Option<Epochs>, StorageError> {
    if config.members.is_some() {
        return history.epochs_for(restored).map(Some);
    }

    commit_point::withdraw(&config.data_dir);
    if let Err(error) = history.mark_standalone(restored.recovered.last) {
        tracing::warn!("cannot record that this member's data runs standalone: {error}");
    }
    Ok(None)
}

/// Starts the threads, and returns the server with its banner.
fn serve(
    config: &Config,
    credentials: Credentials,
    data: OpenedData,
    sockets: Sockets,
    responder: Option<Responder>,
    seed: u64,
) -> Result<(Server, String), StartError> {
    let Credentials { certificates, peer_certificates, logins, session_passwords, handshake } = credentials;
    let OpenedData { store, restored, epochs, times } = data;

    let described = Described::new(config, &store, &restored);
    let (unclean_ends, follows_unclean_end) = unclean_shutdowns::begin(&config.data_dir);
    let info = ServerInfo {
        restored_ms: times.total.as_millis() as u64,
        snapshot_read_ms: times.snapshot.as_millis() as u64,
        replayed: restored.recovered.records,
        unclean_ends,
        follows_unclean_end,
        ..info(config, &store)
    };

    let own = epochs.zip(sockets.peers).zip(handshake).map(|((epochs, ports), handshake)| (epochs, ports, handshake));
    let opened = Opened {
        store,
        restored,
        listeners: sockets.clients,
        own,
        certificates,
        peer_certificates,
        logins,
        session_passwords,
        responder,
    };
    let pinning = Pinning::new(&config.host.processors, sched_getaffinity(None).unwrap_or_default());
    let server = pinning
        .starting_threads(|| Server::start(config.clone(), pinning.clone(), opened, info, seed))
        .inspect_err(|_| unclean_shutdowns::end(&config.data_dir))
        .map_err(StartError::System)?;

    if banner::is_root_open(config, &server)
        && let Some(warning) = security::open_commands(config, &server.shared.session_passwords)
    {
        logging::warn_of_settings(&[warning]);
    }
    if let Some(warning) = security::open_words(config, &server.shared.session_passwords) {
        logging::warn_of_settings(&[warning]);
    }

    let banner = banner::banner(config, &server, &described);
    Ok((server, banner))
}

fn info(config: &Config, store: &Store) -> ServerInfo {
    let unlimited = |limit: Option<u32>| limit.unwrap_or(0).to_string();
    let port = |port: Option<u16>| port.map_or("-1".to_owned(), |port| port.to_string());
    let secure_port = config.tls.as_ref().and_then(|tls| tls.port.as_ref()).map(|(_, port)| *port);
    let path = |dir: &PathBuf| dir.display().to_string();
    let host = &config.host;

    let mut conf = vec![
        ("clientPort", port(config.client_port)),
        ("secureClientPort", port(secure_port)),
        ("dataDir", path(&config.data_dir)),
        ("dataLogDir", path(&config.log_dir)),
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
        ("memory.limitMb", (host.memory_limit() >> 20).to_string()),
        ("memory.lock", host.locks_memory.to_string()),
        ("log.io", config.log.io.to_string()),
        ("log.sync", config.log.sync.to_string()),
        ("log.pipelineDepth", config.log.pipeline_depth.to_string()),
        ("log.groupCommitDelayUs", config.log.group_commit_delay_us.to_string()),
    ]);

    let write_mode = format!("{}/{}", store.mode.io, store.mode.sync);
    ServerInfo {
        conf,
        enforces_quotas: config.rules.enforces_quotas,
        words_show_clients: config.words.allows(FourLetterWords::TOP),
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

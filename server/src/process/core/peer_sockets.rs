//! What `core-0` has for the other members: the election thread, the listener for learners, and everything that must
//! follow the membership.
//!
//! **Invariant**: a membership is durable before any address, allow-list or admin view follows it.
//!
//! **Not here**: when to listen and to dial ([`corral_zab`]).

use crate::membership_store::{Members, MembershipStore, is_same_list};
use crate::os::is_local;
use crate::process::client_ports::rebinding::ClientPorts;
use crate::process::peers::election::ElectionHandle;
use crate::process::peers::handshake::PeerHandshake;
use crate::process::peers::ports::{self, Ports};
use crate::process::peers::socket::PeerSocket;
use crate::process::state::{LINKS, ServerState};
use crate::settings::parsed::configured_members;
use corral_engine::StorageError;
use corral_engine::disk::files;
use corral_engine::history::epochs::Epochs;
use corral_machine::event_loop::PeerPort;
use corral_net::listener::Listener;
use corral_zab::precedes_recovery;
use corral_zab::roster::Credentials;
use corral_zab::{Configuration, Membership};
use mio::{Interest, Registry, Token};
use std::io::ErrorKind;
use std::net::SocketAddr;
use std::sync::Arc;

pub(super) struct PeerSockets {
    shared: Arc<ServerState>,
    pub(super) registry: Registry,
    pub(super) election: ElectionHandle,
    members: Members,
    /// Another server has taken over the id of this one.
    is_displaced: bool,
    files: MembershipStore,
    /// The members in the configuration at startup, or since this server has written a newer version there.
    configured: Option<Configuration>,
    client_ports: ClientPorts,
    /// The addresses of the quorum port, as startup has checked them. `None` after a reconfiguration has changed them.
    quorum: Option<Vec<SocketAddr>>,
    listener: Option<Listener>,
}

impl PeerSockets {
    pub(super) fn start(
        shared: &Arc<ServerState>,
        registry: Registry,
        members: Members,
        epochs: &Epochs,
        ports: Ports,
        handshake: PeerHandshake,
    ) -> Result<PeerSockets, String> {
        let mut files =
            MembershipStore::new(files::real(), &members, &shared.config.data_dir).with_config(&shared.config);
        // Once stored, the list from before a recovery would outrank the lines that the operator has yet to set.
        let is_outdated = !epochs.survivors().is_empty() && precedes_recovery(&members.membership, epochs.current());
        if shared.config.reconfig.is_some() && !is_outdated {
            files.resume(&members).map_err(|error| error.to_string())?;
        }

        let configured = configured_members(&shared.config.settings);
        shared.update_info(|info| info.is_member_list_stale = differs(configured.as_ref(), &members));

        Ok(PeerSockets {
            configured,
            shared: shared.clone(),
            registry,
            election: ElectionHandle::start(shared, &members, ports.election, handshake)?,
            files,
            client_ports: ClientPorts::new(shared, &members.own),
            is_displaced: false,
            members,
            quorum: Some(ports.quorum),
            listener: None,
        })
    }

    /// Appends these credentials to the votes from now on.
    pub(super) fn show_credentials(&mut self, credentials: &Credentials) {
        self.is_displaced = credentials.is_displaced(self.members.me);
        self.election.set_credentials(credentials);
    }

    /// Stores a membership, and makes this server act on it. The error for a membership that replaces this server ends
    /// the process.
    pub(super) fn store_membership(&mut self, membership: &Membership) -> Result<(), StorageError> {
        let on_all = self.shared.config.quorum_listen_on_all;
        if self.members.is_replaced_in(membership, is_local, on_all, self.is_displaced) {
            return Err(self.files.store_as_replaced(&self.members.changed_to(membership)));
        }

        let members = self.members.changed_on_host(membership, is_local);
        let before = self.files.configured_version();
        self.files.store(&members)?;
        if self.files.configured_version() > before {
            self.configured = Some(Configuration::clone(members.membership.committed()));
        }

        self.shared.config.hosts.replace(members.hosts());
        self.shared.update_info(|info| {
            info.set_members(&members);
            info.is_member_list_stale = differs(self.configured.as_ref(), &members);
        });

        if members.own.quorum_endpoints() != self.members.own.quorum_endpoints() {
            self.quorum = None;
        }
        self.shared.pinning.starting_threads(|| {
            self.client_ports.follow(&members.own);
            self.election.set_members(&members);
        });
        self.members = members;
        Ok(())
    }

    pub(super) fn listen(&mut self, port: Option<PeerPort>) -> Result<(), String> {
        self.listener = None;
        let Some(port) = port else { return Ok(()) };

        match self.open_listener(port) {
            Ok(listener) => self.listener = Some(listener),
            // A member that cannot lead must not win the next election, too.
            Err(error) if port == PeerPort::Quorum => return Err(error),
            Err(error) => tracing::error!(
                "{error}; this server is no observer master. Each member needs observerMasterPort on an address of its own"
            ),
        }
        Ok(())
    }

    fn open_listener(&self, port: PeerPort) -> Result<Listener, String> {
        let config = &self.shared.config;
        let mut addresses = match &self.quorum {
            Some(addresses) => addresses.clone(),
            None => ports::resolve(&self.members.own.quorum_endpoints(), config.quorum_listen_on_all)?,
        };
        if port == PeerPort::Observer
            && let Some(number) = config.observer_master_port
        {
            for address in &mut addresses {
                address.set_port(number);
            }
            addresses.dedup();
        }

        let failed = |error| format!("{}: cannot listen for learners: {error}", addresses[0]);
        let mut listener = Listener::new(&addresses, false, -1).map_err(failed)?;
        self.registry.register(&mut listener, Token(LINKS), Interest::READABLE).map_err(failed)?;
        Ok(listener)
    }

    pub(super) fn accept(&mut self) -> Option<(PeerSocket, SocketAddr)> {
        let PeerSockets { election, listener, .. } = self;
        let Some(listener) = listener else {
            // They have come too late.
            while election.next_learner().is_some() {}
            return None;
        };

        loop {
            if let Some(learner) = election.next_learner() {
                return Some(learner);
            }
            match listener.accept() {
                Ok((socket, remote)) => {
                    let _ = socket.set_nodelay(true);
                    corral_net::retransmission::shorten(&socket);
                    if let Some(learner) = election.receive(socket, remote) {
                        return Some(learner);
                    }
                }
                Err(error) if matches!(error.kind(), ErrorKind::Interrupted | ErrorKind::ConnectionAborted) => {}
                Err(error) if error.kind() == ErrorKind::WouldBlock => return None,
                Err(error) => {
                    tracing::warn!("cannot accept a learner: {error}");
                    return None;
                }
            }
        }
    }
}

fn differs(configured: Option<&Configuration>, members: &Members) -> bool {
    !configured.is_some_and(|configured| is_same_list(configured, members.membership.committed()))
}

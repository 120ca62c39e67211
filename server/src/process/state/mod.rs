//! The state that all threads of a server share. Each submodule is one kind of work that threads hand to each other
//! through it.
//!
//! **Invariant**: the first failure of any thread stops the server, and is the one that is reported.

pub(super) mod arrivals;
pub(super) mod background;
pub(super) mod background_activity;
pub(super) mod clock;
pub(super) mod core_calls;
mod health;
pub(super) mod lanes;
pub(super) mod leadership;
mod listeners;
mod listing_source;
pub(super) mod login_threads;
mod overview;
pub(super) mod placement;
pub(super) mod reports;
pub(super) mod shedding;
pub(super) mod tls_state;
pub(super) mod tree_surveys;
pub(super) mod word_replies;

use crate::admin::overview::Overview;
use crate::admin::report::ServerInfo;
use crate::admin::storage::StorageStats;
use crate::auth::certificates::Certificates;
use crate::config::Config;
use crate::process::pinning::Pinning;
use arrivals::Arrival;
use background_activity::BackgroundActivity;
use clock::Clock;
use core_calls::CoreCall;
use corral_machine::budget::LargeRequests;
use corral_machine::clients::session_passwords::SessionPasswords;
use corral_machine::clients::worker::LoginStepDone;
use corral_machine::event_loop::CoreExchange;
use corral_machine::replica::Now;
use corral_machine::traffic::namespaces::Names;
use corral_machine::traffic::sampler::Samples;
use corral_net::WakeUp;
use corral_net::listener::Listener;
use corral_net::tls::PeerOptions;
use crossbeam::queue::{ArrayQueue, SegQueue};
use health::Health;
use lanes::{Lane, LaneQueue};
use login_threads::Logins;
use mio::Token;
use parking_lot::Mutex;
use reports::Reports;
use shedding::Order;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use std::time::{Duration, SystemTime};
use tls_state::TlsState;
use tree_surveys::TreeSurveys;

pub(super) const WAKE_UP: Token = Token(usize::MAX);
pub(super) const LISTENER: Token = Token(usize::MAX - 1);
/// Poll tokens below this value belong to clients. This value is the listener for learners, and higher ones
/// are links to other members.
pub(super) const LINKS: usize = 1 << 40;

/// How long a closed connection is drained. With unread bytes, the kernel would send a reset, and the client
/// could lose the last reply.
pub(super) const DRAIN: Duration = Duration::from_secs(1);

pub(super) struct ServerState {
    pub(super) config: Config,
    pub(super) pinning: Pinning,
    pub(super) clock: Arc<Clock>,
    pub(super) background_activity: Arc<BackgroundActivity>,
    pub(super) exchange: Arc<CoreExchange>,
    pub(super) cores: Vec<CoreHandle>,
    /// The connections from each address.
    pub(super) clients: Mutex<BTreeMap<IpAddr, usize>>,
    /// The file descriptors that are left after startup. Until then, half of those that were left before it.
    pub(super) unused_descriptors: AtomicU64,
    pub(super) stopping: AtomicBool,
    /// Why a thread other than a core's had to stop the server.
    pub(super) failure: Mutex<Option<String>>,
    pub(super) has_failed: AtomicBool,
    /// The number of cores that a shutdown no longer waits for.
    pub(super) finished: AtomicUsize,
    pub(super) reports: Reports,
    /// What the directories hold, as it was found last.
    pub(super) storage: Mutex<StorageStats>,
    /// The last order to close connections.
    pub(super) shedding: Mutex<Weak<Order>>,
    /// Requests for a snapshot over HTTP that failed, and those that came too early.
    pub(super) downloads_failed: [AtomicU64; 2],
    /// Counts the large requests of all cores.
    pub(super) large_requests: LargeRequests,
    /// Wakes the `admin` thread, if there is one.
    pub(super) http: Option<Arc<WakeUp>>,
    /// `None` without TLS for clients.
    pub(super) tls: Option<TlsState>,
    /// For other servers and for operators. `None` without TLS for them.
    pub(super) peer_certificates: Option<Arc<Certificates<PeerOptions>>>,
    pub(super) logins: Logins,
    pub(super) session_passwords: SessionPasswords,
    pub(super) lanes: [LaneQueue; Lane::ALL.len()],
    pub(super) samples: Samples,
    pub(super) namespaces: Names,
    pub(super) surveys: TreeSurveys,
    /// The newest one.
    pub(super) overview: Mutex<Arc<Overview>>,
    pub(super) health: Health,
    pub(super) info: Mutex<Arc<ServerInfo>>,
}

pub(super) struct CoreHandle {
    pub(super) wake_up: Arc<WakeUp>,
    pub(super) handed_over: ArrayQueue<Arrival>,
    /// The socket that replaces its listener for clients after a reconfiguration. `None` closes it.
    pub(super) new_listener: SegQueue<Option<Listener>>,
    pub(super) conns: AtomicUsize,
    /// The CPU utilization of its thread in percent, during the last half tick.
    pub(super) utilization: AtomicUsize,
    /// Steps of its clients' logins that a thread has done.
    pub(super) logins: SegQueue<LoginStepDone>,
    /// An order to close connections that the core has not taken yet.
    pub(super) shedding: ArrayQueue<Arc<Order>>,
    pub(super) calls: ArrayQueue<CoreCall>,
}

impl ServerState {
    /// The facts about the server as they are now.
    pub(super) fn info(&self) -> Arc<ServerInfo> {
        self.info.lock().clone()
    }

    /// Changes them after a reconfiguration.
    pub(super) fn update_info(&self, change: impl FnOnce(&mut ServerInfo)) {
        change(Arc::make_mut(&mut self.info.lock()));
    }

    pub(super) fn now(&self) -> Now {
        let wall = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
        Now { uptime: self.clock.checked_uptime(), wall_ms: wall.as_millis() as i64 }
    }

    /// Time since the server's start, for measurements.
    pub(super) fn uptime(&self) -> Duration {
        self.clock.uptime()
    }

    pub(super) fn stopping(&self) -> bool {
        self.stopping.load(Ordering::Relaxed)
    }

    pub(super) fn stop(&self) {
        self.stopping.store(true, Ordering::SeqCst);

        self.wake_all();
        if let Some(tls) = &self.tls {
            for acceptor in &tls.wake_ups {
                acceptor.wake();
            }
        }
        self.logins.stop();
        self.surveys.wake();
        for queue in &self.lanes {
            queue.wake();
        }
    }

    /// Stops the server because a thread other than a core's cannot go on.
    pub(super) fn fail(&self, why: String) {
        self.failure.lock().get_or_insert(why);
        self.stop();
    }

    pub(super) fn wake_all(&self) {
        self.exchange.wake_all();
        self.wake_requesting_threads();
    }

    /// Wakes the threads other than cores that may wait for reports.
    fn wake_requesting_threads(&self) {
        self.reports.wake();
        self.wake_admin();
    }

    pub(super) fn wake_admin(&self) {
        if let Some(http) = &self.http {
            http.wake();
        }
    }
}

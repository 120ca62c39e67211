//! The `admin` thread, which serves HTTP and HTTPS connections from operators and monitoring systems.
//!
//! One thread serves all connections with non-blocking I/O. Each connection carries one request. After every event,
//! each connection is advanced as far as possible; each port has at most [`CONNS_MAX`] of them. HTTP libraries without
//! an async runtime use a thread per connection and have no timeouts, so idle clients could block monitoring.
//!
//! **Invariants**: a slow or hostile client cannot block the others. When a new connection or response would exceed a
//! limit, the oldest one is closed, but the metrics port never evicts a connection of the admin port. The rest of the
//! server never waits for this thread.
//!
//! **Not here**: what happens on one connection (`conn`).

use super::conn::Conn;
use super::downloads::Downloads;
use crate::admin::{Readings, SAMPLE_EVERY};
use crate::config::{HttpConfig, Https};
use crate::os::spawn;
use crate::process::state::reports::Wanted;
use crate::process::state::{ServerState, WAKE_UP};
use corral_net::{WakeUp, listener};
use mio::{Events, Interest, Poll, Token};
use std::io::{self, ErrorKind};
use std::net::{SocketAddr, ToSocketAddrs};
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;

/// Upper bound for the open connections of one port.
const CONNS_MAX: usize = 32;
/// This many connections that are sending a listing are never evicted.
const SPARED_LISTINGS: usize = CONNS_MAX / 2;
/// Upper bound in bytes for all responses that are not sent yet, unless there is only one.
const UNSENT_MAX: usize = 64 << 20;

pub(crate) struct Http {
    poll: Poll,
    wake_up: Arc<WakeUp>,
    listeners: Vec<Listener>,
    /// The oldest one is first.
    conns: Vec<Conn>,
    readings: Readings,
    sampling: Sampling,
    downloads: Downloads,
}

/// The next sample for the lines on the status page.
enum Sampling {
    /// Only metrics are served.
    Off,
    /// It is taken at this time.
    Due(Duration),
    /// It waits for the reports.
    Wanted(Wanted),
}

struct Listener {
    socket: listener::Listener,
    /// Only the metrics are served here.
    only_metrics: bool,
}

impl Http {
    /// Opens the configured ports. `None` if there are none. A port that cannot be opened is only a warning, as in
    /// an ensemble of Apache's: clients can be served without it.
    pub(crate) fn open(config: &HttpConfig) -> io::Result<Option<Http>> {
        let poll = Poll::new()?;
        let mut listeners = Vec::new();
        for (address, key, only_metrics) in
            [(&config.admin, "admin.serverPort", false), (&config.metrics, "metricsProvider.httpPort", true)]
        {
            let Some((host, port)) = address else { continue };
            let opened = listen(host, *port).and_then(|mut socket| {
                poll.registry().register(&mut socket, Token(0), Interest::READABLE)?;
                Ok(Listener { socket, only_metrics })
            });
            match opened {
                Ok(listener) => listeners.push(listener),
                Err(error) => {
                    tracing::warn!(
                        "{host}:{port}: cannot start the admin server: {error}; free the port or change {key}"
                    );
                }
            }
        }
        if listeners.is_empty() {
            return Ok(None);
        }

        let wake_up = Arc::new(WakeUp::new(poll.registry(), WAKE_UP)?);
        let has_page = listeners.iter().any(|listener| !listener.only_metrics);
        let sampling = if has_page { Sampling::Due(SAMPLE_EVERY) } else { Sampling::Off };
        Ok(Some(Http {
            poll,
            wake_up,
            listeners,
            conns: Vec::new(),
            readings: Readings::default(),
            sampling,
            downloads: Downloads::default(),
        }))
    }

    pub(crate) fn wake_up(&self) -> Arc<WakeUp> {
        self.wake_up.clone()
    }

    pub(crate) fn admin_address(&self) -> Option<SocketAddr> {
        self.listeners.iter().find(|listener| !listener.only_metrics)?.socket.local_addr().ok()
    }

    /// Starts the thread. It ends when the server stops.
    pub(crate) fn start(mut self, shared: Arc<ServerState>) -> Result<JoinHandle<()>, String> {
        let body = move || {
            if let Err(error) = self.run(&shared) {
                tracing::error!("the admin server has stopped: it cannot poll for events: {error}");
            }
        };
        spawn("admin", body)
    }

    fn run(&mut self, shared: &Arc<ServerState>) -> io::Result<()> {
        let mut events = Events::with_capacity(4 * CONNS_MAX);
        while !shared.stopping() {
            self.wake_up.about_to_sleep();
            let timeout = self.poll_timeout(shared);
            let polled = self.poll.poll(&mut events, timeout);
            self.wake_up.awake();
            if let Err(error) = polled
                && error.kind() != ErrorKind::Interrupted
            {
                return Err(error);
            }

            let now = shared.uptime();
            self.sample(now, shared);
            self.accept(now, shared.config.http.https);
            self.detect_protocol(shared);
            self.conns.retain_mut(|conn| conn.proceed(now, shared, &self.readings, &mut self.downloads));
            self.limit_memory(shared.exchange.memory.shares().scaled(UNSENT_MAX));
        }
        Ok(())
    }

    /// How long the thread may sleep. `None` if it has no deadline.
    fn poll_timeout(&self, shared: &ServerState) -> Option<Duration> {
        let is_sampled = matches!(&self.sampling, Sampling::Wanted(wanted) if shared.reported(wanted));
        if shared.stopping() || is_sampled || self.conns.iter().any(|conn| conn.is_ready(shared)) {
            return Some(Duration::ZERO);
        }

        let next_sample = if let Sampling::Due(at) = self.sampling { Some(at) } else { None };
        let deadline = self.conns.iter().map(|conn| conn.deadline(&shared.config.http)).chain(next_sample).min()?;
        Some(deadline.saturating_sub(shared.uptime()))
    }

    /// Takes the next sample for the status page, if it is time. If a core is stuck, the sample is late, and has what
    /// happened until then.
    fn sample(&mut self, now: Duration, shared: &Arc<ServerState>) {
        match &self.sampling {
            Sampling::Due(at) if now >= *at => self.sampling = Sampling::Wanted(shared.want_reports(&[])),
            Sampling::Wanted(wanted) if shared.reported(wanted) => {
                self.readings.sample(&shared.report(wanted));
                // The recent window begins at these times.
                let step = SAMPLE_EVERY.as_secs();
                self.sampling = Sampling::Due(Duration::from_secs((now.as_secs() / step + 1) * step));
            }
            _ => {}
        }
    }

    fn accept(&mut self, now: Duration, https: Https) {
        for listener in &self.listeners {
            loop {
                let accepted = listener.socket.accept().and_then(|(mut stream, remote)| {
                    let both = Interest::READABLE | Interest::WRITABLE;
                    self.poll.registry().register(&mut stream, Token(0), both)?;
                    Ok((stream, remote))
                });
                match accepted {
                    Ok((stream, remote)) => {
                        let only_metrics = listener.only_metrics;
                        evict_if_full(&mut self.conns, only_metrics);
                        self.conns.push(Conn::new(stream, remote.ip(), only_metrics, https, now));
                    }
                    Err(error) if error.kind() == ErrorKind::WouldBlock => break,
                    Err(error) if matches!(error.kind(), ErrorKind::Interrupted | ErrorKind::ConnectionAborted) => {}
                    Err(error) => {
                        tracing::warn!("the admin server cannot accept a connection: {error}");
                        break;
                    }
                }
            }
        }
    }

    /// Finds out which of the new connections use TLS.
    fn detect_protocol(&mut self, shared: &ServerState) {
        if self.conns.iter().any(Conn::is_arriving) {
            let conns = std::mem::take(&mut self.conns).into_iter();
            self.conns = conns.filter_map(|conn| conn.detect_tls(shared)).collect();
        }
    }

    /// Closes the oldest connections with a response until the rest is small enough. Those of the metrics port go
    /// first.
    fn limit_memory(&mut self, bytes_max: usize) {
        while self.conns.iter().map(Conn::unsent).sum::<usize>() > bytes_max {
            let mut sending = (0..self.conns.len()).filter(|nth| self.conns[*nth].unsent() > 0);
            let Some(oldest) = sending.next() else { return };
            if sending.next().is_none() {
                return;
            }

            let of_metrics = self.conns.iter().position(|conn| conn.only_metrics && conn.unsent() > 0);
            self.conns.remove(of_metrics.unwrap_or(oldest));
        }
    }
}

/// Closes the oldest connection of a port that has reached its limit. A download and the oldest listings are spared.
fn evict_if_full(conns: &mut Vec<Conn>, only_metrics: bool) {
    let is_same_port = |conn: &Conn| conn.only_metrics == only_metrics;
    if conns.iter().filter(|conn| is_same_port(conn)).count() < CONNS_MAX {
        return;
    }

    let spared: Vec<usize> = (0..conns.len()).filter(|nth| conns[*nth].is_streaming()).take(SPARED_LISTINGS).collect();
    let may_go = |nth: &usize| is_same_port(&conns[*nth]) && !conns[*nth].is_download() && !spared.contains(nth);
    let oldest = (0..conns.len()).find(may_go);
    conns.remove(oldest.expect("there is only one download"));
}

fn listen(host: &str, port: u16) -> io::Result<listener::Listener> {
    listener::Listener::new(&Vec::from_iter((host, port).to_socket_addrs()?), false, -1)
}

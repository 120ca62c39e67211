//! One connection of the admin server: it receives a request, authorizes it, and sends the response.
//!
//! **Invariants**: no step blocks. A protected command begins only after it is authorized. A client can tell an
//! incomplete response from a complete one, however the connection ends.
//!
//! **Not here**: HTTP messages ([`crate::admin::http`]), the pages ([`crate::admin::pages`]), how a snapshot is made
//! (`downloads`), how connections are closed for an operator (`shedding`).

use super::downloads::{Contents, Download, DownloadError, Downloads, FinishedSnapshot};
use super::intervention::{self, Order};
use crate::admin::authorization::{Policy, Sender};
use crate::admin::http::{Framing, Method, Request, Response};
use crate::admin::listings::Listing;
use crate::admin::pages::Page;
use crate::admin::protected::Protected;
use crate::admin::{self, Readings, commands};
use crate::config::{FourLetterWords, HttpConfig, Https};
use crate::process::state::ServerState;
use crate::process::state::lanes::{Chunk, Lane, StreamedReply};
use crate::process::state::leadership;
use crate::process::state::reports::Wanted;
use crate::process::state::shedding::Shedding;
use corral_machine::requests::identity::Identities;
use corral_net::WakeUp;
use corral_net::tls::{Certificate, PortKind, Stream, begins_tls};
use mio::net::TcpStream;
use socket2::SockRef;
use std::io::{ErrorKind, Read, Write};
use std::net::{IpAddr, Shutdown};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// How long the cores may take to report. They answer at once, unless one is stuck.
const REPORTS_WITHIN: Duration = Duration::from_secs(5);
/// How long a job may wait for those before it.
const JOB_WITHIN: Duration = Duration::from_secs(60);
/// How long a closing connection is read. With unread bytes, the kernel would send a reset, and the client could
/// lose the response.
const DRAIN: Duration = Duration::from_secs(1);

pub(super) struct Conn {
    stream: Stream<TcpStream>,
    remote: IpAddr,
    pub(super) only_metrics: bool,
    /// When bytes were last received or sent.
    last_activity: Duration,
    /// Present while a body of unknown length is being sent.
    streaming: Option<Framing>,
    state: State,
}

enum State {
    /// Its first bytes will tell whether it uses TLS.
    Arriving,
    Receiving(Vec<u8>),
    /// The page waits for the reports of all cores, which answer the request with this number.
    Waiting {
        page: Page,
        is_head: bool,
        wanted: Wanted,
    },
    /// The snapshot that was requested is being made.
    Making {
        is_head: bool,
        download: Download,
    },
    /// Client connections are being closed.
    Shedding(Shedding),
    /// The next bytes of the response, and how many of them are sent. The rest follows.
    Sending(Vec<u8>, usize, Option<Rest>),
    /// The next chunk of a job is not there yet.
    Awaiting(StreamedReply, JobOutput),
    Draining,
}

/// The part of a response that is not in memory.
enum Rest {
    File(FileBody),
    Job(StreamedReply, Framing),
}

/// What the next chunk of a job means.
#[derive(Clone, Copy)]
enum JobOutput {
    /// It is the whole response.
    Response,
    /// It begins the body of a response.
    Json { is_head: bool, framing: Framing },
    /// It continues that body.
    Body(Framing),
    /// The overview for the status page is ready.
    Overview { is_head: bool },
}

/// A snapshot that is being sent.
struct FileBody {
    file: Box<Contents>,
    /// There is no other snapshot until this one is sent.
    _permit: Arc<()>,
}

impl Conn {
    pub(super) fn new(socket: TcpStream, remote: IpAddr, only_metrics: bool, https: Https, now: Duration) -> Conn {
        let is_plain = only_metrics || https == Https::Off;
        let state = if is_plain { State::Receiving(Vec::new()) } else { State::Arriving };
        Conn { stream: Stream::Plain(socket), remote, only_metrics, last_activity: now, streaming: None, state }
    }

    /// Returns true until it is clear whether the connection uses TLS.
    pub(super) fn is_arriving(&self) -> bool {
        matches!(self.state, State::Arriving)
    }

    /// Begins to receive the request, if it is clear whether the connection uses TLS. `None` if it is to be closed.
    pub(super) fn detect_tls(mut self, shared: &ServerState) -> Option<Conn> {
        let State::Arriving = self.state else { return Some(self) };
        let Stream::Plain(socket) = &self.stream else { return Some(self) };

        let mut start = [0; 5];
        let is_tls = match socket.peek(&mut start) {
            Ok(0) => return None,
            Ok(_) if shared.config.http.https == Https::Only => Some(true),
            Ok(size) => begins_tls(&start[..size]),
            Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted) => None,
            Err(_) => return None,
        };
        let Some(is_tls) = is_tls else { return Some(self) };

        self.state = State::Receiving(Vec::new());
        match self.stream {
            Stream::Plain(socket) if is_tls => {
                let certificates = shared.peer_certificates.as_ref().expect("HTTPS needs them");
                match Stream::server(socket, certificates.config().operators) {
                    Ok(stream) => Some(Conn { stream, ..self }),
                    Err(error) => {
                        tracing::warn!("cannot start an HTTPS connection with {}: {error}", self.remote);
                        None
                    }
                }
            }
            _ => Some(self),
        }
    }

    /// The bytes of memory that its response takes. One that is sent in parts has its own bound.
    pub(super) fn unsent(&self) -> usize {
        match &self.state {
            State::Sending(response, _, None) if !self.is_streaming() => response.len(),
            _ => 0,
        }
    }

    pub(super) fn is_streaming(&self) -> bool {
        self.streaming.is_some()
    }

    pub(super) fn is_download(&self) -> bool {
        matches!(self.state, State::Making { .. } | State::Sending(_, _, Some(Rest::File(_))))
    }

    /// When the connection is closed if nothing moves.
    pub(super) fn deadline(&self, config: &HttpConfig) -> Duration {
        let timeout = match self.state {
            State::Arriving | State::Receiving(_) | State::Sending(..) => config.idle_timeout,
            State::Waiting { .. } => REPORTS_WITHIN,
            State::Awaiting(_, JobOutput::Overview { .. }) => 2 * REPORTS_WITHIN,
            State::Awaiting(..) => JOB_WITHIN,
            // A large snapshot takes as long as it takes.
            State::Making { .. } => Duration::from_secs(u32::MAX.into()),
            // So do many connections, unless a core is stuck.
            State::Shedding(_) => Duration::from_secs(u32::MAX.into()),
            State::Draining => DRAIN,
        };
        self.last_activity + timeout
    }

    /// Returns true if what it waits for is there.
    pub(super) fn is_ready(&self, shared: &ServerState) -> bool {
        match &self.state {
            State::Waiting { wanted, .. } => shared.reported(wanted),
            State::Making { download, .. } => download.is_ready(),
            State::Awaiting(reply, _) => reply.is_ready(),
            State::Shedding(shedding) => shedding.is_ready(shared),
            State::Sending(part, sent, Some(_)) => *sent == part.len(),
            _ => false,
        }
    }

    /// Does everything that is possible now. Returns false when the connection is to be closed.
    pub(super) fn proceed(
        &mut self,
        now: Duration,
        shared: &Arc<ServerState>,
        readings: &Readings,
        downloads: &mut Downloads,
    ) -> bool {
        let config = &shared.config.http;
        loop {
            let is_late = now >= self.deadline(config);
            let progress = match &mut self.state {
                State::Arriving => return !is_late,
                State::Receiving(bytes) => {
                    let mut chunk = [0; 4096];
                    let read = self.stream.read(&mut chunk);
                    if let Ok(len) = read {
                        bytes.extend_from_slice(&chunk[..len]);
                        match Request::parse(bytes) {
                            Ok(None) => {}
                            Ok(Some(request)) => self.on_request(&request, shared, downloads),
                            Err(response) => self.state = sending(response, false, config),
                        }
                    }
                    read
                }
                State::Waiting { page, is_head, wanted } => {
                    let response = if shared.reported(wanted) {
                        let overview = shared.overview.lock().clone();
                        page.response(&shared.info(), &shared.report(wanted), &overview, readings)
                    } else if is_late {
                        Response::text("503 Service Unavailable", STUCK)
                    } else {
                        return true;
                    };
                    self.state = sending(response, *is_head, config);
                    continue;
                }
                State::Making { is_head, download } => {
                    let Some(result) = download.take() else { return !has_disconnected(&mut self.stream) };
                    let Some(next) = send_download(shared, result, *is_head, &download.permit) else { return false };
                    self.last_activity = now;
                    self.state = next;
                    continue;
                }
                State::Shedding(shedding) => {
                    let Some(outcome) = shedding.proceed(shared) else { return !has_disconnected(&mut self.stream) };
                    let response = Protected::ShedConnections.shed(outcome, shedding.percentage());
                    self.last_activity = now;
                    self.state = sending(response, false, config);
                    continue;
                }
                State::Awaiting(reply, _) => {
                    let Some(chunk) = reply.take().or(is_late.then_some(Chunk::Failed)) else { return true };
                    self.last_activity = now;
                    if !self.on_chunk(chunk, shared) {
                        return false;
                    }
                    continue;
                }
                State::Sending(bytes, sent, rest) => {
                    if *sent == bytes.len() {
                        if let Some(Rest::Job(reply, framing)) = rest.take_if(|rest| matches!(rest, Rest::Job(..))) {
                            self.state = State::Awaiting(reply, JobOutput::Body(framing));
                            continue;
                        }
                        if !refill(bytes, rest) {
                            self.shut();
                            continue;
                        }
                        *sent = 0;
                    }

                    let written = self.stream.write(&bytes[*sent..]);
                    if let Ok(len) = written {
                        *sent += len;
                    }
                    if *sent == bytes.len() && rest.is_some() {
                        // The other connections take turns with the parts of a long response.
                        self.last_activity = now;
                        return true;
                    }
                    written
                }
                // One read is enough: the connection is closed soon in any case.
                State::Draining => return !is_late && !has_disconnected(&mut self.stream),
            };

            match progress {
                Ok(0) => return false,
                Ok(_) => self.last_activity = now,
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                // The client may read why its certificate is refused.
                Err(error) if error.kind() == ErrorKind::InvalidData => {
                    tracing::warn!("HTTPS with {} has failed: {}", self.remote, PortKind::Admin.explain(&error));
                    self.shut();
                }
                Err(error) => return error.kind() == ErrorKind::WouldBlock && !is_late,
            }
        }
    }

    /// Continues with the chunk that this connection has awaited. Returns false if the connection is to be closed.
    fn on_chunk(&mut self, chunk: Chunk, shared: &ServerState) -> bool {
        let config = &shared.config.http;
        let State::Awaiting(reply, output) = std::mem::replace(&mut self.state, State::Draining) else { return false };
        let (bytes, is_last) = match (chunk, output) {
            (Chunk::More(bytes), _) => (bytes, false),
            (Chunk::Last(bytes), _) => (bytes, true),
            (Chunk::Failed, JobOutput::Response | JobOutput::Body(_)) => return false,
            (Chunk::Failed, JobOutput::Json { is_head, .. } | JobOutput::Overview { is_head }) => {
                self.state = sending(Response::text("503 Service Unavailable", NO_LISTING), is_head, config);
                return true;
            }
        };
        let rest = |framing| (!is_last).then_some(Rest::Job(reply, framing));

        self.state = match output {
            JobOutput::Response => State::Sending(bytes, 0, None),
            JobOutput::Body(framing) => State::Sending(framing.encode(bytes, is_last), 0, rest(framing)),
            JobOutput::Overview { is_head } => {
                State::Waiting { page: Page::Status, is_head, wanted: shared.want_reports(&[]) }
            }
            JobOutput::Json { is_head, .. } if is_last => {
                let body = String::from_utf8_lossy(&bytes).into_owned();
                sending(Response::ok(JSON, body), is_head, config)
            }
            JobOutput::Json { is_head: true, framing } => sending(Response::streamed(JSON, framing), true, config),
            JobOutput::Json { is_head: false, framing } => {
                self.set_streaming(Some(framing));
                let head = encoded(Response::streamed(JSON, framing), true, config);
                State::Sending([head, framing.encode(bytes, false)].concat(), 0, rest(framing))
            }
        };
        true
    }

    /// Begins or ends a streamed body. Without chunks, closing the socket in between resets the connection, even if the
    /// process is killed.
    fn set_streaming(&mut self, framing: Option<Framing>) {
        if framing.or(self.streaming) == Some(Framing::UntilClose) {
            let _ = SockRef::from(self.stream.socket()).set_linger(framing.map(|_| Duration::ZERO));
        }
        self.streaming = framing;
    }

    fn on_request(&mut self, request: &Request, shared: &Arc<ServerState>, downloads: &mut Downloads) {
        self.state = match self.route(request, shared, downloads) {
            Ok(state) => state,
            Err(response) => sending(response, request.method == Method::Head, &shared.config.http),
        };
    }

    /// Starts the work that a request needs, and returns the state in which the connection waits for it. The error is
    /// the response, if there is nothing to wait for.
    fn route(
        &self,
        request: &Request,
        shared: &Arc<ServerState>,
        downloads: &mut Downloads,
    ) -> Result<State, Response> {
        let command_path = &shared.config.http.command_path;
        if !self.only_metrics
            && let Some(command) = Protected::find(request, command_path)
        {
            let operator = self.authorize(command, request, shared)?;
            return begin_command(command, request, operator, self.remote, shared, downloads);
        }
        if request.method == Method::Post {
            return Err(Response::not_allowed());
        }

        let page = match Page::find(&request.path, command_path) {
            Some(page) if !self.only_metrics || page == Page::Metrics => page,
            _ => return Err(Response::text("404 Not Found", "there is no such page\n")),
        };
        Ok(begin_page(page, request, shared))
    }

    /// Checks that the client may run a protected command, and logs a refusal. Returns its identities.
    fn authorize(&self, command: Protected, request: &Request, shared: &ServerState) -> Result<Identities, Response> {
        let remote = self.remote;
        let sender = Sender {
            remote,
            local: self.stream.socket().local_addr().map_or(remote, |address| address.ip()),
            uses_tls: !matches!(self.stream, Stream::Plain(_)),
            subject: self.stream.certificate().and_then(Certificate::parse).map(|certificate| certificate.subject),
        };
        let info = shared.info();
        let host_name = info.environment.iter().find(|(key, _)| *key == "host.name").map_or("", |(_, name)| name);

        let policy = Policy::new(&shared.config, shared.session_passwords.has_configured_secret());
        let checked = policy.authorize(command, request, &sender, host_name, &shared.exchange.tree.read());
        if let Err(response) = &checked {
            let subject = sender.subject.as_ref().map_or(String::new(), |subject| format!(" ({subject:.200})"));
            tracing::warn!(
                "the admin command {} from {remote}{subject} is refused: {}",
                command.name(),
                response.status
            );
            if let Protected::Intervene(what) = command
                && let Ok(session) = command.session(request)
            {
                intervention::audit(shared, what, &sender.identities(&shared.config.access), session, false);
            }
            if command == Protected::TransferLeadership {
                leadership::audit(shared, &sender.identities(&shared.config.access), false);
            }
        }
        checked
    }

    /// Ends the stream to the client.
    fn shut(&mut self) {
        self.set_streaming(None);
        self.stream.say_goodbye();
        let _ = self.stream.socket().shutdown(Shutdown::Write);
        self.state = State::Draining;
    }
}

/// Bytes of a file that are read at once.
const FILE_PART: u64 = 256 << 10;
const NO_RESTORE: &str = "the data of a running server cannot be replaced; `corral-tool import SNAPSHOT NEW_DIR` \
    creates a new data directory from a snapshot, and `corral-tool restore` creates one from a backup";
const STUCK: &str = "a core thread of this server has not responded for 5 s\n";
const NO_LISTING: &str = "a core thread does not respond, or earlier listings are still being read; try again later\n";
const JSON: &str = "application/json";

/// Returns true if the client has closed the connection. What it sends is ignored.
fn has_disconnected(stream: &mut Stream<TcpStream>) -> bool {
    match stream.socket_mut().read(&mut [0; 4096]) {
        Ok(len) => len == 0,
        Err(error) => !matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted),
    }
}

/// Browsers that have seen this use HTTPS for a day, also for other ports of the host.
const HSTS_POLICY: &str = "max-age=86400; includeSubDomains";

fn sending(response: Response, is_head: bool, config: &HttpConfig) -> State {
    State::Sending(encoded(response, is_head, config), 0, None)
}

fn encoded(mut response: Response, is_head: bool, config: &HttpConfig) -> Vec<u8> {
    if config.https == Https::Only {
        response.headers.push(("Strict-Transport-Security", HSTS_POLICY.to_owned()));
    }
    response.encode(is_head)
}

/// Reads the next part of a file that is sent. Returns false after its end.
fn refill(bytes: &mut Vec<u8>, rest: &mut Option<Rest>) -> bool {
    let Some(Rest::File(FileBody { file, .. })) = rest else { return false };
    bytes.clear();
    // After an error the client gets less than the announced length, and so knows that something is missing.
    match file.take(FILE_PART).read_to_end(bytes) {
        Ok(len) => len > 0,
        Err(error) => {
            tracing::warn!("cannot read a snapshot that is being sent: {error}");
            false
        }
    }
}

fn own_wake_up(shared: &ServerState) -> Arc<WakeUp> {
    shared.http.clone().expect("this is the admin thread")
}

/// Starts the work that a page needs.
fn begin_page(page: Page, request: &Request, shared: &ServerState) -> State {
    let is_head = request.method == Method::Head;
    let json = JobOutput::Json { is_head, framing: request.framing };
    let reader = own_wake_up(shared);
    let word = page.word().unwrap_or_default();
    match page {
        Page::Status => {
            let reply = Lane::Lists.run(shared, reader, |shared, _| shared.refresh_overview().map(drop));
            State::Awaiting(reply, JobOutput::Overview { is_head })
        }
        Page::Command(_) if word == FourLetterWords::TOP => {
            let reply = Lane::Lists.run(shared, reader, |shared, out| {
                out.write_all(commands::top(&*shared.refresh_overview()?).as_bytes())
            });
            State::Awaiting(reply, json)
        }
        Page::Command(name) if let Some(listing) = Listing::of_word(word) => {
            let reply = Lane::of(listing).run(shared, reader, move |shared, out| {
                commands::write_listing(&name, listing, &shared.wait_for_report()?, shared, out)
            });
            State::Awaiting(reply, json)
        }
        page => State::Waiting { wanted: shared.want_reports(page.extras()), page, is_head },
    }
}

/// Begins a protected command that has been authorized. The error is the response, if there is nothing to wait for.
fn begin_command(
    command: Protected,
    request: &Request,
    operator: Identities,
    remote: IpAddr,
    shared: &Arc<ServerState>,
    downloads: &mut Downloads,
) -> Result<State, Response> {
    let recipient = match command {
        Protected::Snapshot => Protected::wants_download(request).then_some(operator),
        Protected::ShedConnections => {
            let percentage = command.percentage(request)?;
            return Ok(State::Shedding(Shedding::new(shared, percentage)));
        }
        Protected::Intervene(what) => {
            let order = Order { what, session: command.session(request)?, operator, remote };
            return Ok(begin_intervention(shared, move |shared| order.execute(shared)));
        }
        Protected::TransferLeadership => {
            let target = admin::leadership::target(request)?;
            return Ok(begin_intervention(shared, move |shared| {
                admin::leadership::response(leadership::transfer(shared, target, &operator, remote))
            }));
        }
        Protected::Restore => return Err(command.failed("501 Not Implemented", NO_RESTORE)),
    };
    let Some(interval) = shared.config.http.snapshot_interval else {
        return Err(command.failed("503 Service Unavailable", "admin.snapshot.enabled is false"));
    };

    let is_head = request.method == Method::Head;
    match downloads.start(shared, interval, recipient) {
        Some(Ok(download)) => Ok(State::Making { is_head, download }),
        Some(Err(why)) => Err(report_failure(shared, &why)),
        None => {
            shared.downloads_failed[1].fetch_add(1, Ordering::Relaxed);
            Err(command.failed("429 Too Many Requests", "it is too early for another snapshot"))
        }
    }
}

/// Queues a command that blocks until it has its response.
fn begin_intervention(shared: &ServerState, execute: impl FnOnce(&ServerState) -> Response + Send + 'static) -> State {
    let reply = Lane::Interventions.run(shared, own_wake_up(shared), move |shared, out| {
        out.write_all(&encoded(execute(shared), false, &shared.config.http))
    });
    State::Awaiting(reply, JobOutput::Response)
}

/// Begins to send the result of a download. `None` if nobody waits for it.
fn send_download(
    shared: &ServerState,
    result: Result<FinishedSnapshot, DownloadError>,
    is_head: bool,
    permit: &Arc<()>,
) -> Option<State> {
    let config = &shared.config.http;
    let response = match result {
        Ok(FinishedSnapshot { zxid, bytes, file }) => {
            let response = Protected::snapshot(zxid, bytes, file.is_some());
            let rest = match file {
                Some(file) if !is_head => Some(Rest::File(FileBody { file: Box::new(file), _permit: permit.clone() })),
                _ => None,
            };
            return Some(State::Sending(encoded(response, is_head, config), 0, rest));
        }
        Err(DownloadError::NotServing) => Protected::Snapshot.not_serving(),
        Err(DownloadError::Error(why)) => report_failure(shared, &why),
        Err(DownloadError::Cancelled) => return None,
    };
    Some(sending(response, is_head, config))
}

/// Logs and counts a failed request for a snapshot. Returns the response.
fn report_failure(shared: &ServerState, why: &str) -> Response {
    shared.downloads_failed[0].fetch_add(1, Ordering::Relaxed);
    tracing::warn!("a request for a snapshot over HTTP has failed: {why}");
    Protected::Snapshot.failed("500 Internal Server Error", why)
}

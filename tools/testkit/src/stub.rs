//! A server whose faults happen at known moments, to check what the load generator says about them.
//!
//! It keeps names, not data, and replies at once. Its clock starts with the first `setData`, which is the
//! first request of a load. Each [`Episode`] replaces its normal behaviour for some time. Tests that must not depend on
//! speed count requests instead ([`Stub::by_request`]).
//!
//! **Not here**: what a real server does. Tests that need it start one.

use corral_net::frame::{Frames, put_frame};
use corral_proto::jute::{StrList, put_string};
use corral_proto::request::CreateRequest;
use corral_proto::response::Response;
use corral_proto::{
    ConnectRequest, ConnectResponse, Decoder, ErrorCode, Jute, OpCode, ReplyHeader, Request, RequestHeader, SessionId,
    Stat, Xid, Zxid,
};
use std::collections::BTreeMap;
use std::io::{self, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::ops::ControlFlow;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex, OnceLock};
use std::thread;
use std::time::{Duration, Instant};

/// What the server does wrong.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Fault {
    /// It does nothing, and continues afterwards where it was.
    Stall,
    /// It reads requests and never answers them. Connections that sent one stay dead.
    BlackHole,
    /// It closes all connections, and new ones at once.
    Down,
    /// It answers every request of the load with this error.
    Refuse(ErrorCode),
    /// It carries out one request of the load at a time, and needs this long for it.
    Slow(Duration),
}

/// A fault, with its start and end in ms since the first request of the load.
pub type Episode = (u64, u64, Fault);

/// The server. It ends with the test.
pub struct Stub {
    pub address: SocketAddr,
    state: Arc<State>,
}

struct State {
    episodes: Vec<Episode>,
    by_request: fn(u64) -> Option<Fault>,
    start: OnceLock<Instant>,
    over: AtomicBool,
    nodes: Mutex<BTreeMap<String, SessionId>>,
    sessions: AtomicI64,
    connections: Mutex<Vec<TcpStream>>,
    /// The four-letter words, with the time at which each came.
    words: Mutex<Vec<(String, Option<Duration>)>>,
    writes: AtomicU64,
    turn: Mutex<()>,
}

impl Stub {
    pub fn start(episodes: &[Episode]) -> Stub {
        Stub::new(episodes, |_| None)
    }

    /// A server that applies `fault(n)` to `setData` number `n`, counted from 0. A fault affects only the connection of
    /// that request. [`Fault::Stall`] needs an end, and has no effect here.
    pub fn by_request(fault: fn(u64) -> Option<Fault>) -> Stub {
        Stub::new(&[], fault)
    }

    fn new(episodes: &[Episode], by_request: fn(u64) -> Option<Fault>) -> Stub {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let state = Arc::new(State {
            episodes: episodes.to_vec(),
            by_request,
            start: OnceLock::new(),
            over: AtomicBool::new(false),
            nodes: Mutex::default(),
            sessions: AtomicI64::new(0),
            connections: Mutex::default(),
            words: Mutex::default(),
            writes: AtomicU64::new(0),
            turn: Mutex::default(),
        });

        let accepting = state.clone();
        thread::spawn(move || {
            for stream in listener.incoming().map_while(Result::ok) {
                if accepting.over.load(Relaxed) {
                    return;
                }
                accepting.connections.lock().unwrap().push(stream.try_clone().unwrap());
                let state = accepting.clone();
                thread::spawn(move || {
                    let _ = state.serve(&stream);
                    let _ = stream.shutdown(Shutdown::Both);
                });
            }
        });

        Stub { address, state }
    }

    /// Number of `setData` requests so far.
    pub fn writes(&self) -> u64 {
        self.state.writes.load(Relaxed)
    }

    /// The four-letter words so far, each with its time since the first request of the load.
    pub fn words(&self) -> Vec<(String, Option<Duration>)> {
        self.state.words.lock().unwrap().clone()
    }
}

impl Drop for Stub {
    fn drop(&mut self) {
        self.state.over.store(true, Relaxed);
        self.state.hang_up();
        let _ = TcpStream::connect(self.address); // Wakes up the thread that accepts.
    }
}

impl State {
    fn elapsed(&self) -> Option<Duration> {
        self.start.get().map(Instant::elapsed)
    }

    fn fault(&self) -> Option<Episode> {
        let now = self.elapsed()?.as_millis() as u64;
        self.episodes.iter().copied().find(|(from, to, _)| (*from..*to).contains(&now))
    }

    fn hang_up(&self) {
        for stream in self.connections.lock().unwrap().drain(..) {
            let _ = stream.shutdown(Shutdown::Both);
        }
    }

    /// Starts the clock of the episodes.
    fn begin(self: &Arc<State>) {
        if self.start.set(Instant::now()).is_ok() {
            for (from, _, _) in self.episodes.iter().filter(|(_, _, fault)| *fault == Fault::Down) {
                let state = self.clone();
                let from = Duration::from_millis(*from);
                thread::spawn(move || {
                    thread::sleep(from);
                    state.hang_up();
                });
            }
        }
    }

    fn serve(self: &Arc<State>, mut stream: &TcpStream) -> io::Result<()> {
        stream.set_nodelay(true)?;
        let mut chunk = vec![0; 1 << 16];
        let mut frames = Frames::new(1 << 24);
        let mut session = None;
        let mut is_dead = false;
        let mut first = true;
        let mut over = false;

        loop {
            let size = stream.read(&mut chunk)?;
            let mut out = Vec::new();
            match self.fault() {
                _ if size == 0 => return Ok(()),
                Some((_, _, Fault::Down)) => return Ok(()),
                Some((_, to, Fault::Stall)) => {
                    let end = Duration::from_millis(to);
                    thread::sleep(end.saturating_sub(self.elapsed().unwrap_or_default()));
                }
                Some((_, _, Fault::BlackHole)) => is_dead = true,
                _ => {}
            }
            if is_dead {
                continue;
            }

            if std::mem::take(&mut first) && chunk[0].is_ascii_alphabetic() {
                let word = String::from_utf8_lossy(&chunk[..size]).into_owned();
                self.words.lock().unwrap().push((word.clone(), self.elapsed()));
                return stream.write_all(self.answer(&word).as_bytes());
            }

            let fed = frames.feed(&chunk[..size], |frame| {
                match session {
                    None => session = Some(self.handshake(frame, &mut out)),
                    Some(_) if over || is_dead => {}
                    Some(session) => match self.reply(session, frame, &mut out) {
                        Ok(op) => over = op == OpCode::CloseSession,
                        Err(Fault::Down) => over = true,
                        Err(_) => is_dead = true,
                    },
                }
                ControlFlow::Continue(())
            });
            assert!(fed.is_ok(), "the client sends valid frames");

            stream.write_all(&out)?;
            if over {
                return Ok(());
            }
        }
    }

    fn handshake(&self, frame: &[u8], out: &mut Vec<u8>) -> SessionId {
        let request = ConnectRequest::decode(frame).unwrap();
        let known = Some(request.session_id).filter(|id| *id != SessionId::NONE);
        let session_id = known.unwrap_or_else(|| SessionId(self.sessions.fetch_add(1, Relaxed) + 1));
        let granted =
            ConnectResponse { timeout_ms: request.timeout_ms, session_id, password: [1; 16], read_only: None };
        put_frame(out, |out| granted.encode(out));
        session_id
    }

    /// Answers a request, or returns the fault that prevents an answer.
    fn reply(self: &Arc<State>, session: SessionId, frame: &[u8], out: &mut Vec<u8>) -> Result<OpCode, Fault> {
        let header = RequestHeader::decode(&mut Decoder::new(frame)).unwrap();
        let op = OpCode::from_code(header.op).unwrap();
        let request = Request::decode(op, &frame[RequestHeader::LEN..]).unwrap();
        let xid = if let Request::Ping = request { Xid::PING } else { header.xid };

        let mut names = Vec::new();
        let fault = if op == OpCode::SetData { self.count_write() } else { None };
        if let Some(Fault::Slow(time)) = fault {
            let _turn = self.turn.lock().unwrap();
            thread::sleep(time);
        }
        let result = match fault {
            Some(fault @ (Fault::Down | Fault::BlackHole)) => return Err(fault),
            Some(Fault::Refuse(error)) => Err(error),
            _ => self.carry_out(session, &request, &mut names),
        };

        let error = result.as_ref().err().map_or(0, |error| error.code());
        put_frame(out, |out| {
            ReplyHeader { xid, zxid: Zxid(1), error }.encode(out);
            if let Ok(body) = &result {
                body.encode(out);
            }
        });
        Ok(op)
    }

    /// Counts a `setData`, and returns its fault.
    fn count_write(self: &Arc<State>) -> Option<Fault> {
        self.begin();
        (self.by_request)(self.writes.fetch_add(1, Relaxed)).or(self.fault().map(|(_, _, fault)| fault))
    }

    fn carry_out<'a>(
        self: &Arc<State>,
        session: SessionId,
        request: &Request<'a>,
        names: &'a mut Vec<u8>,
    ) -> Result<Response<'a>, ErrorCode> {
        let below = |path: &str| format!("{path}/");
        match request {
            Request::SetData(_) => Ok(Response::Stat(Stat::default())),
            Request::Create(CreateRequest { path, flags, .. }) => {
                let owner = if *flags == 1 { session } else { SessionId::NONE };
                match self.nodes.lock().unwrap().insert((*path).to_owned(), owner) {
                    Some(_) => Err(ErrorCode::NodeExists),
                    None => Ok(Response::Path(path)),
                }
            }
            Request::Delete(request) => {
                let mut nodes = self.nodes.lock().unwrap();
                let below = below(request.path);
                if nodes.range(below.clone()..).next().is_some_and(|(path, _)| path.starts_with(&below)) {
                    return Err(ErrorCode::NotEmpty);
                }
                nodes.remove(request.path).map(|_| Response::Empty).ok_or(ErrorCode::NoNode)
            }
            Request::GetChildren(request) => {
                let nodes = self.nodes.lock().unwrap();
                let below = below(request.path);
                let inside = nodes.range(below.clone()..).map_while(|(path, _)| path.strip_prefix(&below));
                let children: Vec<&str> = inside.filter(|name| !name.contains('/')).collect();
                for name in children.iter() {
                    put_string(names, name);
                }
                Ok(Response::Children(StrList::from_encoded(children.len() as u32, names)))
            }
            Request::CloseSession => {
                self.nodes.lock().unwrap().retain(|_, owner| *owner != session);
                Ok(Response::Empty)
            }
            Request::Ping => Ok(Response::Empty),
            _ => Err(ErrorCode::Unimplemented),
        }
    }

    fn answer(&self, word: &str) -> String {
        match word {
            "srvr" => "Zookeeper version: stub\nMode: standalone\n".to_owned(),
            "mntr" => "zk_log_records\t1\n".to_owned(),
            // Each write has spent 1 µs in the log.
            "hist" => format!("zk_stage_log_ns\t1000:{}\n", self.writes.load(Relaxed)),
            _ => String::new(),
        }
    }
}

//! Decodes the traffic of one connection, and records the client's requests.
//!
//! The replies are read for the id that the server grants to a session, for the names of sequential nodes, and for
//! their sizes and the outcomes of writes ([`super::replies`]).
//!
//! **Invariants**: values, identities and passwords are never recorded. If a stream cannot be read, it is
//! forwarded all the same. All connections together keep at most [`KEPT_MAX`] bytes of incomplete frames.
//!
//! **Not here**: forwarding ([`super::proxy`]).

use super::log::Log;
use super::replies::{Pending, Replies};
use crate::load::replay::record::{FRAME_MAX, Op, Record, What, WriteId, is_write};
use corral_net::frame::{FrameError, Frames};
use corral_proto::multi::ReadOp;
use corral_proto::request::PathWatch;
use corral_proto::response::Response;
use corral_proto::{
    ConnectRequest, ConnectResponse, CreateMode, Decoder, MultiOp, MultiResult, OpCode, ReplyHeader, Request,
    RequestHeader, SessionId, Xid,
};
use sha2::{Digest, Sha256};
use std::borrow::Cow;
use std::collections::{BTreeMap, VecDeque};
use std::fmt::Write;
use std::ops::ControlFlow;

const KEPT_MAX: usize = 256 << 20;
/// Creates of one connection whose names are not known yet. A server has far fewer in flight.
const UNNAMED_MAX: usize = 100_000;

/// What all connections of a capture share.
#[derive(Debug)]
pub struct Recorder {
    pub log: Log,
    /// The key with which names are hashed, if they are.
    key: Option<[u8; 32]>,
    /// The numbers of the sessions that can still be continued.
    numbers: BTreeMap<SessionId, u32>,
    pub sessions: u32,
    /// Connections that could not be read, or not to their end.
    pub unreadable: u64,
    /// Bytes of incomplete frames.
    pub(super) kept: usize,
    replies: Replies,
}

impl Recorder {
    pub fn new(log: Log, key: Option<[u8; 32]>) -> Recorder {
        Recorder {
            log,
            key,
            numbers: BTreeMap::new(),
            sessions: 0,
            unreadable: 0,
            kept: 0,
            replies: Replies::default(),
        }
    }
}

#[derive(Debug, Default)]
pub(crate) struct Tap {
    /// The requests and the replies; `None` if they cannot be read.
    requests: Option<Frames>,
    replies: Option<Frames>,
    /// The number of the session; 0 before the handshake.
    number: u32,
    /// The id that the server has granted.
    granted: Option<SessionId>,
    /// The requests with a sequential create that the server has not answered yet.
    unnamed: VecDeque<(Xid, OpCode)>,
    /// The unanswered requests whose replies may be recorded.
    pending: VecDeque<Pending>,
    last_write: Option<WriteId>,
}

impl Tap {
    pub(crate) fn new() -> Tap {
        let frames = || Some(Frames::new(FRAME_MAX));
        Tap { requests: frames(), replies: frames(), ..Tap::default() }
    }

    pub(crate) fn sent(&mut self, bytes: &[u8], at_us: u64, recorder: &mut Recorder) {
        if recorder.log.has_ended() {
            return;
        }

        let Some(mut frames) = self.requests.take() else { return };
        let result = feed(&mut frames, bytes, recorder, |frame, recorder| self.on_request(frame, at_us, recorder));
        match result {
            Ok(()) => self.requests = Some(frames),
            // A four-letter word has no session. The server closes the connection after its reply.
            Err(len) => {
                let is_word = self.number == 0 && len.to_be_bytes().iter().all(u8::is_ascii_lowercase);
                recorder.unreadable += u64::from(!is_word);
                self.ignore_replies(recorder);
            }
        }
    }

    pub(crate) fn received(&mut self, bytes: &[u8], at_us: u64, recorder: &mut Recorder) {
        if recorder.log.has_ended() {
            return;
        }

        let Some(mut frames) = self.replies.take() else { return };
        if feed(&mut frames, bytes, recorder, |frame, recorder| self.on_reply(frame, at_us, recorder)).is_ok() {
            self.replies = Some(frames);
        }
    }

    pub(crate) fn ended(&self, at_us: u64, recorder: &mut Recorder) {
        for frames in self.requests.iter().chain(&self.replies) {
            recorder.kept -= frames.kept().len();
        }
        recorder.replies.on_close(&self.pending);
        if self.number > 0 {
            recorder.log.put(&Record { at_us, session: self.number, what: What::Disconnect });
        }
    }

    fn ignore_replies(&mut self, recorder: &mut Recorder) {
        if let Some(frames) = self.replies.take() {
            recorder.kept -= frames.kept().len();
        }
        self.unnamed = VecDeque::new();
    }

    fn on_request(&mut self, frame: &[u8], at_us: u64, recorder: &mut Recorder) -> Option<()> {
        if self.number == 0 {
            let handshake = ConnectRequest::decode(frame).ok()?;
            self.number = recorder.numbers.get(&handshake.session_id).copied().unwrap_or(recorder.sessions + 1);
            recorder.sessions = recorder.sessions.max(self.number);
            let what = What::Connect { timeout_ms: handshake.timeout_ms };
            recorder.log.put(&Record { at_us, session: self.number, what });
            return Some(());
        }

        let header = RequestHeader::decode(&mut Decoder::new(frame)).ok()?;
        let request = OpCode::from_code(header.op).map(|op| Request::decode(op, &frame[RequestHeader::LEN..]));
        let (op, parts) = match &request {
            Some(Ok(request)) => describe(request),
            _ => (Op { code: header.op, ..Op::default() }, Vec::new()),
        };

        let is_sequential = |op: &Op<'_>| CreateMode::from_flags(op.flags).is_some_and(|mode| mode.sequential);
        if let Some(Ok(request)) = &request {
            match request.op() {
                OpCode::CloseSession => {
                    if let Some(id) = &self.granted {
                        recorder.numbers.remove(id);
                    }
                }
                // The flags of an addWatch are not those of a create, but never sequential.
                code if parts.iter().chain([&op]).any(is_sequential) => self.unnamed.push_back((header.xid, code)),
                _ => {}
            }
        }
        if self.unnamed.len() > UNNAMED_MAX {
            self.ignore_replies(recorder);
        }

        let key = recorder.key.as_ref();
        let op = hide(key, op);
        let parts: Vec<_> = parts.into_iter().map(|part| hide(key, part)).collect();
        let write = is_write(op.code).then(|| WriteId::after(self.last_write, at_us));
        self.last_write = write.or(self.last_write);
        if self.replies.is_some() {
            recorder.replies.on_request(&mut self.pending, header.xid, write, &op, &parts);
        }

        let what = What::Request(op, parts);
        recorder.log.put(&Record { at_us, session: self.number, what });
        Some(())
    }

    fn on_reply(&mut self, frame: &[u8], at_us: u64, recorder: &mut Recorder) -> Option<()> {
        if self.granted.is_none() {
            let response = ConnectResponse::decode(frame).ok()?;
            self.granted = Some(response.session_id);
            if response.timeout_ms > 0 {
                recorder.numbers.insert(response.session_id, self.number);
            }
            return Some(());
        }

        let mut decoder = Decoder::new(frame);
        let header = ReplyHeader::decode(&mut decoder).ok()?;
        for what in recorder.replies.on_reply(&mut self.pending, header, &frame[ReplyHeader::LEN..]) {
            recorder.log.put(&Record { at_us, session: self.number, what });
        }

        let Some((_, op)) = self.unnamed.pop_front_if(|(xid, _)| *xid == header.xid) else { return Some(()) };
        let created = |result: &MultiResult<'_>| match result {
            MultiResult::Create { path } | MultiResult::Create2 { path, .. } => Some((*path).to_owned()),
            _ => None,
        };
        let names = match Response::decode(op, &mut decoder) {
            Ok(Response::Path(path) | Response::PathStat(path, _)) if header.error == 0 => vec![path.to_owned()],
            Ok(Response::Multi(results)) => results.iter().filter_map(created).collect(),
            _ => Vec::new(),
        };

        let names = names.into_iter().map(|path| hidden(recorder.key.as_ref(), path.into())).collect();
        recorder.log.put(&Record { at_us, session: self.number, what: What::Named(names) });
        Some(())
    }
}

/// Passes the complete frames to `each`. Returns the length of the frame if a stream cannot be read any more.
fn feed(
    frames: &mut Frames,
    bytes: &[u8],
    recorder: &mut Recorder,
    mut each: impl FnMut(&[u8], &mut Recorder) -> Option<()>,
) -> Result<(), i32> {
    recorder.kept -= frames.kept().len();
    let result = frames.feed(bytes, |frame| match each(frame, recorder) {
        Some(()) => ControlFlow::Continue(()),
        None => ControlFlow::Break(()),
    });
    match result {
        Ok(ControlFlow::Continue(())) if recorder.kept + frames.kept().len() <= KEPT_MAX => {
            recorder.kept += frames.kept().len();
            Ok(())
        }
        Err(FrameError { len, .. }) => Err(len),
        Ok(_) => Err(0),
    }
}

fn describe<'a>(request: &Request<'a>) -> (Op<'a>, Vec<Op<'a>>) {
    let code = request.op().code();
    // A server refuses other paths.
    let at = |path: &'a str| Op { code, path: path.starts_with('/').then_some(path.into()), ..Op::default() };
    let size = |data: Option<&[u8]>| Some(data.map_or(0, <[u8]>::len));

    let op = match request {
        Request::Create(r) | Request::Create2(r) | Request::CreateContainer(r) | Request::CreateTtl(r, _) => {
            Op { size: size(r.data), flags: r.flags, ..at(r.path) }
        }
        Request::Delete(r) => Op { version: r.version != -1, ..at(r.path) },
        Request::SetData(r) => Op { size: size(r.data), version: r.version != -1, ..at(r.path) },
        Request::SetAcl(r) => Op { version: r.version != -1, ..at(r.path) },
        Request::Exists(r) | Request::GetData(r) | Request::GetChildren(r) | Request::GetChildren2(r) => {
            Op { watch: r.watch, ..at(r.path) }
        }
        Request::AddWatch(path, mode) => Op { flags: *mode as i32, ..at(path) },
        Request::GetAcl(path) | Request::GetAllChildrenNumber(path) => at(path),
        Request::RemoveWatches(path, _) | Request::CheckWatches(path, _) => at(path),
        Request::Sync(path) | Request::GetEphemerals(path) => at(path.unwrap_or_default()),
        Request::Multi(_) | Request::MultiRead(_) | Request::CloseSession | Request::Ping | Request::WhoAmI => at(""),
        Request::SetWatches(_) | Request::SetWatches2(_) | Request::Reconfig(_) => at(""),
        // Never what they contain.
        Request::Auth { .. } | Request::Sasl(_) => at(""),
    };

    let parts = match request {
        Request::Multi(multi) => multi.iter().map(|part| describe_part(&part)).collect(),
        Request::MultiRead(multi) => multi
            .iter()
            .map(|part| match part {
                ReadOp::GetData(path) => describe(&Request::GetData(PathWatch { path, watch: false })).0,
                ReadOp::GetChildren(path) => describe(&Request::GetChildren(PathWatch { path, watch: false })).0,
            })
            .collect(),
        _ => Vec::new(),
    };
    (op, parts)
}

/// What is recorded of a part of a multi: the same as of a request of its own.
fn describe_part<'a>(part: &MultiOp<'a>) -> Op<'a> {
    let request = match *part {
        MultiOp::Create(r) => Request::Create(r),
        MultiOp::Create2(r) => Request::Create2(r),
        MultiOp::CreateContainer(r) => Request::CreateContainer(r),
        MultiOp::CreateTtl(r, ttl) => Request::CreateTtl(r, ttl),
        MultiOp::Delete(r) | MultiOp::Check(r) => Request::Delete(r),
        MultiOp::SetData(r) => Request::SetData(r),
    };
    Op { code: part.op().code(), ..describe(&request).0 }
}

fn hide<'a>(key: Option<&[u8; 32]>, op: Op<'a>) -> Op<'a> {
    Op { path: op.path.map(|path| hidden(key, path)), ..op }
}

/// The path as it is recorded. With a key, each name in it becomes a hash, so the shape of the tree stays.
fn hidden<'a>(key: Option<&[u8; 32]>, path: Cow<'a, str>) -> Cow<'a, str> {
    let Some(key) = key else { return path };
    let mut out = String::new();
    for name in path.split('/').skip(1) {
        out.push('/');
        if !name.is_empty() {
            let hash = Sha256::new().chain_update(key).chain_update(name).finalize();
            for byte in &hash[..8] {
                write!(out, "{byte:02x}").expect("a string grows");
            }
        }
    }
    out.into()
}

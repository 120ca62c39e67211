//! The transcript of a script: one line per step, with everything that any session was told because of this
//! step. Times are left out, sessions are numbered in the order in which they were opened, and lists without a
//! defined order are sorted. Everything else is recorded as received, zxids included.
//!
//! **Not here**: the steps ([`super::script`]), connections ([`super::client`]).

use super::client::{Client, Connection, Event, RawRequest, Reply, failing_write};
use super::release::has_event_zxids;
use super::script::{Handshake, PastWatches, SESSIONS, Script, Step};
use corral_net::client::four_letter_word;
use corral_proto::jute::put_string;
use corral_proto::response::Response;
use corral_proto::{
    ConnectRequest, ConnectResponse, Decoder, ErrorCode, EventType, MultiResult, OpCode, SessionId, Stat, Zxid,
};
use corral_testkit::WAIT_MAX;
use corral_testkit::zookeeper::Release;
use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::net::SocketAddr;
use std::time::Instant;

/// Longer texts are shown in part, with a checksum.
const TEXT_MAX: usize = 2000;

/// Runs a script against an ensemble.
pub(crate) struct Run {
    members: Vec<SocketAddr>,
    /// Which members are ours.
    are_ours: Vec<bool>,
    /// The clients of the script, each with the member that it is connected to.
    clients: Vec<(usize, Client)>,
    /// One idle client for each member of an ensemble. They show which txns the members have applied.
    observers: Vec<Client>,
    /// All sessions so far. The index of a session is its number in the transcript.
    known: Vec<SessionId>,
    /// The credentials with which a session starts.
    credentials: Option<RawRequest>,
    release: Release,
}

impl Run {
    /// Opens the sessions. The last member must lead.
    pub(crate) fn new(
        members: Vec<SocketAddr>,
        are_ours: Vec<bool>,
        credentials: Option<RawRequest>,
        release: Release,
    ) -> Run {
        let client = |member: usize| (member, Client::new(members[member], credentials.as_ref()));
        let clients: Vec<_> = (0..SESSIONS).map(|number| client(number % members.len())).collect();
        let observers = if members.len() == 1 { 0 } else { members.len() };
        let observers = (0..observers).map(|member| client(member).1).collect();
        let known = clients.iter().map(|(_, client)| client.session).collect();
        Run { members, are_ours, clients, observers, known, credentials, release }
    }

    /// Makes the clients log their resumptions, as our leader does in the other run.
    pub(crate) fn log_resumptions(&mut self) {
        for (_, client) in &mut self.clients {
            client.logs_resumptions = true;
        }
    }

    /// Runs the next step and returns its line.
    pub(crate) fn step(&mut self, script: &mut Script) -> String {
        let (number, step) = script.step();
        let mut line = format!("{number}");
        match step {
            Step::Send(requests) => self.exchange(number, &requests, &mut line),
            Step::Reconnect { member, watches, late } => {
                let leader = self.members.len() - 1;
                let (at, client) = &mut self.clients[number];
                let mut old = client.reconnect(self.members[member]);
                let before = std::mem::replace(at, member);
                let session = client.session;
                write!(line, " reconnects to member {member}: {}", self.number(session)).expect("a string");
                self.set_watches(number, &watches, &mut line);
                // Our leader closes the old connection when the session moves to another member. Apache's leader
                // waits for the late request, and uses up a zxid for it.
                if let Some(late) = late
                    && (before != leader || member == leader)
                {
                    old.send(std::slice::from_ref(&late));
                    line += &self.reply(&late, &old.receive());
                }
            }
            Step::SendUnauthenticated(request) => {
                let (member, client) = &mut self.clients[number];
                client.reconnect_without_credentials(self.members[*member]);
                line += " without credentials";
                self.exchange(number, &[request], &mut line);
                self.reconnect(number);
            }
            Step::Renew => {
                self.exchange(number, &[(OpCode::CloseSession.code(), Vec::new())], &mut line);
                let (member, client) = &mut self.clients[number];
                let logs_resumptions = client.logs_resumptions;
                *client = Client::new(self.members[*member], self.credentials.as_ref());
                client.logs_resumptions = logs_resumptions;
                self.known.push(client.session);
            }
            Step::Visit(handshake) => self.visit(number, &handshake, &mut line),
        }

        self.settle(&mut line);
        // The addresses of the members differ only in their network.
        let address = self.members[0].ip().to_string();
        line.replace(&address[..=address.rfind('.').expect("an IPv4 address")], "net.")
    }

    fn visit(&mut self, number: usize, handshake: &Handshake, line: &mut String) {
        let (member, client) = &self.clients[number];
        let request = ConnectRequest {
            protocol_version: handshake.protocol_version,
            last_zxid_seen: Zxid(client.last_zxid.0 + handshake.ahead),
            timeout_ms: handshake.timeout_ms,
            session_id: handshake.session,
            password: handshake.password.as_deref(),
            read_only: handshake.read_only,
        };

        let mut visitor = Connection::open(self.members[*member]);
        let answer = visitor.handshake(&request);
        write!(line, " is visited: {request:?}:").expect("a string");
        let Ok(answer) = answer else { return *line += " closed" };
        let ConnectResponse { timeout_ms, session_id, password, read_only } =
            ConnectResponse::decode(&answer).expect("a valid reply to the handshake");
        let is_refused = session_id == SessionId::NONE;
        write!(line, " {timeout_ms} ms, refused: {is_refused}, password: {}", password != [0; 16]).expect("a string");
        write!(line, ", read-only: {read_only:?}").expect("a string");

        let close = (OpCode::CloseSession.code(), Vec::new());
        if !is_refused {
            visitor.send(&self.credentials.iter().cloned().chain([close]).collect::<Vec<_>>());
            if self.credentials.is_some() {
                visitor.receive();
            }
            visitor.receive();
        }
        write!(line, " closed: {}", visitor.is_closed()).expect("a string");
    }

    /// The watches and the ephemeral nodes that each member lists for operators, one per line.
    pub(crate) fn inventory(&self) -> Vec<String> {
        let mut lines = Vec::new();
        for (member, address) in self.members.iter().enumerate() {
            let send_word = |word| four_letter_word(*address, word, WAIT_MAX).expect("the member replies");
            let watches = send_word("wchp");
            let dump = send_word("dump");
            let (_, ephemerals) = dump.split_once("Sessions with Ephemerals").expect("dump lists them");
            let ephemerals = ephemerals.split("Connections dump").next().unwrap_or_default();
            for (kind, list) in [("watched", &*watches), ("ephemeral", ephemerals)] {
                let mut head = "";
                for line in list.lines() {
                    match line.strip_prefix('\t') {
                        None => head = line,
                        Some(item) => lines.push(format!("{kind} on {member}: {head} {item}")),
                    }
                }
            }
        }

        // Ours reads a path that is not UTF-8 with other replacement characters.
        lines.retain(|line| !line.contains('\u{fffd}'));
        for line in &mut lines {
            let number = self.known.iter().position(|session| line.contains(&session.to_string()));
            let number = number.expect("only the clients have watches and ephemeral nodes");
            *line = line.replace(&self.known[number].to_string(), &format!("session {number}"));

            // Ours lists `?` for a character that could control a terminal.
            *line = corral_table::masked(line);
        }
        lines.sort();
        lines
    }

    pub(crate) fn reconnect_all(&mut self) {
        for number in 0..SESSIONS {
            self.reconnect(number);
        }
    }

    fn reconnect(&mut self, number: usize) {
        let (member, client) = &mut self.clients[number];
        client.reconnect(self.members[*member]);
    }

    /// Sends all requests at once. If the server closes the connection, the client reconnects.
    fn exchange(&mut self, number: usize, requests: &[RawRequest], line: &mut String) {
        let mut replies = self.replies(number, requests);
        for (request, reply) in requests.iter().zip(&mut replies) {
            reply.events.retain(|event| !is_withheld(self.are_ours[self.clients[number].0], event));
            *line += &self.reply(request, reply);
        }
        let (last, reply) = requests.iter().zip(&replies).next_back().expect("there is a request");
        if self.clients[number].1.is_closed_after(last.0, reply) {
            *line += " closed";
            if last.0 != OpCode::CloseSession.code() {
                self.reconnect(number);
            }
        }
    }

    /// Under Apache's leader, our members log a failed write before the first `sync` of a resumed session. A client of
    /// Apache's member sends that write itself, so that all later zxids must still be equal.
    fn replies(&mut self, number: usize, requests: &[RawRequest]) -> Vec<Reply> {
        let (member, client) = &mut self.clients[number];
        let Some(sync_at) = requests.iter().position(|(op, _)| *op == OpCode::Sync.code()) else {
            return client.exchange(requests);
        };
        let has_resumed = std::mem::take(&mut client.has_resumed);
        let has_our_leader = self.are_ours.last() == Some(&true);
        if !has_resumed || self.members.len() == 1 || self.are_ours[*member] || has_our_leader {
            return client.exchange(requests);
        }

        let mut requests = requests.to_vec();
        requests.insert(sync_at, failing_write());

        let mut replies = client.exchange(&requests);
        let failed_write = replies.remove(sync_at);
        replies[sync_at].events.extend(failed_write.events);
        replies
    }

    fn set_watches(&mut self, number: usize, packets: &[PastWatches], line: &mut String) {
        let client = &mut self.clients[number].1;
        let last = client.last_zxid;

        // Our server withholds the events of one-shot watches on nodes that the client may not read, so leave those
        // watches out.
        let mut hidden: Vec<&String> = packets.iter().flat_map(|packet| packet.lists.iter().flatten()).collect();
        hidden.retain(|path| client.may_not_read(path));

        let request = |packet: &PastWatches| {
            let mut body = (last.0 - packet.behind).to_be_bytes().to_vec();
            for (index, list) in packet.lists.iter().enumerate() {
                let is_one_shot = index < 3;
                let list = Vec::from_iter(list.iter().filter(|path| !is_one_shot || !hidden.contains(path)));
                body.extend((list.len() as u32).to_be_bytes());
                for path in list.iter() {
                    put_string(&mut body, path);
                }
            }
            (packet.op.code(), body)
        };
        let requests: Vec<RawRequest> = packets.iter().map(request).collect();

        let replies = client.exchange(&requests);
        for (request, reply) in requests.iter().zip(replies) {
            *line += &self.reply(request, &reply);
        }
    }

    /// Pings all clients until all members have applied the same txns. Adds the events that arrive to the line.
    #[expect(clippy::disallowed_methods, reason = "a member may be slow, but not for ever")]
    fn settle(&mut self, line: &mut String) {
        let ping = [(OpCode::Ping.code(), Vec::new())];
        let mut events = Vec::new();
        let late = Instant::now() + WAIT_MAX;
        loop {
            let mut all: Vec<&mut Client> = self.clients.iter_mut().map(|(_, client)| client).collect();
            all.extend(&mut self.observers);
            for client in all.iter_mut() {
                client.send(&ping);
            }
            let mut zxids = BTreeSet::new();
            for (number, client) in all.iter_mut().enumerate() {
                let Reply { events: received, content } = client.receive();
                let (header, _) = content.unwrap_or_else(|| panic!("{line}: a ping must be answered"));
                zxids.insert(header.zxid);
                events.extend(received.into_iter().map(|event| (number, event)));
            }
            if zxids.len() == 1 {
                break;
            }
            assert!(Instant::now() < late, "{line}: the members do not apply the same txns: {zxids:?}");
        }

        let is_ours = |number: usize| self.clients.get(number).is_some_and(|(member, _)| self.are_ours[*member]);
        events.retain(|(number, event)| !is_withheld(is_ours(*number), event));
        *line += &self.events(events.iter().map(|(number, event)| (number.to_string(), event)));
    }

    /// Events, each with the name of its receiver. They are sorted: when a session ends, the events for its
    /// ephemeral nodes come in any order.
    fn events<'a>(&self, events: impl Iterator<Item = (String, &'a Event)>) -> String {
        let has_zxid = has_event_zxids(self.release);
        let text = |(receiver, (kind, path, zxid)): (String, &Event)| {
            let zxid = if has_zxid { format!(" @{:x}", zxid.0) } else { String::new() };
            format!(" {receiver}<{kind:?} {path}{zxid}")
        };
        let mut events: Vec<String> = events.map(text).collect();
        events.sort();
        events.concat()
    }

    /// A request and everything that the server sent for it.
    fn reply(&self, (op, body): &RawRequest, reply: &Reply) -> String {
        let name = OpCode::from_code(*op).map_or(format!("op {op}"), |op| format!("{op:?}"));
        let mut text = format!(" {name} {}:", brief(&String::from_utf8_lossy(body).escape_debug().to_string()));
        text += &self.events(reply.events.iter().map(|event| (String::new(), event)));
        let Some((header, body)) = &reply.content else { return text + " no reply" };
        let error = ErrorCode::from_code(header.error).map_or(header.error.to_string(), |error| format!("{error:?}"));
        text + &format!(" {error} @{:x}{};", header.zxid.0, self.body(*op, header.error, body))
    }

    /// The body of a reply as readable text. Clients skip the body of an error.
    fn body(&self, op: i32, error: i32, body: &[u8]) -> String {
        if error != 0 {
            return String::new();
        }
        let Some(op) = OpCode::from_code(op) else { return String::new() };

        let mut d = Decoder::new(body);
        let text = match Response::decode(op, &mut d) {
            Err(_) => format!(" {body:02x?}"),
            Ok(response) => self.response(response),
        };
        if d.is_empty() { text } else { format!("{text} and {} bytes more", d.rest().len()) }
    }

    fn response(&self, response: Response<'_>) -> String {
        let text = |data: Option<&[u8]>| data.map_or("null".to_owned(), |data| brief(&String::from_utf8_lossy(data)));
        let names = |names: corral_proto::jute::StrList<'_>| {
            let mut names: Vec<&str> = names.iter().collect();
            names.sort();
            names.join(" ")
        };

        match response {
            Response::Empty => String::new(),
            Response::Sasl(token) => format!(" {token:?}"),
            Response::Path(path) => format!(" {path}"),
            Response::PathStat(path, stat) => format!(" {path} {}", self.stat(&stat)),
            Response::Stat(stat) => format!(" {}", self.stat(&stat)),
            Response::Data(data, stat) => format!(" {:?} {}", text(data), self.stat(&stat)),
            Response::Children(list) => format!(" [{}]", names(list)),
            Response::ChildrenStat(list, stat) => format!(" [{}] {}", names(list), self.stat(&stat)),
            Response::Acl(acl, stat) => {
                let mut entries: Vec<_> = acl.iter().map(|acl| (acl.perms, acl.scheme, acl.id)).collect();
                // The ids that replace an entry with the scheme `auth` come in any order.
                for group in entries.chunk_by_mut(|a, b| (a.0, a.1) == (b.0, b.1)) {
                    group.sort();
                }
                let entries: Vec<String> =
                    entries.iter().map(|(perms, scheme, id)| format!("{scheme:?}:{id:?}:{perms}")).collect();
                format!(" {} {}", entries.join(","), self.stat(&stat))
            }
            Response::WhoAmI(ids) => {
                let mut ids: Vec<String> = ids.iter().map(|(scheme, id)| format!("{scheme}:{id}")).collect();
                ids.sort();
                format!(" {}", ids.join(","))
            }
            Response::Sync(path) => format!(" {path:?}"),
            Response::Zero => " 0".to_owned(),
            Response::Number(number) => format!(" {number}"),
            Response::Multi(results) => results.iter().fold(String::new(), |line, result| {
                line + &match result {
                    MultiResult::Create { path } => format!(" create {path}"),
                    MultiResult::Create2 { path, stat } => format!(" create2 {path} {}", self.stat(stat)),
                    MultiResult::Delete => " delete".to_owned(),
                    MultiResult::SetData { stat } => format!(" set {}", self.stat(stat)),
                    MultiResult::Check => " check".to_owned(),
                    MultiResult::Data { data, stat } => format!(" {:?} {}", text(*data), self.stat(stat)),
                    MultiResult::Children(list) => format!(" [{}]", names(*list)),
                    MultiResult::Error(error) => format!(" {error:?}"),
                }
            }),
        }
    }

    fn stat(&self, stat: &Stat) -> String {
        let Stat { czxid, mzxid, pzxid, version, cversion, aversion, data_length, num_children, .. } = stat;
        let zxids = format!("{:x}/{:x}/{:x}", czxid.0, mzxid.0, pzxid.0);
        let owner = self.number(stat.ephemeral_owner);
        format!("({zxids} v{version}/{cversion}/{aversion} {data_length}b {num_children}c {owner})")
    }

    fn number(&self, session: SessionId) -> String {
        match self.known.iter().position(|known| *known == session) {
            _ if session == SessionId::NONE => "-".to_owned(),
            Some(number) => format!("session {number}"),
            None => "an unknown session".to_owned(),
        }
    }
}

/// Our server reports the creation of a protected node once the client may read it. Apache's drops that event.
fn is_withheld(is_ours: bool, (kind, _, zxid): &Event) -> bool {
    is_ours && *kind == EventType::NodeCreated && *zxid == Zxid(-1)
}

/// The text, or its beginning and a checksum if it is long.
fn brief(text: &str) -> String {
    match text.char_indices().nth(TEXT_MAX) {
        None => text.to_owned(),
        Some(_) => {
            let begin: String = text.chars().take(20).collect();
            format!("{begin}… ({} bytes, checksum {:x})", text.len(), crc32c::crc32c(text.as_bytes()))
        }
    }
}

//! The connections of clients. One core of a server serves each connection. It reads as much as it wants, and
//! sends no more than the client's receive buffer can hold.

use super::super::client::Phase;
use super::super::member::ProcessState;
use super::super::network::Pipe;
use super::steps::Cause;
use super::*;
use corral_engine::disk::simulated::SimulatedDisk;
use corral_machine::clients::worker::Worker;
use corral_machine::event_loop::CoreMachine;
use corral_net::frame::Frames;
use corral_proto::{ConnectResponse, SessionId};
use rand::seq::IteratorRandom;
use std::net::Ipv4Addr;
use std::ops::ControlFlow;

impl World {
    pub(super) fn client(&mut self, index: usize) {
        let at = self.now + self.plan.settings.scaled(Duration::from_micros(self.random.random_range(100..8_000)));
        self.at(at, Event::Client(index));
        if self.now >= self.quiet_until {
            self.client_acts(index);
        }
    }

    /// A client connects, gives up its connection, or sends requests.
    pub(super) fn client_acts(&mut self, index: usize) {
        self.instruct(index);

        let ClientHost { client, conn, .. } = &self.clients[index];
        match (client.phase, *conn) {
            (Phase::Away, None) => self.connect_client(index),
            (_, Some(id)) => {
                if self.fails_over(index) {
                    self.disconnect_client(index, id);
                } else {
                    self.send_requests(index, id);
                }
            }
            (phase, None) => unreachable!("{phase:?} without a connection"),
        }
    }

    /// Connects a client to a random core of a running member.
    fn connect_client(&mut self, index: usize) {
        let running = self.members.iter().filter(|member| member.life.is_some());
        let Some(member) = running.choose(&mut self.random) else { return };
        let life = member.life.as_ref().expect("chosen from running members");
        let core = self.random.random_range(0..life.cores.len());

        self.next_conn += 1;
        let id = self.next_conn;
        let host = &mut self.clients[index];
        let frame = host.client.connect();
        host.conn = Some(id);
        host.last_received = self.now;

        let capacity = [100, 600, 4 << 10, 1 << 20][self.random.random_range(0..4)];
        let conn = Conn {
            client: index,
            server: life.process.id,
            core,
            slot: None,
            to_server: VecDeque::from([Some(frame)]),
            unread: VecDeque::new(),
            frames: Frames::new(1 << 20),
            to_client: VecDeque::new(),
            capacity: capacity.max(self.plan.settings.value_max / 2),
            is_backpressured: false,
            stalled_until: Duration::ZERO,
        };
        self.conns.insert(id, conn);
        self.send_to_server(id);
    }

    /// Decides whether a client gives up its connection, after a timeout or at random.
    fn fails_over(&mut self, index: usize) -> bool {
        let host = &self.clients[index];
        let silence = self.now.saturating_sub(host.last_received);
        let has_timed_out = host.client.waits() && silence > self.plan.settings.scaled(self.client_timeout);
        self.counts.client_timeouts += u64::from(has_timed_out && !self.faults_ended);
        has_timed_out || self.random.random_ratio(1, self.client_moves)
    }

    pub(super) fn disconnect_client(&mut self, index: usize, id: u64) {
        let host = &mut self.clients[index];
        host.client.disconnected();
        host.conn = None;

        if let Some(conn) = self.conns.get_mut(&id) {
            conn.to_server.push_back(None);
            conn.to_client.clear();
        }
        self.send_to_server(id);
    }

    fn send_requests(&mut self, index: usize, id: u64) {
        let seen = self.clients.iter().map(|host| host.client.seen_committed()).max().unwrap_or_default();
        let ClientHost { client, last_received, .. } = &mut self.clients[index];
        let waited = client.waits();
        let session = client.live_session();

        let burst = if self.random.random_ratio(1, 20) { self.random.random_range(2..80) } else { 1 };
        let burst = burst.max(client.planned());
        let frames: Vec<Vec<u8>> = std::iter::from_fn(|| client.next_request(self.now, seen)).take(burst).collect();
        if frames.is_empty() {
            return;
        }

        if let Some(session) = session
            && client.live_session().is_none()
        {
            self.live_sessions.closes(session);
            self.expiries.closed_by_client.insert(session);
        }
        if !waited {
            *last_received = self.now;
        }

        if let Some(conn) = self.conns.get_mut(&id) {
            conn.to_server.extend(frames.into_iter().map(Some));
        }
        self.send_to_server(id);
    }

    fn send_to_server(&mut self, id: u64) {
        self.transmit(Event::ToServer(id));
    }

    /// Requests arrive at a server, or the client has read and freed buffer space for more replies.
    pub(super) fn arrive_at_server(&mut self, id: u64) {
        let Some(conn) = self.conns.get_mut(&id) else { return };
        let Conn { server, core, .. } = *conn;
        conn.unread.append(&mut conn.to_server);

        let is_new = conn.slot.is_none();
        let refuses = |life: &Life| is_new && life.process.restarts_at.is_some();
        if !self.is_alive(server) || self.members[server.member].life.as_deref().is_some_and(refuses) {
            return self.lose_conn(id);
        }

        self.on_core(server.member, core, Cause::Event, |world, machine, process| {
            let conn = world.conns.get_mut(&id).expect("looked at just now");
            let slot = *conn.slot.get_or_insert_with(|| {
                let slot = machine.clients.worker.open(Ipv4Addr::LOCALHOST.into()).slot;
                process.conns[core].insert(slot, id);
                slot
            });
            process.unread[core].insert(slot);
            if std::mem::take(&mut conn.is_backpressured) {
                world.flush(&mut machine.clients.worker, process, core, slot, false);
                machine.clients.worker.on_writable(slot, process.now(world.now).uptime);
            }
        });
    }

    /// Gives the worker of a core as many of the arrived requests as it wants.
    pub(super) fn feed(
        &mut self,
        machine: &mut CoreMachine<SimulatedDisk, Pipe>,
        process: &mut ProcessState,
        core: usize,
        now: Now,
    ) {
        for slot in std::mem::take(&mut process.unread[core]) {
            let Some(id) = process.conns[core].get(&slot).copied() else { continue };
            let Some(conn) = self.conns.get_mut(&id) else { continue };
            if let Some(None) = conn.unread.front() {
                machine.clients.worker.close(slot);
                process.conns[core].remove(&slot);
                self.conns.remove(&id);
                continue;
            }

            // A large frame arrives in parts, and its rest is read only once there is memory for it.
            let is_large = |frame: &Vec<u8>| self.plan.settings.has_memory_limits() && frame.len() > 1 << 10;
            if let Some(Some(frame)) = conn.unread.front()
                && is_large(frame)
                && machine.clients.worker.wants_more(slot)
            {
                machine.clients.worker.receives(slot, frame.len());
            }

            if !conn.unread.is_empty() && machine.clients.worker.wants_more(slot) {
                let applied = process.exchange.tree.read().last_applied();
                let mut read_at_zxid = None;
                let scope = process.account.enter();
                machine.run(now, |run| {
                    while let Some(Some(frame)) = conn.unread.pop_front_if(|next| next.is_some()) {
                        // A core whose lease has ended has just closed the connection. Only the frames of an open one
                        // can do without the tree.
                        let mut was_open = true;
                        let flow = run.frame(slot, &frame, |worker, _| was_open = worker.wants_more(slot));
                        if was_open {
                            read_at_zxid = Some(applied);
                        }
                        if flow.is_break() || conn.unread.front().and_then(Option::as_ref).is_some_and(is_large) {
                            break;
                        }
                    }
                });
                drop(scope);
                if self.plan.settings.has_memory_limits() {
                    machine.clients.worker.update_socket(slot, |_| ());
                }

                let host = &self.clients[conn.client];
                // A local session is in no tree, and may end with its connection.
                let is_global = |session: &_| {
                    !self.plan.settings.has_local_sessions
                        || process.exchange.tree.read().sessions().contains_key(session)
                };
                if let Some(since) = read_at_zxid
                    && host.conn == Some(id)
                    && let Some(session) = host.client.live_session()
                    && is_global(&session)
                {
                    self.live_sessions.touch(session, self.now, process.id, since);
                }
            }

            if !conn.unread.is_empty() {
                process.unread[core].insert(slot);
            }
        }
    }

    /// True if a worker wants a request that has arrived and was not read.
    pub(super) fn has_unread(
        &self,
        machine: &CoreMachine<SimulatedDisk, Pipe>,
        process: &ProcessState,
        core: usize,
    ) -> bool {
        process.unread[core].iter().any(|slot| {
            let conn = process.conns[core].get(slot).and_then(|id| self.conns.get(id));
            conn.is_some_and(|conn| {
                let ends = matches!(conn.unread.front(), Some(None));
                ends || !conn.unread.is_empty() && machine.clients.worker.wants_more(*slot)
            })
        })
    }

    pub(super) fn arrive_at_client(&mut self, id: u64) {
        let late = self.now + Duration::from_millis(self.random.random_range(10..400));
        let stalls = self.random.random_ratio(1, 300);
        let Some(conn) = self.conns.get_mut(&id) else { return };
        if stalls {
            conn.stalled_until = late;
        }
        if conn.stalled_until > self.now {
            let at = conn.stalled_until;
            return self.at(at, Event::ToClient(id));
        }

        let index = conn.client;
        let frames: Vec<_> = conn.to_client.drain(..).collect();
        if conn.is_backpressured {
            self.send_to_server(id);
        }

        for frame in frames {
            let host = &mut self.clients[index];
            if host.conn != Some(id) {
                return;
            }
            host.last_received = self.now;

            let Some(frame) = frame else {
                self.lose_conn(id);
                continue;
            };
            let resuming = host.client.resuming();
            let outcome = host.client.on_frame(&frame);
            if host.client.phase == Phase::Away {
                host.conn = None;
                if let Some(session) = resuming {
                    self.check_rejection(session);
                }
            }
            if let Some(outcome) = outcome {
                self.trace(None, || format!("client {} {outcome}", index + 1));
            }
        }

        self.check_lock();
    }

    pub(super) fn lose_conn(&mut self, id: u64) {
        let Some(conn) = self.conns.remove(&id) else { return };
        let host = &mut self.clients[conn.client];
        if host.conn == Some(id) {
            host.client.disconnected();
            host.conn = None;
        }
    }

    /// Sends the output of a connection to the client, as far as the connection has capacity.
    pub(super) fn flush(
        &mut self,
        worker: &mut Worker,
        process: &mut ProcessState,
        core: usize,
        slot: u32,
        by_timer: bool,
    ) {
        let Some(id) = process.conns[core].get(&slot).copied() else { return };
        let Some((out, closing)) = worker.output(slot, process.now(self.now).uptime) else { return };
        let conn = self.conns.get_mut(&id).expect("the simulator has every connection of a worker");
        let was_backpressured = conn.is_backpressured;

        let waiting: usize = conn.to_client.iter().flatten().map(Vec::len).sum();
        let count = out.rest().len().min(conn.capacity.saturating_sub(waiting));
        let mut frames = Vec::new();
        let whole = conn.frames.feed(&out.rest()[..count], |frame| {
            frames.push(Some(frame.to_vec()));
            ControlFlow::Continue(())
        });
        assert!(whole.is_ok(), "the worker writes valid frames");
        out.advance(count);

        let host = &mut self.clients[conn.client];
        let is_refused =
            host.client.phase == Phase::ShakingHands && matches!(&frames[..], [Some(it)] if is_refusal(it));
        if count > 0 && host.conn == Some(id) && !is_refused {
            host.answered = Some((id, self.now));
        }
        conn.is_backpressured = !out.rest().is_empty();
        let is_backpressured = conn.is_backpressured;

        let answers = frames.iter().flatten().filter(|frame| is_answer(frame));
        // A worker polls for the memory that other cores return.
        let may_wait = was_backpressured || self.plan.settings.has_memory_limits();
        assert!(
            !by_timer || may_wait || answers.count() == 0,
            "promptness: a reply has waited for nothing but a timer"
        );

        if !is_backpressured {
            worker.take_unsent(slot);
        }
        worker.sent(slot);
        if closing && !is_backpressured {
            frames.push(None);
            worker.close(slot);
            process.conns[core].remove(&slot);
        }

        if frames.is_empty() && !is_backpressured {
            return;
        }
        conn.to_client.extend(frames);
        self.transmit(Event::ToClient(id));
    }
}

/// True for the answer to a handshake that tells the client of the end of its session.
fn is_refusal(frame: &[u8]) -> bool {
    ConnectResponse::decode(frame).is_ok_and(|response| response.session_id == SessionId::NONE)
}

/// True for a reply to a request. It starts with the xid of the request, which is always positive here. The
/// reply to a connect request starts with 0, an event with -1.
fn is_answer(frame: &[u8]) -> bool {
    frame.first_chunk().is_some_and(|xid| i32::from_be_bytes(*xid) > 0)
}

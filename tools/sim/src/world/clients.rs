//! The connections of clients. One core of a server serves each connection. It reads as much as it wants, and
//! sends no more than the client's receive buffer can hold.

use super::super::client::Phase;
use super::super::member::ProcessState;
use super::super::network::Pipe;
use super::steps::Cause;
use super::*;
use corral_engine::disk::simulated::SimulatedDisk;
use corral_net::frame::Frames;
use corral_server::clients::worker::Worker;
use corral_server::machine::Machine;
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
        let now = self.now;
        let (client, conn, last_received) = &mut self.clients[index];
        match (client.phase, *conn) {
            (Phase::Away, None) => {
                let Some(member) = self.members.iter().filter(|member| member.life.is_some()).choose(&mut self.random)
                else {
                    return;
                };
                let life = member.life.as_ref().expect("chosen from running members");
                let core = self.random.random_range(0..life.cores.len());
                self.next_conn += 1;
                let (id, frame) = (self.next_conn, client.connect());
                (*conn, *last_received) = (Some(id), self.now);
                let conn = Conn {
                    client: index,
                    server: life.process.id,
                    core,
                    slot: None,
                    to_server: VecDeque::from([Some(frame)]),
                    unread: VecDeque::new(),
                    frames: Frames::new(1 << 20),
                    to_client: VecDeque::new(),
                    room: [100, 600, 4 << 10, 1 << 20][self.random.random_range(0..4)]
                        .max(self.plan.settings.value_max / 2),
                    is_choked: false,
                    dozes_until: Duration::ZERO,
                };
                self.conns.insert(id, conn);
                self.send_to_server(id);
            }
            (_, Some(id)) => {
                let (timeout, moves) = self.client_failover;
                let tired =
                    client.waits() && self.now.saturating_sub(*last_received) > self.plan.settings.scaled(timeout);
                if tired || self.random.random_ratio(1, moves) {
                    client.disconnected();
                    *conn = None;
                    if let Some(conn) = self.conns.get_mut(&id) {
                        conn.to_server.push_back(None);
                        conn.to_client.clear();
                    }
                    return self.send_to_server(id);
                }
                let waited = client.waits();
                let burst = if self.random.random_ratio(1, 20) { self.random.random_range(2..80) } else { 1 };
                let burst = burst.max(client.planned());
                let session = client.live_session();
                let frames: Vec<Vec<u8>> = std::iter::from_fn(|| client.ask(now)).take(burst).collect();
                if frames.is_empty() {
                    return;
                }
                if let Some(session) = session.filter(|_| client.live_session().is_none()) {
                    self.live_sessions.closes(session);
                }
                if !waited {
                    *last_received = self.now;
                }
                if let Some(conn) = self.conns.get_mut(&id) {
                    conn.to_server.extend(frames.into_iter().map(Some));
                }
                self.send_to_server(id);
            }
            (phase, None) => unreachable!("{phase:?} without a connection"),
        }
    }

    fn send_to_server(&mut self, id: u64) {
        self.transmit(Event::ToServer(id));
    }

    /// Requests arrive at a server, or the client has read and made room for more replies.
    pub(super) fn arrive_at_server(&mut self, id: u64) {
        let Some(conn) = self.conns.get_mut(&id) else { return };
        let (server, core) = (conn.server, conn.core);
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
            if std::mem::take(&mut conn.is_choked) {
                world.flush(&mut machine.clients.worker, process, core, slot, false);
            }
        });
    }

    /// Gives the worker of a core as many of the arrived requests as it wants.
    pub(super) fn feed(
        &mut self,
        machine: &mut Machine<SimulatedDisk, Pipe>,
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
            if !conn.unread.is_empty() && machine.clients.worker.wants_more(slot) {
                let (mut read_at_zxid, scope) = (None, process.account.enter());
                machine.with_tree(now, |worker, tree, port| {
                    while let Some(Some(frame)) = conn.unread.pop_front_if(|next| next.is_some()) {
                        // A core whose lease has ended has just closed the connection.
                        read_at_zxid = read_at_zxid.or(worker.wants_more(slot).then(|| tree.last_applied()));
                        port.next_frame();
                        if worker.frame(tree, port, now.uptime, slot, &frame).is_break() {
                            break;
                        }
                    }
                });
                drop(scope);
                let (client, own, _) = &self.clients[conn.client];
                // A local session is in no tree, and may end with its connection.
                let is_global = |session: &_| {
                    !self.plan.settings.has_local_sessions
                        || process.exchange.tree.read().sessions().contains_key(session)
                };
                let session = client.live_session().filter(|_| *own == Some(id)).filter(is_global);
                if let (Some(since), Some(session)) = (read_at_zxid, session) {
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
        machine: &Machine<SimulatedDisk, Pipe>,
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
        let dozes = self.random.random_ratio(1, 300);
        let Some(conn) = self.conns.get_mut(&id) else { return };
        if dozes {
            conn.dozes_until = late;
        }
        if conn.dozes_until > self.now {
            let at = conn.dozes_until;
            return self.at(at, Event::ToClient(id));
        }
        let index = conn.client;
        let frames: Vec<_> = conn.to_client.drain(..).collect();
        if conn.is_choked {
            self.send_to_server(id);
        }
        for frame in frames {
            let (client, own, last_received) = &mut self.clients[index];
            if *own != Some(id) {
                return;
            }
            *last_received = self.now;
            match frame {
                Some(frame) => {
                    let outcome = client.on_frame(&frame);
                    let gone = client.phase == Phase::Away;
                    if gone {
                        *own = None;
                    }
                    if let Some(outcome) = outcome {
                        self.trace(None, || format!("client {} {outcome}", index + 1));
                    }
                }
                None => self.lose_conn(id),
            }
        }
    }

    /// Closes a connection, and tells the client.
    pub(super) fn lose_conn(&mut self, id: u64) {
        let Some(conn) = self.conns.remove(&id) else { return };
        let (client, own, _) = &mut self.clients[conn.client];
        if *own == Some(id) {
            client.disconnected();
            *own = None;
        }
    }

    /// Sends the output of a connection to the client, as far as there is room.
    pub(super) fn flush(
        &mut self,
        worker: &mut Worker,
        process: &mut ProcessState,
        core: usize,
        slot: u32,
        by_timer: bool,
    ) {
        let Some(id) = process.conns[core].get(&slot).copied() else { return };
        let Some((out, closing)) = worker.output(slot) else { return };
        let conn = self.conns.get_mut(&id).expect("the simulator has every connection of a worker");
        let was_choked = conn.is_choked;
        let waiting: usize = conn.to_client.iter().flatten().map(Vec::len).sum();
        let count = out.rest().len().min(conn.room.saturating_sub(waiting));
        let mut frames = Vec::new();
        let whole = conn.frames.feed(&out.rest()[..count], |frame| {
            frames.push(Some(frame.to_vec()));
            ControlFlow::Continue(())
        });
        assert!(whole.is_ok(), "the worker writes valid frames");
        out.advance(count);
        conn.is_choked = !out.rest().is_empty();
        let is_choked = conn.is_choked;
        let answers = frames.iter().flatten().filter(|frame| is_answer(frame));
        assert!(
            !by_timer || was_choked || answers.count() == 0,
            "promptness: a reply has waited for nothing but a timer"
        );
        if !is_choked {
            worker.take_unsent(slot);
        }
        worker.sent(slot);
        if closing && !is_choked {
            frames.push(None);
            worker.close(slot);
            process.conns[core].remove(&slot);
        }
        if frames.is_empty() && !is_choked {
            return;
        }
        conn.to_client.extend(frames);
        self.transmit(Event::ToClient(id));
    }
}

/// True for a reply to a request. It starts with the xid of the request, which is always positive here. The
/// reply to a connect request starts with 0, an event with -1.
fn is_answer(frame: &[u8]) -> bool {
    frame.first_chunk().is_some_and(|xid| i32::from_be_bytes(*xid) > 0)
}

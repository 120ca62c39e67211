//! Collects an [`Overview`] from the cores, the samples of the load and the newest walk of the tree.

use super::ServerState;
use super::core_calls::CalledCore;
use crate::admin::health::{self, Verdict};
use crate::admin::listings::ListingSource;
use crate::admin::overview::{LastElection, Overview, SessionUsage};
use crate::admin::protected::parse_session;
use crate::admin::usage::ROWS;
use corral_machine::stages::client::Client;
use corral_machine::traffic::ranking::Load;
use corral_proto::SessionId;
use std::cmp::Reverse;
use std::io;
use std::ops::Range;
use std::sync::Arc;

impl ServerState {
    /// Makes a new overview, and keeps it for the status page. This waits for the cores.
    pub(crate) fn refresh_overview(&self) -> io::Result<Arc<Overview>> {
        let report = self.wait_for_report()?;
        let info = self.info();
        let (members, reported) = health::members(&info, &report);
        let ports = info.conf.iter().filter(|(key, _)| matches!(*key, "clientPort" | "secureClientPort"));
        let listed = info.members.iter().flat_map(|members| &members.all);

        let mut overview = Overview {
            server_id: info.members.as_ref().map(|members| members.me.0),
            client_ports: ports
                .filter_map(|(_, port)| port.parse().ok())
                .chain(info.client_address.map(|at| at.port()))
                .collect(),
            election_addresses: listed.map(|(id, member)| (id.0, member.election_address())).collect(),
            admin_port: info.admin_port,
            verdict: Verdict::of(&members, &reported),
            reported,
            members,
            load: Some(self.samples.load(self.uptime())),
            ..Overview::default()
        };
        overview.client_ports.sort_unstable();
        overview.client_ports.dedup();
        overview.last_election = report.replica().elections.last.map(|last| LastElection {
            epoch: last.epoch,
            is_from_leader: report.replica().elections.leads_since.is_some(),
            pause_ms: last.pause.as_millis() as u64,
            age_seconds: self.uptime().saturating_sub(last.ended_at).as_secs(),
            cause: last.cause.map_or("the former one handed over", |cause| cause.reason()).to_owned(),
        });
        if report.replica().mode().is_some() {
            overview.tree_percent = Some(100 * report.replica().tree_memory / report.replica().tree_capacity.max(1));
            overview.tree = self.surveys.request(self);
            self.add_holders(&mut overview)?;
            self.mark_ended_sessions(overview.load.get_or_insert_default())?;
        }

        let overview = Arc::new(overview);
        *self.overview.lock() = overview.clone();
        Ok(overview)
    }

    fn mark_ended_sessions(&self, load: &mut Load) -> io::Result<()> {
        let sessions = Vec::from_iter(load.sessions.iter().map(|busy| parse_session(&busy.name.session)));
        let have_ended = self.on_core(0, move |core| {
            Vec::from_iter(sessions.into_iter().map(|session| session.is_some_and(|session| core.has_ended(session))))
        })?;

        for (busy, has_ended) in load.sessions.iter_mut().zip(have_ended) {
            busy.now.get_or_insert_default().has_ended = has_ended;
        }
        Ok(())
    }

    fn add_holders(&self, overview: &mut Overview) -> io::Result<()> {
        let ephemerals = self.ephemeral_counts();
        let mut most = ephemerals.clone();
        most.sort_by_key(|(_, count)| Reverse(*count));
        let owners: Vec<SessionId> = most.iter().take(ROWS).map(|(session, _)| *session).collect();

        let holder = |(session, client, watches)| {
            let index = ephemerals.binary_search_by_key(&session, |(session, _)| *session);
            SessionUsage { client, watches, ephemerals: index.map_or(0, |index| ephemerals[index].1) }
        };
        overview.add_holders(owners.iter().map(|session| holder((*session, Client::new(*session, []), None))));
        let add = |page: Vec<_>| {
            overview.add_holders(page.into_iter().map(holder));
            Ok(())
        };
        self.read_pages(|core| core.slots(), move |core, slots| notable_clients(core, slots, &owners), add)
    }
}

/// The clients in these slots that have the most watches or are among `owners`, with the number of their watches.
fn notable_clients(
    core: &mut dyn CalledCore,
    slots: Range<usize>,
    owners: &[SessionId],
) -> Vec<(SessionId, Client, Option<u64>)> {
    let worker = core.worker();
    let slots = slots.map(|slot| slot as u32);
    let mut all: Vec<_> =
        slots.filter_map(|slot| Some((worker.watches().count_of(slot), worker.session(slot)?, slot))).collect();
    all.sort_unstable_by_key(|(watches, ..)| Reverse(*watches));

    let mut notable = Vec::new();
    for (rank, (watches, session, slot)) in all.into_iter().enumerate() {
        if rank < ROWS || owners.contains(&session) {
            notable.push((session, worker.client(slot), Some(watches.into())));
        }
    }
    notable
}

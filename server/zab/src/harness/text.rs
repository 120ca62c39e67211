//! Prints the actions and the members of a cluster, for the scenario files and for a seed that fails.
//!
//! A zxid is printed as `epoch.counter`, and a configuration as its voters, its observers after a `+`, and its version:
//! `{1 2 3 +4}@1.0`.

use super::{Cluster, designated, proposed_configuration};
use crate::message::Message;
use crate::{Action, Configuration, LinkId, Membership, PeerPort, Transition};
use corral_proto::peer::{PacketKind, PeerState, Vote};
use corral_proto::{ServerId, Zxid};

pub(crate) fn zxid(zxid: Zxid) -> String {
    format!("{}.{}", zxid.epoch(), zxid.counter())
}

fn configuration(configuration: &Configuration) -> String {
    let ensemble = configuration.ensemble();
    let members = ensemble.members().map(|id| format!("{}{id}", if ensemble.is_voter(id) { "" } else { "+" }));
    format!("{{{}}}@{}", members.collect::<Vec<_>>().join(" "), zxid(configuration.version()))
}

fn membership(membership: &Membership) -> String {
    membership.configurations().map(configuration).collect::<Vec<_>>().join(", pending ")
}

fn packet(message: &Message) -> String {
    if let Some(leader) = designated(message) {
        return format!("PING (next leader {leader})");
    }

    let detail = match (message.kind, message.bytes()) {
        (PacketKind::UpToDate, _) => return "UPTODATE".to_owned(),
        (PacketKind::Proposal, record) => proposed_configuration(record).as_ref().map(configuration),
        (PacketKind::NewLeader, text) => {
            Configuration::parse(str::from_utf8(text).unwrap()).ok().as_ref().map(configuration)
        }
        (PacketKind::AckEpoch, [a, b, c, d, ..]) => {
            Some(format!("(current epoch {})", i32::from_be_bytes([*a, *b, *c, *d])))
        }
        (PacketKind::CommitAndActivate | PacketKind::InformAndActivate, data) => Some(format!("(leader {})", data[7])),
        _ => None,
    };

    let kind = format!("{:?}", message.kind).to_uppercase();
    [kind, zxid(message.zxid)].into_iter().chain(detail).collect::<Vec<_>>().join(" ")
}

/// One line for an action of member `id`. `None` for an action that only goes with others.
pub(crate) fn action(id: ServerId, action: &Action) -> Option<String> {
    // The id of a link has the digits of its two ends.
    let other = |link: &LinkId| (link.0 / 1000 + link.0 / 100 % 10) as i64 - id.0;

    let what = match action {
        Action::Notify(to, notification) => {
            let state = format!("{:?}", notification.state).to_lowercase();
            let vote = match notification.vote {
                Vote::NONE => "nobody".to_owned(),
                vote => format!("{} (epoch {}, zxid {})", vote.leader, vote.epoch, zxid(vote.zxid)),
            };
            format!("-> {to} VOTE for {vote}, round {}, {state}", notification.round)
        }
        Action::Dial(to, PeerPort::Observer) => format!("dials the observer port of {to}"),
        Action::Dial(to, _) => format!("dials {to}"),
        Action::Listen(Some(PeerPort::Observer)) => "accepts observers".to_owned(),
        Action::Send(link, message) => format!("-> {} {}", other(link), packet(message)),
        Action::Snapshot(link, upto) => format!("-> {} SNAP {}", other(link), zxid(*upto)),
        Action::SendLogRange(link, range) => format!("-> {} the log up to {}", other(link), zxid(range.upto)),
        Action::Drop(link, why) => format!("closes its link to {}: {why}", other(link)),
        Action::Promise(epoch) => format!("promises epoch {epoch}"),
        Action::AdoptEpoch(epoch) => format!("adopts epoch {epoch}"),
        Action::StoreMembership(stored) => format!("stores {}", membership(stored)),
        Action::Append(run) => format!("appends {}", zxid(run.last())),
        Action::Truncate(to) => format!("truncates its log to {}", zxid(*to)),
        Action::Load(_, upto) => format!("loads the snapshot of {}", zxid(*upto)),
        Action::Serve => "serves clients".to_owned(),
        Action::Commit(upto) => format!("applies up to {}", zxid(*upto)),
        Action::Transition(Transition::Looking(_)) => "looks for a leader".to_owned(),
        Action::Transition(Transition::Elected(_, PeerState::Leading)) => "leads".to_owned(),
        Action::Transition(Transition::Elected(leader, PeerState::Observing)) => format!("observes {leader}"),
        Action::Transition(Transition::Elected(leader, _)) => format!("follows {leader}"),
        Action::ShowSuspicion(_)
        | Action::Retire(_)
        | Action::Listen(_)
        | Action::Verify(..)
        | Action::Deliver(..)
        | Action::Learn(_)
        | Action::Transition(_) => return None,
    };
    Some(format!("{id} {what}"))
}

/// One line for each member, with its role and its disk.
pub(crate) fn status(cluster: &Cluster) -> Vec<String> {
    let line = |id: &ServerId| {
        let disk = &cluster.members[id].disk;
        let role = cluster.peer(*id).map_or("down".to_owned(), |peer| {
            let leader = peer.leader().filter(|leader| leader != id).map(|leader| format!(" {leader}"));
            let is_waiting = if peer.serves() || peer.leader().is_none() { "" } else { " (not serving)" };
            format!("{:?}{}{is_waiting}", peer.state(), leader.unwrap_or_default()).to_lowercase()
        });

        let log = disk.log.iter().map(|(entry, _)| zxid(*entry)).collect::<Vec<_>>().join(" ");
        format!(
            "{id}: {role}, epoch {} (promised {}), log [{log}], {}",
            disk.current,
            disk.accepted,
            membership(&disk.membership)
        )
    };
    cluster.members.keys().map(line).collect()
}

//! Decides whether a server starts with its configured members, or with the list that is stored with its data.
//!
//! Once a `reconfig` request has changed the list, the newest version wins, because the configuration file may be
//! read-only or generated. Until then the list is only a copy of a file, so an edit wins, as with ZooKeeper.
//!
//! **Invariant**: an edit cannot make a second leader. Other voters take effect only when all of them have been
//! restarted with the edit, and only if the voters that are dropped are no quorum by themselves.
//!
//! **Not here**: reading the lists (`stored`).

use corral_engine::mutation::{self, Mutation};
use corral_proto::{ServerId, Zxid};
use corral_zab::server_spec::{Endpoint, PeerAddress, ServerSpec};
use corral_zab::{Configuration, Membership};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Source {
    Stored,
    /// The configuration, which the next leader gives a new version.
    Edited,
    /// The stored list, in which this server is the only voter. It proposes the configuration as a change, because the
    /// servers that already follow it need not have been restarted.
    Growing,
    /// This server would lead alone although its configuration lists other voters. It uses the stored list, unless the
    /// configuration was edited: the added servers could then elect a second leader.
    Conflict,
}

/// Returns true if the lists differ only as the files of one ensemble usually do: in a wildcard, or in a client port
/// that is left out.
pub(crate) fn is_same_list(one: &Configuration, other: &Configuration) -> bool {
    let mut lines = one.servers().values().zip(other.servers().values());
    one.ensemble() == other.ensemble() && lines.all(|(one, other)| is_same_line(one, other))
}

fn is_same_line(one: &ServerSpec, other: &ServerSpec) -> bool {
    let mut addresses = one.addresses.iter().zip(&other.addresses);
    let clients = one.client.iter().zip(&other.client);
    let secure_clients = one.secure_client.iter().zip(&other.secure_client);

    one.addresses.len() == other.addresses.len()
        && addresses.all(|(one, other)| is_same_address(one, other))
        && clients.chain(secure_clients).all(|(one, other)| is_same_endpoint(one, other))
}

fn is_same_address(one: &PeerAddress, other: &PeerAddress) -> bool {
    is_same_endpoint(&one.quorum, &other.quorum) && is_same_endpoint(&one.election, &other.election)
}

fn is_same_endpoint(one: &Endpoint, other: &Endpoint) -> bool {
    one.port == other.port && (one.host == other.host || one.is_wildcard() || other.is_wildcard())
}

/// Returns true if both lists have the same quorums.
pub(super) fn has_same_voters(one: &Configuration, other: &Configuration) -> bool {
    let one = one.ensemble();
    let other = other.ensemble();
    one.voters().chain(other.voters()).all(|id| one.voter(id) == other.voter(id))
}

/// Returns true if a `reconfig` request has made the stored list or its pending change. Other versions are the start of
/// an epoch.
pub(super) fn is_reconfigured(stored: &Membership) -> bool {
    stored.configurations().any(|list| list.version().counter() > 0)
}

/// Chooses for server `me`. The `stored` list is at least as new as the `configured` one.
pub(super) fn choose(me: ServerId, configured: &Configuration, stored: &Membership, is_reconfigurable: bool) -> Source {
    // The server has written that file itself, and could not bring it up to date.
    let is_behind = configured.version() > Zxid::ZERO && configured.version() < stored.version();
    let is_unchanged = is_same_list(configured, stored.committed());
    if is_behind || is_unchanged || mutation::is_on(Mutation::StoredListsOutrankEdits) {
        return Source::Stored;
    }

    let lists_several_voters = configured.ensemble().voters().len() > 1;
    let is_sole_voter = stored.ensemble().voters().eq([me]);

    if is_reconfigured(stored) {
        // The voters of a pending change count only while reconfiguration is enabled.
        let leads_alone = if is_reconfigurable { stored.voters().eq([me]) } else { is_sole_voter };
        return if leads_alone && lists_several_voters { Source::Conflict } else { Source::Stored };
    }

    if is_sole_voter && lists_several_voters {
        return if is_reconfigurable { Source::Growing } else { Source::Edited };
    }

    // The pending list counts, too, because it may be active on other members.
    if stored.configurations().all(|list| may_replace(configured, list)) { Source::Edited } else { Source::Stored }
}

/// Returns true if servers with the `edited` list and servers with the `old` one cannot each elect a leader.
fn may_replace(edited: &Configuration, old: &Configuration) -> bool {
    if has_same_voters(edited, old) {
        return true;
    }

    let remaining = edited.ensemble();
    let drops_a_quorum = old.ensemble().is_quorum(|id| !remaining.is_voter(id));
    remaining.voters().len() > 1 && !drops_a_quorum
}

#[cfg(test)]
mod tests {
    use super::*;
    use corral_zab::Ensemble;

    fn voters(count: i64, version: Zxid) -> Configuration {
        Configuration::without_addresses(&Ensemble::of_equals((1..=count).map(ServerId))).with_version(version)
    }

    #[test]
    fn an_edit_wins_until_the_first_reconfiguration() {
        let none = Zxid::ZERO;
        let first = Zxid::new(1, 0);
        let changed = Zxid::new(1, 7);
        for (stored, configured, expected) in [
            ((3, first), (3, none), Source::Stored),
            ((3, first), (5, none), Source::Edited),
            ((3, first), (5, first), Source::Edited),
            ((5, first), (3, none), Source::Edited),
            ((7, first), (3, none), Source::Stored),
            ((3, first), (1, none), Source::Stored),
            ((1, first), (3, none), Source::Growing),
            ((3, changed), (5, none), Source::Stored),
            ((1, changed), (3, none), Source::Conflict),
            ((1, changed), (3, changed), Source::Conflict),
            ((1, changed), (3, first), Source::Stored),
        ] {
            let membership = Membership::new(voters(stored.0, stored.1).into(), None);
            let chosen = choose(ServerId(1), &voters(configured.0, configured.1), &membership, true);
            assert_eq!(chosen, expected, "{stored:?} is stored, and {configured:?} is configured");
        }
        let changing = Membership::new(voters(3, first).into(), Some(voters(4, changed).into()));
        assert_eq!(choose(ServerId(1), &voters(5, none), &changing, true), Source::Stored);
    }

    #[test]
    fn a_wildcard_or_a_missing_client_port_is_no_edit() {
        let list = |line| Configuration::parse(&format!("server.1={line}")).unwrap();
        let lines = ["0.0.0.0:1:2;3", "a:1:2", "b:1:2;3", "a:1:4;3", "a:1:2;4"];
        assert_eq!(lines.map(|line| is_same_list(&list("a:1:2;3"), &list(line))), [true, true, false, false, false]);
    }

    #[test]
    fn an_edit_must_not_drop_a_quorum_of_the_pending_list() {
        let stored = Membership::new(voters(5, Zxid::new(1, 0)).into(), Some(voters(3, Zxid::new(2, 0)).into()));
        let edit = Configuration::parse(&voters(5, Zxid::ZERO).lines()[2..].join("\n")).unwrap();
        assert_eq!(
            [&stored.with_pending(None), &stored].map(|membership| choose(ServerId(3), &edit, membership, true)),
            [Source::Edited, Source::Stored]
        );
    }
}

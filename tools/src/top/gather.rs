//! Queries all members at once, and merges their overviews.
//!
//! `srvr` works with every server. A Corral member gives its overview for the word `tops` if that is enabled, and
//! otherwise through its admin server. If its name does not resolve here, as that of a pod, only the command of
//! `--admin-via` can reach it.
//!
//! **Invariants**: no member counts twice. A note says whose clients are missing from the load.

use crate::discovery::admin::AdminOptions;
use crate::discovery::host::{Contact, Host, OVERVIEW_TIMEOUT};
use corral_net::ClientSecurity;
use corral_net::client::resolve;
use corral_server::admin::health::{MemberStatus, Role, Verdict};
use corral_server::admin::overview::Overview;
use corral_server::admin::usage::GROWTH_WINDOW;
use serde::Serialize;

pub(super) struct Members {
    pub(super) hosts: Vec<Host>,
    pub(super) security: ClientSecurity,
    pub(super) admin: AdminOptions,
}

/// The whole ensemble.
#[derive(Default, Serialize)]
pub(super) struct View {
    #[serde(flatten)]
    pub(super) overview: Overview,
    /// What is missing, and why.
    pub(super) notes: Vec<String>,
    /// The number of members that have answered at all.
    #[serde(skip)]
    pub(super) reached: usize,
    #[serde(skip)]
    pub(super) is_served: bool,
    /// The number of members whose clients the load covers.
    pub(super) members_in_load: usize,
    /// A member is about to know the recent growth of the tree.
    #[serde(skip)]
    pub(super) awaits_tree: bool,
}

struct Answer {
    /// The columns that `srvr` has.
    status: MemberStatus,
    overview: Result<Overview, String>,
}

/// Why an admin server has given no overview.
enum AdminFailure {
    /// The request has not reached this member. The remedy depends on how else it can be reached.
    Unreachable(String),
    /// The whole note.
    Unsuitable(String),
}

impl Members {
    pub(super) fn query(&self) -> View {
        let answers = std::thread::scope(|scope| {
            let queries: Vec<_> = self.hosts.iter().map(|host| scope.spawn(|| self.ask(host))).collect();
            queries.into_iter().map(|query| query.join().expect("a query does not panic")).collect()
        });
        merge(answers)
    }

    fn ask(&self, host: &Host) -> Answer {
        let mut status = MemberStatus { host: host.name.clone(), role: Role::Unreachable, ..MemberStatus::default() };
        if self.admin.has_tunnel() && resolve(&host.name).is_err() {
            return self.ask_through_tunnel(host, status);
        }

        let overview = Contact::new(&host.name, &self.security).and_then(|contact| {
            status.role = Role::of_mode(contact.srvr.mode());
            status.clients = contact.clients();
            if contact.is_zookeeper() {
                return Err("runs ZooKeeper, which does not report its load".to_owned());
            }
            self.overview(host, &contact)
        });
        Answer { status, overview }
    }

    fn ask_through_tunnel(&self, host: &Host, mut status: MemberStatus) -> Answer {
        let overview = self.admin_overview(host).map_err(|why| match why {
            AdminFailure::Unreachable(why) => format!("does not resolve, and --admin-via fails: {why}"),
            AdminFailure::Unsuitable(why) => why,
        });

        if let Ok(overview) = &overview {
            let own = overview.members.iter().find(|member| member.id == overview.server_id);
            status.role = own.map_or(Role::Unknown, |own| own.role);
            status.clients = own.and_then(|own| own.clients);
        }
        Answer { status, overview }
    }

    fn overview(&self, host: &Host, contact: &Contact) -> Result<Overview, String> {
        if let Some(overview) = contact.overview() {
            return Ok(overview);
        }

        self.admin_overview(host).map_err(|why| match why {
            AdminFailure::Unreachable(why) => {
                format!("does not report its load ({why}); use --admin-via, or add tops to its 4lw.commands.whitelist")
            }
            AdminFailure::Unsuitable(why) => why,
        })
    }

    fn admin_overview(&self, host: &Host) -> Result<Overview, AdminFailure> {
        let route = self.admin.find_with(host, &self.security, None).map_err(AdminFailure::Unreachable)?;
        let response = route.send("GET /commands/top", &[], "", OVERVIEW_TIMEOUT);

        match serde_json::from_value::<Overview>(response.map_err(AdminFailure::Unreachable)?.fields) {
            Ok(overview) if overview.client_ports.contains(&host.port) => Ok(overview),
            Ok(overview) if overview.load.is_some() => {
                Err(AdminFailure::Unreachable("the admin server is that of another client port".to_owned()))
            }
            _ => Err(AdminFailure::Unsuitable("lacks the command top; upgrade it, or check --admin-port".to_owned())),
        }
    }
}

fn merge(mut answers: Vec<Answer>) -> View {
    let mut view = View::default();
    let mut counted = Vec::new();
    let mut others = Vec::new();

    // The leader knows most about the members.
    answers.sort_by_key(|answer| (answer.status.role != Role::Leader, !answer.status.role.serves()));
    let disagreement = disagreement(&answers);
    for Answer { status, overview } in answers {
        view.reached += usize::from(status.role != Role::Unreachable);
        match overview {
            Ok(overview) if counted.contains(&overview.server_id) => {
                view.notes.push(format!("{} is left out, because another host has its server id", status.host));
            }
            Ok(overview) => {
                counted.push(overview.server_id);
                view.awaits_tree |= status.role.serves();
                add_overview(&mut view.overview, overview, status, &counted);
            }
            Err(why) => {
                view.notes.push(format!("{} {why}", status.host));
                others.push(status);
            }
        }
    }

    let Overview { members, verdict, reported, tree, .. } = &mut view.overview;
    add_others(members, &counted, others);
    *verdict = Verdict::of(members, reported);
    view.is_served = members.iter().any(|member| member.role.serves());
    if let Some(difference) = disagreement {
        view.notes.push(format!("{difference}; check --hosts and their server lines"));
        if verdict.is_healthy == Some(true) {
            *verdict = Verdict::without_findings(None, "No problem is visible, but the hosts list different members.");
        }
    } else if counted.is_empty() && verdict.is_healthy == Some(true) {
        let text = "The listed servers serve clients, but their latency and any other members are unknown.";
        *verdict = Verdict::without_findings(None, text);
    }

    view.members_in_load = counted.len();
    view.awaits_tree &=
        tree.as_ref().is_none_or(|tree| tree.root.growth.is_none() || tree.age_seconds > GROWTH_WINDOW.as_secs());
    view
}

/// Describes the first difference between the hosts' member lists. The hosts may then belong to several ensembles, but
/// the lists also differ during a membership change, so no host is left out for it.
fn disagreement(answers: &[Answer]) -> Option<String> {
    let overviews = || answers.iter().filter_map(|answer| Some((&answer.status.host, answer.overview.as_ref().ok()?)));
    let mut pairs = overviews().flat_map(|one| overviews().map(move |other| (one, other)));

    pairs.find_map(|((one_host, one), (other_host, other))| {
        let (id, _) = one.election_addresses.iter().find(|(id, address)| {
            // A member often lists itself as 0.0.0.0.
            let is_own = [one.server_id, other.server_id].contains(&Some(**id));
            other.election_addresses.get(id).is_none_or(|others| !is_own && others != *address)
        })?;
        Some(format!("{one_host} and {other_host} disagree about server {id}"))
    })
}

/// The role of a member about which the leader and the member itself have reported. A member may not have noticed yet
/// that it is cut off.
fn agreed_role(leaders: Role, own: Role) -> Role {
    if leaders == Role::Missing && own.serves() { leaders } else { own }
}

fn add_overview(all: &mut Overview, mut one: Overview, status: MemberStatus, counted: &[Option<i64>]) {
    // A server can follow before it is a member.
    if one.members.iter().all(|member| member.id != one.server_id) {
        one.members.push(MemberStatus { id: one.server_id, ..status.clone() });
    }

    for member in one.members {
        let index = all.members.iter().position(|known| known.id == member.id).unwrap_or_else(|| {
            all.members.push(member.clone());
            all.members.len() - 1
        });

        let known = &mut all.members[index];
        if member.id == one.server_id {
            let MemberStatus { lag, ack_latency_us, silent_us, .. } = *known;
            *known = MemberStatus {
                host: status.host.clone(),
                role: agreed_role(known.role, member.role),
                clients: status.clients,
                lag,
                ack_latency_us,
                silent_us,
                ..member
            };
        } else if known.role == Role::Unknown {
            *known = member;
        }
    }

    // A member's own report has the details, and is newer than what it has told the others.
    all.reported.retain(|finding| finding.server_id != one.server_id);
    let is_own_or_new = |id| id == one.server_id || !counted.contains(&id);
    all.reported.extend(one.reported.into_iter().filter(|finding| is_own_or_new(finding.server_id)));

    match (&mut all.load, one.load) {
        (Some(load), Some(more)) => load.merge(&more),
        (None, first) => all.load = first,
        (Some(_), None) => {}
    }
    all.add_holders(one.holders);
    all.last_election = all.last_election.take().max(one.last_election);
    all.tree_percent = all.tree_percent.max(one.tree_percent);
    all.tree =
        all.tree.take().into_iter().chain(one.tree).min_by_key(|tree| (tree.root.growth.is_none(), tree.age_seconds));
}

/// Adds the hosts without an overview. They have not said their ids, so they are matched with the remaining members by
/// name, or else by role, or else by being the only ones left.
fn add_others(members: &mut Vec<MemberStatus>, counted: &[Option<i64>], mut others: Vec<MemberStatus>) {
    let mut remaining: Vec<MemberStatus> = members.extract_if(.., |member| !counted.contains(&member.id)).collect();
    let rules: [fn(&MemberStatus, &MemberStatus) -> bool; 3] = [
        |member, other| {
            other.host.rsplit_once(':').is_some_and(|(host, _)| host.trim_matches(['[', ']']) == member.host)
        },
        |member, other| member.role == other.role || member.role == Role::Missing && !other.role.serves(),
        |_, _| true,
    ];

    for matches in rules {
        for other in others.clone() {
            let candidates: Vec<usize> =
                (0..remaining.len()).filter(|index| matches(&remaining[*index], &other)).collect();
            let [index] = candidates[..] else { continue };
            if others.iter().filter(|rival| matches(&remaining[index], rival)).count() > 1 {
                continue;
            }

            others.retain(|rival| *rival != other);
            let member = remaining.remove(index);
            members.push(MemberStatus {
                host: other.host,
                role: agreed_role(member.role, other.role),
                clients: other.clients.or(member.clients),
                ..member
            });
        }
    }

    // What is left of both lists describes the same servers.
    if others.len() >= remaining.len() && remaining.iter().all(|member| member.role == Role::Unknown) {
        members.append(&mut others);
    } else {
        members.append(&mut remaining);
    }
    members
        .sort_by(|one, other| (one.id.is_none(), one.id, &one.host).cmp(&(other.id.is_none(), other.id, &other.host)));
}

#[cfg(test)]
mod tests {
    use super::*;
    use corral_machine::traffic::ranking::{Load, Rates, RecentLoad};

    fn answer(port: u16, role: Role, knows: Option<[Role; 3]>) -> Answer {
        let member =
            |(role, id)| MemberStatus { id: Some(id), host: "same".to_owned(), role, ..MemberStatus::default() };
        let per_second = Rates { reads: 10.0, ..Rates::default() };
        let overview = knows.map(|roles| Overview {
            server_id: Some(port.into()),
            members: roles.into_iter().zip(1..).map(member).collect(),
            load: Some(Load { per_second, recent: RecentLoad { seconds: 5.0, per_second }, ..Load::default() }),
            ..Overview::default()
        });
        let status = MemberStatus { host: format!("same:{port}"), role, ..MemberStatus::default() };
        Answer { status, overview: overview.ok_or_else(|| "runs ZooKeeper".to_owned()) }
    }

    #[test]
    fn members_that_are_down_or_run_zookeeper_get_one_row_each() {
        let corral = || answer(1, Role::Follower, Some([Role::Follower, Role::Unknown, Role::Leader]));
        let view = merge(vec![corral(), corral(), answer(2, Role::Unreachable, None), answer(3, Role::Leader, None)]);

        let rows: Vec<_> = view.overview.members.iter().map(|member| (member.id.unwrap(), &*member.host)).collect();
        assert_eq!(rows, [(1, "same:1"), (2, "same:2"), (3, "same:3")]);
        assert_eq!(view.overview.verdict.text, "Clients are served, but server 2 cannot be reached.");
        assert_eq!(view.overview.load.unwrap().per_second.reads, 10.0);
        assert_eq!(view.notes.len(), 3);

        let view = merge(vec![answer(2, Role::Unreachable, None), answer(3, Role::Leader, None)]);
        assert_eq!(view.overview.verdict.text, "Clients are served, but the server at same:2 cannot be reached.");
    }

    /// Regression: both ensembles were called healthy.
    #[test]
    fn a_wrong_list_of_hosts_does_not_hide_a_dead_member() {
        let survivors = merge(vec![answer(2, Role::Follower, None), answer(3, Role::Leader, None)]);
        assert_eq!(survivors.overview.verdict.is_healthy, None);

        let leader = answer(3, Role::Leader, Some([Role::Missing, Role::Follower, Role::Leader]));
        let stranger = answer(1, Role::Follower, Some([Role::Follower, Role::Follower, Role::Leader]));
        assert!(
            merge(vec![stranger, leader]).overview.verdict.text.ends_with("server 1 is not connected to the leader.")
        );
    }

    #[test]
    fn different_member_lists_hide_neither_a_member_nor_its_problem() {
        let with_lists = |first: Role, followers_list: [&str; 3]| {
            let hosts = [(2, Role::Follower, followers_list), (3, Role::Leader, ["a:1", "b:1", "0.0.0.0:1"])];
            merge(Vec::from(hosts.map(|(id, role, list)| {
                let mut answer = answer(id, role, Some([first, Role::Follower, Role::Leader]));
                answer.overview.as_mut().unwrap().election_addresses = (1..).zip(list.map(String::from)).collect();
                answer
            })))
        };

        let containers = with_lists(Role::Follower, ["a:1", "0.0.0.0:1", "c:1"]);
        assert_eq!((containers.overview.verdict.is_healthy, containers.notes.len()), (Some(true), 0));

        let foreign = with_lists(Role::Follower, ["a:2", "b:2", "c:2"]);
        assert_eq!((foreign.overview.verdict.is_healthy, foreign.members_in_load), (None, 2));
        assert!(foreign.notes[0].starts_with("same:3 and same:2 disagree about server 1;"));

        let alias = with_lists(Role::Missing, ["localhost:1", "b:1", "c:1"]);
        assert!(alias.overview.verdict.text.ends_with("server 1 is not connected to the leader."));
    }

    #[test]
    fn the_recent_load_is_the_sum_of_the_members() {
        let member = |id, role| answer(id, role, Some([Role::Follower, Role::Follower, Role::Leader]));
        let recent_reads = |view: &View| view.overview.load.as_ref().map(|load| load.recent.per_second.reads);
        assert_eq!(recent_reads(&merge(vec![member(1, Role::Follower), member(3, Role::Leader)])), Some(20.0));
    }

    #[test]
    fn a_follower_that_is_no_member_yet_gets_a_row() {
        let view = merge(vec![answer(4, Role::Follower, Some([Role::Follower, Role::Follower, Role::Leader]))]);
        assert_eq!(view.overview.members[3].host, "same:4");
    }
}

//! What the operator on call needs to know: the members, the load and the tree. `/commands/top` has it as JSON, and the
//! status page and `corral-tool top` draw the same [`Section`]s from it.
//!
//! **Invariant**: cells hold users' text unchanged, so whoever draws them escapes it.
//!
//! **Not here**: collecting it ([`crate::process`]).

use super::conditions::{self, Finding};
use super::health::{MemberStatus, Role, Verdict};
use super::units::{bytes, duration, short, time};
use super::usage::{EXPLAINED, ROWS, Subtree, TreeUsage, is_below};
use corral_machine::stages::client::Client;
use corral_machine::traffic::errors::REJECTIONS;
use corral_machine::traffic::ranking::{Busy, Load, Rates, RecentLoad};
use serde::{Deserialize, Serialize};
use std::cmp::Reverse;
use std::collections::BTreeMap;

/// Whatever has this share is shown. It is a fifth below 2 %, for the error of the estimate.
const SHOWN_SHARE: f64 = 0.016;
/// The rows of a ranking that are shown whatever their share.
const SHOWN_MIN: usize = 2;
/// A directory with so few children is not shown as a wide one.
const NARROW: u64 = 10;
const NOT_MEASURED: &str = "–";

/// A session with many watches or ephemeral nodes.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct SessionUsage {
    /// Only the member that it is connected to knows its address and its identity.
    pub client: Client,
    /// The same holds for its watches.
    pub watches: Option<u64>,
    pub ephemerals: u64,
}

/// The last change of leader. Of several members' accounts, the greatest is shown.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct LastElection {
    pub epoch: u32,
    /// The new leader's account is the best. A former one has waited for as long as it was away.
    pub is_from_leader: bool,
    pub pause_ms: u64,
    pub age_seconds: u64,
    pub cause: String,
}

impl std::fmt::Display for LastElection {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let (age, pause) = (duration(self.age_seconds), time(self.pause_ms as f64 * 1e6));
        write!(f, "The leader changed {age} ago, because {}. Clients waited for up to {pause}.", self.cause)
    }
}

/// The state of one member, or of several together.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Overview {
    /// The member that has made it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub server_id: Option<i64>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub client_ports: Vec<u16>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub admin_port: Option<u16>,
    /// The members as it lists them, by server id.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub election_addresses: BTreeMap<i64, String>,
    pub verdict: Verdict,
    /// The conditions that the members have found themselves. The verdict adds those that compare them.
    pub reported: Vec<Finding>,
    pub members: Vec<MemberStatus>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_election: Option<LastElection>,
    /// The load of its own clients. `None` if no member has reported any.
    pub load: Option<Load>,
    /// `None` until the first walk is complete.
    pub tree: Option<TreeUsage>,
    /// How much of its capacity the tree takes, on the member with the least memory.
    pub tree_percent: Option<usize>,
    /// The sessions with the most watches, and those with the most ephemeral nodes.
    pub holders: Vec<SessionUsage>,
}

/// A heading with a sentence and some tables.
pub struct Section {
    pub title: &'static str,
    pub about: String,
    pub tables: Vec<Table>,
}

/// The first column has names, and the others numbers.
pub struct Table {
    pub columns: &'static [&'static str],
    pub rows: Vec<Row>,
}

#[derive(Default)]
pub struct Row {
    /// The first cell.
    pub name: String,
    /// What follows the name in that cell.
    pub detail: String,
    /// A second line in that cell.
    pub note: String,
    pub cells: Vec<String>,
    /// Its share of the whole, for a bar.
    pub share: Option<f64>,
    /// The verdict names it.
    pub is_problem: bool,
}

impl Overview {
    /// Adds sessions, and keeps those that lead either ranking.
    pub fn add_holders(&mut self, more: impl IntoIterator<Item = SessionUsage>) {
        let mut by_session: BTreeMap<String, SessionUsage> = BTreeMap::new();
        for SessionUsage { client, watches, ephemerals } in self.holders.drain(..).chain(more) {
            let known = by_session.entry(client.session.clone()).or_default();
            known.client = client.max(std::mem::take(&mut known.client));
            known.watches = known.watches.max(watches);
            known.ephemerals = known.ephemerals.max(ephemerals);
        }

        let mut all: Vec<SessionUsage> = by_session.into_values().collect();
        all.sort_by_key(|holder| Reverse(holder.watches));
        let watching = all.partition_point(|holder| holder.watches > Some(0)).min(ROWS);
        all[watching..].sort_by_key(|holder| Reverse(holder.ephemerals));
        all.truncate(watching + all[watching..].partition_point(|holder| holder.ephemerals > 0).min(ROWS));
        all.sort_by_key(|holder| Reverse(holder.watches.max(Some(holder.ephemerals))));
        self.holders = all;
    }

    pub fn member_table(&self) -> Table {
        let row = |member: &MemberStatus| Row {
            name: member.id.map(|id| id.to_string()).unwrap_or_default(),
            detail: member.host.clone(),
            cells: vec![
                if member.role == Role::Unreachable { "down".to_owned() } else { member.role.name() },
                count(member.lag),
                member.log_latency_us.map_or(NOT_MEASURED.to_owned(), |us| time(us as f64 * 1e3)),
                count(member.clients),
            ],
            is_problem: self.verdict.names(member),
            ..Row::default()
        };
        Table {
            columns: &["server", "role", "lag", "log latency", "clients"],
            rows: self.members.iter().map(row).collect(),
        }
    }

    /// The load and the tree. `whose` describes the clients that the load covers.
    pub fn sections(&self, whose: &str) -> Vec<Section> {
        let Some(load) = &self.load else { return Vec::new() };
        let rejects = self.verdict.conditions.iter().any(|finding| finding.is(conditions::REJECTIONS));
        let mut sections = vec![load_section(load, whose, rejects), self.tree_section()];
        for section in &mut sections {
            section.tables.retain(|table| !table.rows.is_empty());
        }
        sections
    }

    fn tree_section(&self) -> Section {
        let holder = |holder: &SessionUsage| Row {
            cells: vec![count(holder.watches), short(holder.ephemerals as f64)],
            ..client_row(&holder.client)
        };
        let holders =
            Table { columns: &["session", "watches", "ephemerals"], rows: self.holders.iter().map(holder).collect() };
        let Some(tree) = &self.tree else {
            return Section { title: "Tree", about: "It has not been measured yet.".to_owned(), tables: vec![holders] };
        };

        let root = &tree.root;
        let large = |subtree: &Subtree| Row {
            name: subtree.path.clone(),
            cells: vec![short(subtree.nodes as f64), bytes(subtree.bytes), short(subtree.children as f64)],
            share: Some(f64::max(subtree.nodes as f64 / root.nodes as f64, subtree.bytes as f64 / root.bytes as f64)),
            ..Row::default()
        };
        let growing = |subtree: &Subtree| {
            let growth = subtree.growth.unwrap_or_default();
            let cells = vec![signed(growth.nodes, |nodes| short(nodes as f64)), signed(growth.bytes, bytes)];
            Row { name: subtree.path.clone(), cells, ..Row::default() }
        };
        let largest = interleaved(&[
            notable(&tree.most_nodes, |subtree| subtree.nodes as f64),
            notable(&tree.most_bytes, |subtree| subtree.bytes as f64),
            notable(&tree.most_children, |subtree| subtree.children.saturating_sub(NARROW) as f64),
        ]);
        let fastest = interleaved(&[
            notable(&tree.fastest_by_nodes, |subtree| subtree.growth.unwrap_or_default().nodes as f64),
            notable(&tree.fastest_by_bytes, |subtree| subtree.growth.unwrap_or_default().bytes as f64),
        ]);

        let growth = match root.growth {
            None => " Its growth is being measured.",
            Some(_) if fastest.is_empty() => " No subtree grows.",
            Some(_) => "",
        };
        let full = self.tree_percent.map_or(String::new(), |percent| format!(" It is {percent} % full."));
        let about = format!(
            "{} nodes with {} of names and data, {} ago.{full}{growth}",
            short(root.nodes as f64),
            bytes(root.bytes),
            duration(tree.age_seconds)
        );
        let tables = vec![
            Table {
                columns: &["large or wide subtree", "nodes", "bytes", "children"],
                rows: largest.into_iter().map(large).collect(),
            },
            Table {
                columns: &["growing subtree", "nodes/min", "bytes/min"],
                rows: fastest.into_iter().map(growing).collect(),
            },
            holders,
        ];
        Section { title: "Tree", about, tables }
    }
}

/// `rejects` is true if rejected requests are a condition.
fn load_section(load: &Load, whose: &str, rejects: bool) -> Section {
    let ranking = Ranking { total: &load.per_second, rejects };
    let named = |name: &String| Row { name: name.clone(), ..Row::default() };
    let tables = vec![
        Table {
            columns: &["session", "reads", "writes", "bytes", "errors", "now"],
            rows: ranking.rows(&load.sessions, client_row),
        },
        Table {
            columns: &["address", "reads", "writes", "bytes", "errors", "now"],
            rows: ranking.rows(&load.addresses, named),
        },
        Table {
            columns: &["path", "reads", "writes", "bytes", "errors"],
            rows: ranking.rows(&paths_and_subtrees(load), named),
        },
    ];
    Section { title: "Load", about: load_summary(load, whose), tables }
}

fn load_summary(load: &Load, whose: &str) -> String {
    let RecentLoad { seconds, per_second: rates } = load.recent;

    let mut parts = vec![format!("{} reads", short(rates.reads)), format!("{} writes", short(rates.write_requests()))];
    for (rate, what) in [
        (rates.errors, "errors"),
        (rates.events, "watch events"),
        (rates.new_sessions, "new sessions"),
        (rates.reconnections, "reconnections"),
    ] {
        if rate > 0.0 {
            parts.push(format!("{} {what}", short(rate)));
        }
    }

    format!(
        "{whose} in the last {}: {} and {} per second. The percentages cover {}.",
        duration(seconds.round() as u64),
        parts.join(", "),
        bytes(rates.bytes as u64),
        duration(load.seconds.round() as u64)
    )
}

/// The paths, and the subtrees that do not just repeat something inside them.
fn paths_and_subtrees(load: &Load) -> Vec<Busy<String>> {
    let total = &load.per_second;
    let explains = |inner: &Busy<String>, outer: &Busy<String>| {
        let shares = || inner.per_second.shares(total).into_iter().zip(outer.per_second.shares(total));
        is_below(&inner.name, &outer.name)
            && inner.per_second.largest_share(total) >= SHOWN_SHARE
            && shares().all(|(inner, outer)| inner >= EXPLAINED * outer || outer < SHOWN_SHARE)
    };

    let mut rows = load.paths.clone();
    for subtree in load.subtrees.iter().filter(|subtree| subtree.per_second.largest_share(total) >= SHOWN_SHARE) {
        if !load.paths.iter().chain(&load.subtrees).any(|inner| explains(inner, subtree)) {
            rows.push(Busy { name: format!("{}/**", subtree.name), ..subtree.clone() });
        }
    }
    rows.sort_by(|one, other| other.per_second.largest_share(total).total_cmp(&one.per_second.largest_share(total)));
    rows
}

/// Chooses and formats the rows of the tables about the load.
struct Ranking<'a> {
    total: &'a Rates,
    /// Rejected requests are a condition, so the rows that have them come first.
    rejects: bool,
}

impl Ranking<'_> {
    fn rows<K>(&self, ranked: &[Busy<K>], name: impl Fn(&K) -> Row) -> Vec<Row> {
        let total = self.total;
        let shown = ranked.partition_point(|busy| busy.per_second.largest_share(total) >= SHOWN_SHARE);
        let mut shown: Vec<&Busy<K>> = ranked.iter().take(shown.max(SHOWN_MIN)).collect();

        shown.sort_by(|one, other| {
            other.per_second.overall_share(total).total_cmp(&one.per_second.overall_share(total))
        });
        shown.sort_by_key(|busy| {
            (busy.now.as_ref().map(|now| (now.has_ended, now.per_second == 0.0)), !self.is_problem(busy))
        });
        shown.into_iter().map(|busy| self.row(busy, name(&busy.name))).collect()
    }

    fn is_problem<K>(&self, busy: &Busy<K>) -> bool {
        self.rejects && busy.per_second.rejections > 0.0
    }

    fn row<K>(&self, busy: &Busy<K>, named: Row) -> Row {
        let [reads, writes, bytes, ..] = busy.per_second.shares(self.total);
        let mut cells = Vec::from([reads, writes, bytes].map(percent));
        cells.push(percent(busy.per_second.failed_share()));

        let mut notes = Vec::new();
        if let Some(now) = &busy.now {
            cells.push(if now.has_ended { "ended".to_owned() } else { format!("{}/s", short(now.per_second)) });
            notes.push(format!("{} {}", now.operation, now.path).trim().to_owned());
        }
        notes.extend(error_note(busy));
        notes.retain(|note| !note.is_empty());

        Row {
            cells,
            note: notes.join("; "),
            share: Some(busy.per_second.overall_share(self.total)),
            is_problem: self.is_problem(busy),
            ..named
        }
    }
}

/// Names the main error of a row, and its main rejection if that is another one.
fn error_note<K>(busy: &Busy<K>) -> Option<String> {
    let main = busy.errors.first()?;
    let is_rejection = |name: &str| REJECTIONS.iter().any(|rejection| rejection.name() == name);
    Some(match busy.errors.iter().find(|error| is_rejection(&error.name)) {
        Some(rejection) if rejection.name != main.name => format!("main error: {}, also {}", main.name, rejection.name),
        _ => format!("main error: {}", main.name),
    })
}

fn percent(share: f64) -> String {
    match 100.0 * share {
        0.0 => String::new(),
        ..0.1 => "<0.1 %".to_owned(),
        percent @ ..9.95 => format!("{percent:.1} %"),
        percent => format!("{percent:.0} %"),
    }
}

fn client_row(client: &Client) -> Row {
    let detail = format!("{} {}", client.address, client.identity).trim().to_owned();
    Row { name: client.session.clone(), detail, ..Row::default() }
}

/// The beginning of a ranking, without the subtrees that are negligible beside the first one.
fn notable(ranking: &[Subtree], value: fn(&Subtree) -> f64) -> &[Subtree] {
    let least = ranking.first().map_or(0.0, value) * SHOWN_SHARE;
    &ranking[..ranking.partition_point(|subtree| value(subtree) > least)]
}

/// The first subtree of each ranking, then the second one of each, and so on, without repetitions.
fn interleaved<'a>(rankings: &[&'a [Subtree]]) -> Vec<&'a Subtree> {
    let mut all = Vec::new();
    for rank in 0..ROWS {
        for subtree in rankings.iter().filter_map(|ranking| ranking.get(rank)) {
            if !all.contains(&subtree) {
                all.push(subtree);
            }
        }
    }
    all
}

fn count(value: Option<u64>) -> String {
    value.map_or(NOT_MEASURED.to_owned(), |value| short(value as f64))
}

fn signed(value: i64, format: fn(u64) -> String) -> String {
    format!("{}{}", if value < 0 { '−' } else { '+' }, format(value.unsigned_abs()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    fn path_rows(paths: &Value, findings: Vec<Finding>) -> Vec<String> {
        let total = json!({"reads": 100.0, "errors": 51.0, "rejections": 1.0});
        let load = json!({
            "seconds": 60.0, "per_second": total, "recent": {"seconds": 5.0, "per_second": total},
            "sessions": [], "addresses": [], "paths": paths, "subtrees": [],
        });
        let overview = Overview {
            load: Some(serde_json::from_value(load).unwrap()),
            verdict: Verdict { conditions: findings, ..Verdict::default() },
            ..Overview::default()
        };
        let rows = overview.sections("All clients").remove(0).tables.remove(0).rows;
        rows.iter().map(|row| format!("{} {} {}", row.name, row.cells[3], row.note)).collect()
    }

    #[test]
    fn rejected_rows_come_first_only_while_that_is_a_condition() {
        let error = |name: &str, per_second: f64| json!({"name": name, "per_second": per_second});
        let paths = json!([
            {"name": "/lock", "per_second": {"reads": 96.0, "errors": 48.0}, "errors": [error("NoNode", 48.0)]},
            {
                "name": "/secret",
                "per_second": {"reads": 4.0, "errors": 3.0, "rejections": 1.0},
                "errors": [error("NoNode", 2.0), error("NoAuth", 1.0)],
            },
        ]);
        let [lock, secret] = ["/lock 50 % main error: NoNode", "/secret 75 % main error: NoNode, also NoAuth"];
        assert_eq!(path_rows(&paths, Vec::new()), [lock, secret]);
        assert_eq!(path_rows(&paths, vec![Finding::new(conditions::REJECTIONS, None, "")]), [secret, lock]);
    }
}

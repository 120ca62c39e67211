//! Routine operations and common mistakes, each run on a Corral ensemble and on a ZooKeeper ensemble under load.
//!
//! In every row, Corral must keep the acknowledged writes and the sessions, and must not be unavailable for much longer
//! than ZooKeeper. It may wait for the operator only if the row names the loss that this prevents.
//! `CORRAL_OPERATIONS=grow,wipe` selects rows.
//!
//! Every server has a client that creates a node every 50 ms, and the test prints a table:
//!
//! - *Lost* counts the acknowledged nodes that any running member lacks at the end.
//! - *Outage* is the longest time in which no server acknowledged a write. If Corral waits for the operator, it counts
//!   from the operator's step.
//! - *Closed* counts the connections that a running server closed, or left without a reply for 2 s.
//! - *Expired* counts the sessions that one more client lost, which has a timeout of 10 s and moves among the servers.

#![expect(clippy::disallowed_methods, reason = "the test measures outages, and the environment selects its rows")]

mod disks;
mod member_lists;
mod recovery;
mod routine;
mod sites;
mod trial;
mod wrong_data;

use corral_testkit::ensemble::{Implementation, ZOOKEEPER};
use std::thread;
use std::time::Duration;
use trial::{Outcome, PEER_TIMEOUT};

/// How much longer than ZooKeeper's an outage of Corral may be. This covers the noise of a busy machine, and is far
/// below [`PEER_TIMEOUT`].
const TOLERANCE: Duration = Duration::from_secs(5);

struct Row {
    name: &'static str,
    description: &'static str,
    run: fn(Implementation) -> Outcome,
    /// The loss that Corral prevents by waiting, if ZooKeeper serves and Corral deliberately does not.
    prevented_loss: Option<&'static str>,
}

const ROWS: &[Row] = &[
    Row { name: "restart", description: "A rolling restart", run: routine::rolling_restart, prevented_loss: None },
    Row {
        name: "stall",
        description: "One follower stalls, and the other reconnects",
        run: |implementation| routine::reconnect_beside_stalled_follower(implementation, ""),
        prevented_loss: None,
    },
    Row {
        name: "stall-early-commit",
        description: "The same with `replica.earlyCommit=true`",
        run: |implementation| routine::reconnect_beside_stalled_follower(implementation, "replica.earlyCommit=true"),
        prevented_loss: None,
    },
    Row {
        name: "pipeline",
        description: "A client pipelines large reads between two writes",
        run: routine::pipeline_large_reads,
        prevented_loss: None,
    },
    Row {
        name: "grow",
        description: "A static list grows from three to five",
        run: member_lists::grow,
        prevented_loss: None,
    },
    Row {
        name: "swap",
        description: "A rolling edit swaps a dead member for a new id",
        run: member_lists::swap_dead_member,
        prevented_loss: None,
    },
    Row {
        name: "shrink",
        description: "A static list shrinks from five to three, one voter at a time",
        run: member_lists::shrink_in_steps,
        prevented_loss: None,
    },
    Row {
        name: "shrink-at-once",
        description: "The same in one edit",
        run: member_lists::shrink_at_once,
        prevented_loss: Some("writes that only the old leader and the two dropped servers have"),
    },
    Row {
        name: "single-voter",
        description: "`reconfig` leaves one voter, which restarts with its old, read-only `zoo.cfg`",
        run: member_lists::restart_single_voter,
        prevented_loss: None,
    },
    Row {
        name: "standalone",
        description: "A standalone server grows to three, and starts after two older copies",
        run: member_lists::standalone_joins_last,
        prevented_loss: Some("the writes since the copy"),
    },
    Row {
        name: "power-cut",
        description: "All members lose power after a snapshot, with `forceSync=no`",
        run: disks::power_cut_without_syncs,
        prevented_loss: None,
    },
    Row {
        name: "disk-returns",
        description: "A follower's disk fails, is unmounted, and returns",
        run: disks::disk_returns,
        prevented_loss: None,
    },
    Row {
        name: "wipe",
        description: "A follower restarts with an empty disk",
        run: recovery::wipe_member,
        prevented_loss: None,
    },
    Row {
        name: "restore-one",
        description: "A follower is restored from a backup",
        run: recovery::restore_one,
        prevented_loss: None,
    },
    Row {
        name: "restore-all",
        description: "All members are restored from a backup",
        run: recovery::restore_all,
        prevented_loss: None,
    },
    Row {
        name: "seed",
        description: "The only survivor's directory seeds a second server",
        run: recovery::seed_from_survivor,
        prevented_loss: Some("writes that only the two lost hosts have"),
    },
    Row {
        name: "read-only",
        description: "An empty replacement starts beside a read-only survivor",
        run: recovery::replace_beside_read_only_survivor,
        prevented_loss: Some("writes that only the two lost hosts have"),
    },
    Row {
        name: "site",
        description: "All three voters are lost, and three observers take over",
        run: |implementation| sites::fail_over(implementation, ""),
        prevented_loss: None,
    },
    Row {
        name: "site-reconfig",
        description: "The same with `reconfigEnabled=true`",
        run: |implementation| sites::fail_over(implementation, "reconfigEnabled=true"),
        prevented_loss: None,
    },
    Row {
        name: "site-returns",
        description: "After `site`, the old voters return, and a survivor gets its old member list back",
        run: sites::lost_site_returns,
        prevented_loss: None,
    },
    Row {
        name: "foreign",
        description: "A follower is restored from another ensemble's backup with a later epoch",
        run: wrong_data::foreign_backup,
        prevented_loss: None,
    },
    Row {
        name: "foreign-election",
        description: "The same, and then the leader restarts",
        run: wrong_data::foreign_backup_and_election,
        prevented_loss: None,
    },
    Row {
        name: "clone",
        description: "A follower gets the volume of a forked clone with a later epoch",
        run: wrong_data::forked_clone,
        prevented_loss: None,
    },
    Row {
        name: "clone-election",
        description: "The same, and then the leader fails",
        run: wrong_data::forked_clone_and_election,
        prevented_loss: None,
    },
];

impl Row {
    /// Returns `None` if the operation panics. Its own thread keeps its panic and its namespaces from the other rows.
    fn measure(&self, implementation: Implementation) -> Option<Outcome> {
        let run = self.run;
        let builder = thread::Builder::new().name(format!("{} on {implementation:?}", self.name));
        builder.spawn(move || run(implementation)).unwrap().join().ok()
    }

    fn check(&self, corral: Option<&Outcome>, zookeeper: Option<&Outcome>) -> Result<(), String> {
        let corral = corral.ok_or("the operation failed on Corral")?;
        let zookeeper = zookeeper.ok_or("the operation failed on ZooKeeper")?;

        if corral.unexpectedly_lost > 0 {
            return Err(format!("Corral lost {} acknowledged writes that it must keep", corral.unexpectedly_lost));
        }
        if corral.lost > 0 && zookeeper.lost == 0 {
            return Err(format!("Corral lost {} acknowledged writes, and ZooKeeper none", corral.lost));
        }
        if corral.expired_sessions > 0 && corral.lost == 0 {
            return Err(format!("{} sessions have expired on Corral", corral.expired_sessions));
        }
        if corral.has_waited != self.prevented_loss.is_some() {
            return Err("a row must name a prevented loss if and only if Corral waits".to_owned());
        }

        // Corral must not wait out a timeout even in a run in which ZooKeeper does.
        let limit = (zookeeper.longest_outage + TOLERANCE).min(PEER_TIMEOUT / 2);
        if corral.longest_outage > limit {
            return Err(format!("Corral's outage of {:.1?} exceeds {limit:.1?}", corral.longest_outage));
        }

        Ok(())
    }
}

fn selected_rows() -> Vec<&'static Row> {
    let Ok(selection) = std::env::var("CORRAL_OPERATIONS") else {
        return ROWS.iter().collect();
    };

    let names: Vec<_> = ROWS.iter().map(|row| row.name).collect();
    let find = |name| {
        let row = ROWS.iter().find(|row| row.name == name);
        row.unwrap_or_else(|| panic!("there is no row {name:?}; use one of {names:?}"))
    };
    selection.split(',').map(find).collect()
}

/// The cells of one implementation: its lost writes, its longest outage, its closed connections and its expired
/// sessions.
fn cells(outcome: Option<&Outcome>) -> String {
    let Some(outcome) = outcome else {
        return "failed | failed | failed | failed".to_owned();
    };

    let mark = if outcome.has_waited { " (waits)" } else { "" };
    let outage = outcome.longest_outage.as_secs_f64();
    let Outcome { lost, acknowledged, closed_connections, expired_sessions, .. } = outcome;
    format!("{lost} of {acknowledged} | {outage:.1} s{mark} | {closed_connections} | {expired_sessions}")
}

#[test]
#[ignore = "takes several minutes; part of `.ci/full interop`"]
fn corral_keeps_its_data_and_serves_where_zookeeper_does() {
    let rows = selected_rows();
    let mut failures = Vec::new();

    let columns =
        ["Corral", "ZooKeeper"].map(|name| format!("{name}: lost | {name}: outage | {name}: closed | {name}: expired"));
    println!("\n| Row | Operation | {} |", columns.join(" | "));
    println!("|---|---|---:|---:|---:|---:|---:|---:|---:|---:|");
    for row in rows {
        let corral = row.measure(Implementation::Corral);
        let zookeeper = row.measure(ZOOKEEPER);

        let description = match row.prevented_loss {
            Some(loss) => format!("{}. Corral waits so as not to lose {loss}", row.description),
            None => row.description.to_owned(),
        };
        println!("| `{}` | {description} | {} | {} |", row.name, cells(corral.as_ref()), cells(zookeeper.as_ref()));

        if let Err(failure) = row.check(corral.as_ref(), zookeeper.as_ref()) {
            if let Some(corral) = corral {
                eprintln!("{}", corral.server_logs);
            }
            failures.push(format!("{}: {failure}", row.name));
        }
    }

    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

//! Removes the cells whose I/O mode a host does not offer from a plan.
//!
//! **Invariant**: a plan keeps at least one cell for each log directory. If none of them can run, they fail with the
//! reason, because otherwise another disk would win without a contest.

use crate::results::disks::plan::{Cell, Plan, Server};
use corral_engine::disk::WriteMode;
use corral_measure::statistics::once;
use corral_server::config::{self, Defaults};
use corral_table::printable;

/// Returns the plan without the cells that this host cannot run, and one line for each reason.
pub(crate) fn skip_unavailable(plan: &Plan) -> (Plan, Vec<String>) {
    skip(plan, &missing_features(&plan.cells))
}

/// The same for an ensemble, whose cells must run on every host. Each host has its name and its [`missing_features`].
pub(super) fn skip_unavailable_on(plan: &Plan, hosts: &[(&str, Vec<Option<String>>)]) -> (Plan, Vec<String>) {
    let reason = |cell: usize| {
        hosts.iter().find_map(|(name, missing)| Some(format!("{} on {name}", printable(missing.get(cell)?.as_ref()?))))
    };
    skip(plan, &(0..plan.cells.len()).map(reason).collect::<Vec<_>>())
}

/// For each cell, the feature that it needs and this host lacks.
pub(super) fn missing_features(cells: &[Cell]) -> Vec<Option<String>> {
    cells.iter().map(why_unavailable).collect()
}

fn skip(plan: &Plan, reasons: &[Option<String>]) -> (Plan, Vec<String>) {
    let has_alternative = |cell: &Cell| {
        let mut others = plan.cells.iter().zip(reasons);
        others.any(|(other, why)| why.is_none() && other.server == Server::Corral && other.log_dir == cell.log_dir)
    };

    let mut cells = Vec::new();
    let mut lines = Vec::new();
    for (cell, why) in plan.cells.iter().zip(reasons) {
        match why {
            Some(why) if has_alternative(cell) => lines.push(format!("skipped the modes that need {why}")),
            _ => cells.push(cell.clone()),
        }
    }
    (Plan { cells, ..plan.clone() }, once(lines))
}

fn why_unavailable(cell: &Cell) -> Option<String> {
    // The file system of a named configuration does not exist yet.
    if cell.server != Server::Corral || cell.name().is_some() {
        return None;
    }

    let (config, _) = config::load(None, &cell.settings(), &Defaults { cores: 1 }).ok()?;
    WriteMode::missing_feature(&cell.log_dir, config.log.io.only()?)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::results::disks::report::tests::cell;

    #[test]
    fn an_ensemble_skips_a_mode_that_one_host_lacks() {
        let cells = vec![cell("uring-direct", "dsync"), cell("pwrite", "dsync")];
        let plan =
            Plan { cells, scenarios: vec![], loads: vec![], samplings: vec![], is_steady: false, objective: None };
        let hosts = [("a", vec![None, None]), ("b", vec![Some("io_uring".into()), None])];

        let (kept, skipped) = skip_unavailable_on(&plan, &hosts);
        assert_eq!(kept.cells, plan.cells[1..]);
        assert_eq!(skipped, ["skipped the modes that need io_uring on b"]);
    }
}

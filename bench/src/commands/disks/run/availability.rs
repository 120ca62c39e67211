//! Removes the cells whose I/O mode this host does not offer from a plan.
//!
//! **Invariant**: a plan keeps at least one cell for each log directory. If none of them can run, they fail with the
//! reason, because otherwise another disk would win without a contest.

use crate::commands::disks::plan::{Cell, Plan, Server, once};
use corral_engine::disk::WriteMode;
use corral_server::config::{self, Defaults};

/// Returns the plan without those cells, and one line for each reason.
pub(crate) fn skip_unavailable(plan: &Plan) -> (Plan, Vec<String>) {
    let reasons: Vec<Option<String>> = plan.cells.iter().map(why_unavailable).collect();
    let has_alternative = |cell: &Cell| {
        let mut others = plan.cells.iter().zip(&reasons);
        others.any(|(other, why)| why.is_none() && other.server == Server::Corral && other.log_dir == cell.log_dir)
    };

    let mut cells = Vec::new();
    let mut lines = Vec::new();
    for (cell, why) in plan.cells.iter().zip(&reasons) {
        match why {
            Some(why) if has_alternative(cell) => lines.push(format!("skipped the modes that need {why}")),
            _ => cells.push(cell.clone()),
        }
    }
    (Plan { cells, ..plan.clone() }, once(lines))
}

fn why_unavailable(cell: &Cell) -> Option<String> {
    if cell.server != Server::Corral {
        return None;
    }

    let (config, _) = config::load(None, &cell.settings(), &Defaults { cores: 1 }).ok()?;
    WriteMode::missing_feature(&cell.log_dir, config.log.io.only()?)
}

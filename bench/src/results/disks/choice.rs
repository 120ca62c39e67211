//! Whether the results support the choice of a cell over its rivals. The same rule applies to the disk of the log, to a
//! second disk for snapshots, and to the I/O mode.
//!
//! **Invariant**: a choice is undecided unless every rival has lost, or is shown to be about as good. A later load can
//! break a tie, but does not excuse the chosen cell if it may be much worse under an earlier one.
//!
//! **Not here**: which cell is chosen ([`super::decision`]).

use super::ranking::{CellReport, Standing, Table};
use super::report::DisksReport;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Outcome {
    Lost,
    AsGood,
    Undecided,
}

/// How a chosen cell stands against some of the others.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Choice {
    /// All rivals have lost.
    Clear,
    /// These rivals are about as good.
    Tie(Vec<usize>),
    /// These rivals have not lost, and at least one of them may be much better or worse.
    Undecided(Vec<usize>),
}

impl Choice {
    pub(crate) fn is_undecided(&self) -> bool {
        matches!(self, Choice::Undecided(_))
    }
}

impl DisksReport {
    /// The choice of `cell` over the cells with another directory for the log or for snapshots.
    pub(crate) fn choice_of_dirs(&self, cell: usize) -> Choice {
        self.choice(cell, |rival| !rival.shares_dirs(&self.cells[cell]))
    }

    /// The choice of `cell` over the cells with other settings in the same directories.
    pub(crate) fn choice_of_settings(&self, cell: usize) -> Choice {
        self.choice(cell, |rival| rival.shares_dirs(&self.cells[cell]))
    }

    fn choice(&self, cell: usize, is_rival: impl Fn(&CellReport) -> bool) -> Choice {
        let rivals = self.eligible_cells().filter(|other| *other != cell && is_rival(&self.cells[*other]));
        let mut outcomes: Vec<(usize, Outcome)> = rivals.map(|rival| (rival, self.outcome(cell, rival))).collect();
        outcomes.retain(|(_, outcome)| *outcome != Outcome::Lost);

        // One cell that is shown to be as good speaks for all that differ from the chosen one in the same directories.
        let own = &self.cells[cell];
        let is_shown = |&(rival, outcome): &(usize, Outcome)| {
            let rival = &self.cells[rival];
            let mut twins = outcomes.iter().filter(|(twin, _)| self.cells[*twin].shares_dirs(rival));
            outcome == Outcome::AsGood || !rival.shares_dirs(own) && twins.any(|(_, it)| *it == Outcome::AsGood)
        };

        let remaining: Vec<usize> = outcomes.iter().map(|(rival, _)| *rival).collect();
        if remaining.is_empty() {
            Choice::Clear
        } else if outcomes.iter().all(is_shown) && self.cpu_contention().is_none() {
            Choice::Tie(remaining)
        } else {
            Choice::Undecided(remaining)
        }
    }

    fn outcome(&self, cell: usize, rival: usize) -> Outcome {
        let mut outcome = Outcome::AsGood;
        for table in self.deciding_tables().into_iter().filter(|table| table.limit.is_none()) {
            match [cell, rival].map(|cell| table.standing(cell, &self.cells)) {
                [Standing::Undecided, Standing::Best | Standing::AsGood | Standing::Undecided] => {
                    return Outcome::Undecided;
                }
                [_, Standing::Undecided] => outcome = Outcome::Undecided,
                [_, Standing::Best | Standing::AsGood] => {}
                [Standing::Best | Standing::Alone | Standing::AsGood | Standing::Undecided, _] => return Outcome::Lost,
                _ if self.has_rival_lost(table, cell, rival) => return Outcome::Lost,
                // Both have lost to a third one, so the table has not compared them.
                _ => outcome = Outcome::Undecided,
            }
        }
        outcome
    }

    fn has_rival_lost(&self, table: &Table, cell: usize, rival: usize) -> bool {
        let (Some(own), Some(other)) = (table.row(cell), table.row(rival)) else { return true };
        self.rule(table).best(vec![own, other]).iter().all(|row| row.cell != rival)
    }
}

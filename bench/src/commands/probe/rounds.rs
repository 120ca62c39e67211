//! Measures the items of a plan, round by round.
//!
//! **Invariants**: a round that is interrupted leaves no results, so all items have the same number of repeats. An item
//! that was refused once is not tried again, and has no results. A disk failure ends the plan with an error.
//!
//! **Not here**: what to measure ([`corral_measure::probe::plan`]), and summarizing the results
//! ([`crate::results::probe::metrics`]).

use crate::cli::progress::Progress;
use crate::results::probe::metrics::{Measured, Metrics, Repeats};
use corral_measure::probe::distribution::Distribution;
use corral_measure::probe::error::{ProbeError, failure_message};
use corral_measure::probe::files::Files;
use corral_measure::probe::plan::{Cell, Item, PAUSE, Plan, REST};
use corral_measure::probe::sample::Sample;
use corral_measure::probe::{commits, echo, engine};
use corral_measure::statistics::omission::StalledTime;
use corral_measure::statistics::rounds::shuffled;
use std::io;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

#[derive(Debug)]
pub(crate) struct Results {
    time: Duration,
    items: Vec<(Item, Repeats)>,
    pub refused: Vec<(Item, String)>,
    /// Number of complete rounds.
    pub rounds: usize,
}

impl Results {
    pub(crate) fn none(plan: &Plan) -> Results {
        let items = plan.items.iter().map(|item| (*item, Repeats::default())).collect();
        Results { time: plan.time, items, refused: Vec::new(), rounds: 0 }
    }

    /// The results of all rounds of `plan`, or fewer after an interrupt.
    pub(crate) fn of(
        plan: &Plan,
        seed: u64,
        files: &mut Files<'_>,
        stop: &AtomicBool,
        bar: &Progress,
    ) -> Result<Results, String> {
        let mut results = Results::none(plan);
        for order in shuffled(&plan.items, plan.rounds, seed) {
            results.add_round(&order, files, stop, bar)?;
        }
        Ok(results)
    }

    /// Measures every item once, in this order, with new files. An error means that the disk is failing.
    pub(crate) fn add_round(
        &mut self,
        order: &[Item],
        files: &mut Files<'_>,
        stop: &AtomicBool,
        bar: &Progress,
    ) -> Result<(), String> {
        if stop.load(Relaxed) {
            return Ok(());
        }

        files.next_round();
        let mut round = Vec::new();
        for item in order {
            bar.advance(item.to_string());
            if self.refused.iter().any(|(refused, _)| refused == item) {
                continue;
            }

            match measure(item, self.time, files, stop) {
                Err(ProbeError::DiskFailed(why)) => {
                    return Err(failure_message(files.parent(), &format!("{item}: {why}")));
                }
                _ if stop.load(Relaxed) => return Ok(()),
                Ok(sample) => round.push((*item, sample)),
                Err(ProbeError::Refused(why)) => self.refused.push((*item, why)),
            }
        }

        for (item, sample) in round {
            let (_, repeats) =
                self.items.iter_mut().find(|(planned, _)| *planned == item).expect("the item is in the plan");
            repeats.add(&sample);
        }
        self.rounds += 1;
        Ok(())
    }

    /// Marks the items as refused that worked here but not in `later`, as when the volume has filled up. They are
    /// listed first, because they explain a missing result better than an unsupported mode does.
    pub(crate) fn add_later_refusals(&mut self, later: &Results) {
        let refusals: Vec<_> =
            later.refused.iter().filter(|(item, _)| self.repeats(*item).is_some()).cloned().collect();
        self.refused.splice(..0, refusals);
    }

    /// All items that work here.
    fn working(&self) -> impl Iterator<Item = (Item, &Repeats)> {
        let works = |item: &Item| !self.refused.iter().any(|(refused, _)| refused == item);
        self.items.iter().filter(move |(item, _)| works(item)).map(|(item, repeats)| (*item, repeats))
    }

    /// The cells that work here, measured without pauses.
    pub(crate) fn cells(&self) -> Vec<(Cell, &Repeats)> {
        let cell = |(item, repeats)| if let Item::Commits(cell) = item { Some((cell, repeats)) } else { None };
        self.working().filter_map(cell).collect()
    }

    pub(crate) fn measured(&self) -> Vec<Measured> {
        let measured = |(cell, repeats): (Cell, &Repeats)| Some(Measured { cell, metrics: repeats.metrics()? });
        self.cells().into_iter().filter_map(measured).collect()
    }

    /// Adds the durable commits that were made one at a time to `time`.
    pub(crate) fn add_to(&self, time: &mut StalledTime) {
        for (item, repeats) in self.working() {
            if matches!(item, Item::Commits(cell) | Item::Paced(cell) if cell.is_durable() && cell.depth == 1) {
                repeats.add_to(time);
            }
        }
    }

    fn repeats(&self, item: Item) -> Option<&Repeats> {
        self.working().find(|(working, _)| *working == item).map(|(_, repeats)| repeats)
    }

    pub(crate) fn metrics(&self, item: Item) -> Option<Metrics> {
        self.repeats(item)?.metrics()
    }

    pub(crate) fn p50s_us(&self, item: Item) -> Vec<f64> {
        self.repeats(item).map_or(Vec::new(), Repeats::p50s_us)
    }

    pub(crate) fn distribution(&self, item: Item) -> Option<Distribution> {
        self.repeats(item)?.distribution()
    }
}

fn measure(item: &Item, time: Duration, files: &mut Files<'_>, stop: &AtomicBool) -> Result<Sample, ProbeError> {
    let mut commits = |cell: &Cell, pause| {
        let mut target = files.target(cell)?;
        let sample = commits::measure(cell, &mut target, pause, time, stop);
        match files.put_back(cell, target) {
            Err(failure @ ProbeError::DiskFailed(_)) => Err(failure),
            _ => sample,
        }
    };
    let network_error = |error: io::Error| ProbeError::Refused(error.to_string());

    match item {
        Item::Commits(cell) => commits(cell, Duration::ZERO),
        Item::Paced(cell) => commits(cell, PAUSE),
        Item::Rested(cell) => commits(cell, REST),
        Item::Engine => {
            let mode = files.log_mode().map_err(ProbeError::Refused)?;
            let sample = engine::measure(files.dir(), &mode, time, stop);
            files.settle();
            sample
        }
        Item::Flush => commits::measure_flush(&files.clean()?, time, stop),
        Item::Echo => echo::measure(time, None, stop).map_err(network_error),
        Item::EchoAfter(pause) => echo::measure(time, Some(*pause), stop).map_err(network_error),
        Item::Message => echo::measure_message(time, stop).map_err(network_error),
    }
}

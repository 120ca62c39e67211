//! Ranks disks from separate reports, such as one for each host or instance type.
//!
//! **Invariants**: only durable disks that were measured with the most common method get a rank, and one that can lose
//! writes only if all can. No difference is called significant, because the disks were not measured side by side.
//!
//! **Not here**: the comparison within one run ([`super::disks`]), and between repeated runs ([`super::compare`]).

use super::disks::verdict::DisksVerdict;
use super::disks::verdict::best::Best;
use super::disks::{DisksReport, Standing};
use super::factors::{self, Factors};
use super::judge::rule::{Disk, ranks};
use super::probe::metrics::Floor;
use super::saved::ReportBody;
use crate::numbers::time;
use corral_engine::disk::block::BlockDevice;
use corral_measure::probe::plan::size_name;

#[derive(Clone, Debug, Default)]
pub(crate) struct Entry {
    /// The name of its file, and its directory if the file has several.
    pub name: String,
    /// Its device, its file system and its settings.
    pub factors: Factors,
    /// What was measured, in words.
    pub method: String,
    pub p50_us: f64,
    /// The confidence interval of the median, or its range over the rounds.
    pub p50_range_us: Option<(f64, f64)>,
    pub tail_us: Option<f64>,
    /// With an objective: its highest rate within the limit.
    pub highest_rate: String,
    /// What keeps it from a rank, or qualifies that.
    pub standing: Option<Standing>,
}

#[derive(Debug, Default)]
pub(crate) struct League {
    /// The lowest median first.
    pub ranked: Vec<Entry>,
    /// Those that are not durable, or have another method.
    pub others: Vec<Entry>,
    /// What the reports say about themselves, each with the name of its file.
    pub warnings: Vec<String>,
}

impl League {
    /// Fails if a report is of another kind, or if none has a durable disk.
    pub(crate) fn of<'a>(reports: impl IntoIterator<Item = (String, &'a ReportBody)>) -> Result<League, String> {
        let mut league = League::default();
        for (name, body) in reports {
            let Some((entries, warnings)) = read(&name, body) else {
                return Err(format!(
                    "{name} is not a report of `disks` or of `probe DIR`; pass it alone, or use `compare`"
                ));
            };
            league.others.extend(entries.into_iter().filter(|entry| entry.p50_us.is_normal() && entry.p50_us > 0.0));
            league.warnings.extend(warnings.iter().map(|warning| format!("{name}: {warning}")));
        }

        // Of methods that are equally common, that of the first file counts.
        let durable = || league.others.iter().filter(|entry| entry.standing != Some(Standing::NotDurable));
        let count = |method: &String| durable().filter(|entry| entry.method == *method).count();
        let Some(method) = durable().rev().map(|entry| entry.method.clone()).max_by_key(count) else {
            return Err(format!("no report has a result for a durable disk: {}", league.warnings.join("; ")));
        };

        league.others.sort_by(|a, b| a.p50_us.total_cmp(&b.p50_us));
        let is_safe = |entry: &Entry| entry.standing.is_none();
        let needs_safe = league.others.iter().any(|entry| is_safe(entry) && entry.method == method);
        let may_rank = |entry: &mut Entry| is_safe(entry) || !needs_safe && entry.standing == Some(Standing::AtRisk);
        let entries: Vec<_> = league.others.extract_if(.., |entry| may_rank(entry) && entry.method == method).collect();

        let disks = entries.iter().enumerate().map(|(index, Entry { p50_us, tail_us, .. })| Disk {
            index,
            p50_us: *p50_us,
            rounds_p50_us: std::slice::from_ref(p50_us),
            tail_us: *tail_us,
        });
        for rank in ranks(&Vec::from_iter(disks)) {
            let entry = entries[rank.index].clone();
            let standing = entry.standing.or(rank.stalls_more.then_some(Standing::StallsMore));
            league.ranked.push(Entry { standing, ..entry });
        }
        Ok(league)
    }
}

/// The disks and the warnings of a report. `None` if it is not about disks.
fn read(name: &str, body: &ReportBody) -> Option<(Vec<Entry>, Vec<String>)> {
    let left_out = |why: &String| (Vec::new(), vec![format!("it has no verdict, because {why}")]);
    Some(match body {
        ReportBody::Disks(disks) => read_disks(name, disks),
        ReportBody::Probe(probe) if let Some(why) = &probe.limit => left_out(why),
        ReportBody::Probe(probe) => {
            let system = factors::of_file_system(probe.file_system.as_ref(), probe.format.as_ref());
            let standing = standing(probe.why_volatile.is_some(), &probe.environment.data_risks());
            let entry = Entry {
                name: name.to_owned(),
                standing,
                ..floor_entry(&probe.floor, probe.block_device.as_ref(), system)
            };
            (vec![entry], probe.warnings())
        }
        ReportBody::Floors(floors) if let Some(why) = &floors.limit => left_out(why),
        ReportBody::Floors(floors) => {
            let all_risks = floors.environment.data_risks();
            let entries = floors.dir_reports.iter().map(|dir| Entry {
                name: format!("{name}: {}", dir.dir.display()),
                standing: standing(dir.why_volatile.is_some(), dir.risks.as_ref().unwrap_or(&all_risks)),
                ..floor_entry(
                    &dir.floor,
                    dir.block_device.as_ref(),
                    factors::of_file_system(dir.storage.as_ref(), dir.format.as_ref()),
                )
            });
            (entries.collect(), floors.warnings())
        }
        _ => return None,
    })
}

/// A comparison is represented by its recommended configuration.
fn read_disks(name: &str, disks: &DisksReport) -> (Vec<Entry>, Vec<String>) {
    let verdict = DisksVerdict::new(disks);
    let best = match Best::of(&verdict) {
        Ok(best) => best,
        Err(why) => return (Vec::new(), vec![format!("it {why}")]),
    };

    let factors = with_device(best.device, disks.names().factors(&disks.cells[best.cell]));
    let highest_rate = disks.worst_case(best.cell).zip(disks.parameters.objective).map(|((.., result), objective)| {
        let rate = result.in_words(objective).map_or("none".to_owned(), |[rate, _]| rate);
        format!("{rate} within {}", time(objective.p99_us))
    });

    let entry = Entry {
        name: name.to_owned(),
        factors,
        highest_rate: highest_rate.unwrap_or_default(),
        method: best.method,
        p50_us: best.metrics.p50_us,
        p50_range_us: best.metrics.p50_interval_us,
        tail_us: best.metrics.corrected_p99_us.or(best.metrics.p99_us),
        standing: standing(false, &disks.cells[best.cell].risks),
    };
    let (mut warnings, _) = disks.warnings.split(|concern| disks.is_minor(concern));
    if disks.parameters.objective.is_some() && disks.advice.is_none() {
        warnings.insert(0, verdict.conclusion.headline.clone());
    }
    if disks.tables.iter().any(|table| table.load != best.load) {
        warnings.push(format!("only its load {} is ranked; --csv writes all", best.load));
    }
    (vec![entry], [verdict.risks, warnings].concat())
}

fn standing(is_volatile: bool, risks: &[String]) -> Option<Standing> {
    if is_volatile { Some(Standing::NotDurable) } else { risks.first().map(|_| Standing::AtRisk) }
}

fn with_device(device: Option<&str>, factors: Factors) -> Factors {
    device.map(|device| ("device".to_owned(), device.to_owned())).into_iter().chain(factors).collect()
}

fn floor_entry(floor: &Floor, device: Option<&BlockDevice>, system: Factors) -> Entry {
    let rounds = || floor.rounds_p50_us.iter().copied();
    Entry {
        factors: with_device(device.and_then(|device| device.model.as_deref().or(device.driver.as_deref())), system),
        method: format!("a raw durable append of {}", size_name(floor.bytes)),
        p50_us: floor.p50_us,
        p50_range_us: rounds().reduce(f64::min).zip(rounds().reduce(f64::max)),
        tail_us: floor.p99_us,
        ..Entry::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::results::disks::verdict::tests::{in_dir, measured};

    fn disks(load: &str, p50_us: f64, slowest_us: f64) -> ReportBody {
        ReportBody::Disks(Box::new(measured(&[in_dir("/a")], &[(load, &[(p50_us, slowest_us)])])))
    }

    #[test]
    fn only_the_most_common_method_is_ranked_and_a_disk_that_freezes_is_flagged() {
        let reports = [
            ("deep", disks("16x64", 10.0, 20.0)),
            ("slow", disks("1x1", 400.0, 500.0)),
            ("freezes", disks("1x1", 100.0, 250_000.0)),
        ];
        let league = League::of(reports.iter().map(|(name, body)| (name.to_string(), body))).unwrap();

        let names = |entries: &[Entry]| Vec::from_iter(entries.iter().map(|entry| entry.name.clone()));
        assert_eq!(names(&league.ranked), ["freezes", "slow"]);
        assert_eq!(names(&league.others), ["deep"]);
        assert_eq!([0, 1].map(|rank| league.ranked[rank].standing), [Some(Standing::StallsMore), None]);

        let text = league.document().full_text(usize::MAX);
        assert!(text.starts_with("freezes has the lowest median, 104 µs, but it stalls more"), "{text}");
        assert!(text.contains("not measured side by side"), "{text}");
        assert!(
            text.contains("deep has another method: setData of 100 bytes on a flat tree with 16 clients"),
            "{text}"
        );
    }
}

//! Ranks disks from separate reports, such as one for each host or instance type.
//!
//! **Invariants**: only durable disks that were measured with the most common method get a rank. No difference is
//! called significant, because the disks were not measured side by side.
//!
//! **Not here**: the comparison within one run ([`super::disks`]), and between repeated runs ([`super::compare`]).

use super::disks::DisksReport;
use super::disks::rule::MATERIAL;
use super::disks::verdict::DisksVerdict;
use super::disks::verdict::best::Best;
use super::probe::metrics::Floor;
use super::saved::ReportBody;
use corral_engine::disk::block::BlockDevice;
use corral_engine::disk::filesystem::FileSystem;
use corral_measure::probe::plan::size_name;

#[derive(Clone, Debug, Default)]
pub(crate) struct Entry {
    /// The name of its file, and its directory if the file has several.
    pub name: String,
    pub device: Option<String>,
    pub file_system: Option<String>,
    /// What was measured, in words.
    pub method: String,
    pub p50_us: f64,
    /// The confidence interval of the median, or its range over the rounds.
    pub p50_range_us: Option<(f64, f64)>,
    pub tail_us: Option<f64>,
    pub is_volatile: bool,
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
            league.others.extend(entries);
            league.warnings.extend(warnings.iter().map(|warning| format!("{name}: {warning}")));
        }

        // Of methods that are equally common, that of the first file counts.
        let durable = || league.others.iter().filter(|entry| !entry.is_volatile);
        let count = |method: &String| durable().filter(|entry| entry.method == *method).count();
        let Some(method) = durable().rev().map(|entry| entry.method.clone()).max_by_key(count) else {
            return Err(format!("no report has a result for a durable disk: {}", league.warnings.join("; ")));
        };

        league.others.sort_by(|a, b| a.p50_us.total_cmp(&b.p50_us));
        league.ranked = league.others.extract_if(.., |entry| !entry.is_volatile && entry.method == method).collect();
        Ok(league)
    }

    /// True if a disk with a higher median has a much lower tail latency than the one of this `rank`.
    pub(crate) fn stalls_more(&self, rank: usize) -> bool {
        let mut slower = self.ranked[rank + 1..].iter().filter_map(|entry| entry.tail_us);
        self.ranked[rank].tail_us.is_some_and(|own_us| slower.any(|us| own_us >= us * MATERIAL))
    }
}

/// The disks and the warnings of a report. `None` if it is not about disks.
fn read(name: &str, body: &ReportBody) -> Option<(Vec<Entry>, Vec<String>)> {
    let left_out = |why: &String| (Vec::new(), vec![format!("it has no verdict, because {why}")]);
    Some(match body {
        ReportBody::Disks(disks) => read_disks(name, disks),
        ReportBody::Probe(probe) if let Some(why) = &probe.limit => left_out(why),
        ReportBody::Probe(probe) => {
            let entry = floor_entry(&probe.floor, probe.block_device.as_ref(), probe.file_system.as_ref());
            let entry = Entry { name: name.to_owned(), is_volatile: probe.why_volatile.is_some(), ..entry };
            (vec![entry], probe.warnings())
        }
        ReportBody::Floors(floors) if let Some(why) = &floors.limit => left_out(why),
        ReportBody::Floors(floors) => {
            let entries = floors.dir_reports.iter().map(|dir| Entry {
                name: format!("{name}: {}", dir.dir.display()),
                is_volatile: dir.why_volatile.is_some(),
                ..floor_entry(&dir.floor, dir.block_device.as_ref(), dir.storage.as_ref())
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

    let entry = Entry {
        name: name.to_owned(),
        device: best.device.map(str::to_owned),
        file_system: best.file_system.map(str::to_owned),
        method: best.method,
        p50_us: best.p50.us.unwrap_or_default(),
        p50_range_us: best.p50.interval,
        tail_us: best.tail_us,
        is_volatile: false,
    };
    let (warnings, _) = disks.warnings.split(|concern| disks.is_minor(concern));
    (vec![entry], [verdict.risks, warnings].concat())
}

fn floor_entry(floor: &Floor, device: Option<&BlockDevice>, system: Option<&FileSystem>) -> Entry {
    let rounds = || floor.rounds_p50_us.iter().copied();
    Entry {
        device: device.and_then(|device| device.model.clone().or_else(|| device.driver.clone())),
        file_system: system.map(|system| system.kind.clone()),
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
        assert_eq!([0, 1].map(|rank| league.stalls_more(rank)), [true, false]);

        let text = league.document().full_text(usize::MAX);
        assert!(text.starts_with("freezes has the lowest median, 104 µs, but it stalls more"), "{text}");
        assert!(text.contains("not measured side by side"), "{text}");
        assert!(
            text.contains("deep has another method: setData of 100 bytes on a flat tree with 16 clients"),
            "{text}"
        );
    }
}

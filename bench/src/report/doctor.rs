//! The report of `doctor`.

use super::document::{Document, Facts, Section, fact};
use super::table::{Table, duration};
use crate::host::Host;
use crate::host::finding::{Finding, Severity};
use crate::host::raid::MemberWrites;
use crate::host::storage::Storage;
use crate::numbers::{counted, time};
use crate::results::doctor::DoctorReport;
use crate::results::doctor::verdict::Measured;
use corral_engine::disk::block::BlockDevice;
use corral_measure::probe::plan::size_name;

/// Mount options that change how data is written. The others are left out of the table.
const OF_INTEREST: [&str; 9] =
    ["noatime", "strictatime", "sync", "dirsync", "discard", "nobarrier", "barrier", "data", "nodatacow"];

impl DoctorReport {
    pub(crate) fn document(&self) -> Document {
        let mut setup = Facts::new();
        put_storage(&mut setup, "log", &self.log);
        self.put_hardware(&mut setup);
        match &self.snapshots {
            Some(snapshots) => put_storage(&mut setup, "snapshots", snapshots),
            None => setup.push(fact("snapshots", "in the same directory")),
        }
        self.put_host(&mut setup);

        let diagnostics = &self.measured.diagnostics;
        let [low, high] = <[f64; 2]>::from(diagnostics.floor_range_us).map(time);
        let mut lead = format!(
            "A commit takes {}, and between {low} and {high} across the rounds.",
            time(diagnostics.floor.p50_us)
        );
        if diagnostics.is_disturbed() {
            lead += " The results vary widely because of other load on the machine, so the costs are approximate.";
        }

        Document {
            headline: self.headline(),
            lead,
            summary: Section { table: self.latencies(), facts: self.described_findings(), ..Section::default() },
            sections: Vec::from_iter(Section::of_facts("Environment", setup)),
            ..Document::default()
        }
    }

    /// The findings are sorted, so the first one is the most serious.
    fn headline(&self) -> String {
        let serious: Vec<_> = self.findings.iter().filter(|finding| finding.severity != Severity::Info).collect();
        let Some((first, others)) = serious.split_first() else {
            return "Nothing was found that needs action".to_owned();
        };

        let effect =
            if first.severity == Severity::Loss { "Data can be lost" } else { "Writes are slower than necessary" };
        match others.len() {
            0 => format!("{effect}: {}", first.what),
            more => format!("{effect}: {} (and {})", first.what, counted(more, "other finding", "other findings")),
        }
    }

    fn put_hardware(&self, facts: &mut Facts) {
        for hardware in &self.hardware {
            for text in hardware.lines() {
                facts.push(fact("", format!("{}: {text}", hardware.disk)));
            }
        }
        for MemberWrites { array, member, writes, mean_us } in &self.raid_members {
            facts.push(fact("", format!("{member}: {writes} writes as a member of {array}, mean {}", time(*mean_us))));
        }
    }

    fn put_host(&self, facts: &mut Facts) {
        let Host { cpu, cgroup, system, .. } = &self.host;
        let text = |text: &Option<String>| text.clone().unwrap_or_else(|| "unknown".to_owned());
        let mut cores = format!("{} x {}", self.environment.cores, text(&cpu.model));
        if let Some(machine) = &cpu.virtual_machine {
            let stolen = cpu.stolen_percent.unwrap_or(0.0);
            cores += &format!(", virtual machine ({machine}), {stolen} % CPU steal");
        }
        if let Some(governor) = &cpu.governor {
            cores += &format!(", frequency governor {governor}");
        }
        if let Some(state) = cpu.deepest_sleep() {
            cores += &format!(", wake-up latency {} µs", state.wake_us);
        }
        facts.push(fact("cores", cores));

        let swap = match (system.swap_mib, system.swap_used_mib) {
            (Some(0), _) => "no swap".to_owned(),
            (Some(mib), Some(used)) => format!("{used} of {mib} MiB swap used"),
            _ => "swap unknown".to_owned(),
        };
        let huge = text(&system.huge_pages);
        facts.push(fact("memory", format!("{} MiB, {swap}, huge pages: {huge}", self.environment.memory_mib)));

        let ring = if system.io_uring_refused.is_some() { "no io_uring" } else { "io_uring works" };
        facts.push(fact(
            "kernel",
            format!("Linux {}, clock {}, {ring}", text(&system.kernel), text(&system.clock_source)),
        ));

        let cores = cgroup.cpu_cores.map_or("no CPU quota".to_owned(), |cores| format!("CPU quota of {cores} cores"));
        let memory = cgroup.memory_bytes.map_or(String::new(), |bytes| format!(", {} MiB of memory", bytes >> 20));
        let files = system.open_files.map_or(String::new(), |files| format!(", {files} open files"));
        facts.push(fact("limits", format!("{cores}{memory}{files}")));

        let waited = system.waited_percent;
        if let (Some(cpu), Some(disk), Some(memory)) = (waited.cpu, waited.disk, waited.memory) {
            let text =
                format!("pressure stalls in the last 10 s: CPU {cpu:.0} %, I/O {disk:.0} %, memory {memory:.0} %");
            facts.push(fact("load", text));
        }
    }

    fn latencies(&self) -> Table {
        let Measured { diagnostics, beside_snapshots_us, log_mode, .. } = &self.measured;
        let floor = &diagnostics.floor;
        let own_mode = diagnostics.mode(log_mode).filter(|own| own.mode != floor.mode);
        let (beside_us, beside_p99_us) = beside_snapshots_us.unzip();
        let rows = [
            ("write, not durable", diagnostics.write_us, None, ""),
            ("flush of the disk's cache", diagnostics.flush_us, None, ""),
            ("commit", Some(floor.p50_us), floor.p99_us, floor.mode.as_str()),
            ("  in the server's I/O mode", own_mode.map(|own| own.p50_us), None, log_mode.as_str()),
            ("  after a pause of 0.12 s", diagnostics.after_pause_us, None, ""),
            ("  while snapshots are written", beside_us, beside_p99_us.flatten(), ""),
        ];

        let mut table =
            Table::new(&[&format!("{} in the log's directory", size_name(floor.bytes)), "median", "p99", "mode"]);
        for (name, median_us, p99_us, mode) in rows {
            if let Some(median_us) = median_us {
                table.row(name, [&time(median_us), &duration(p99_us), mode]);
            }
        }
        table
    }

    fn described_findings(&self) -> Facts {
        let mut facts = Facts::new();
        for Finding { id, severity, what, why, remedy, cost_us, .. } in &self.findings {
            let severity = match severity {
                Severity::Loss => "LOSS",
                Severity::Slow => "slow",
                Severity::Info => "note",
            };
            let cost = cost_us.map_or(String::new(), |us| format!(" (+{})", time(us)));
            facts.extend([
                fact(severity, format!("{id}{cost}: {what}")),
                fact("  effect", why),
                fact("  remedy", remedy),
            ]);
        }
        facts
    }
}

/// Whole GiB, or MiB where rounding to GiB would lose more than a tenth.
fn capacity(bytes: u64) -> String {
    if bytes < 10 << 30 { format!("{} MiB", bytes >> 20) } else { format!("{} GiB", bytes >> 30) }
}

fn put_storage(facts: &mut Facts, name: &str, storage: &Storage) {
    let mut text = storage.file_system.as_ref().map_or("unknown".to_owned(), |system| {
        let name = |option: &&str| option.split('=').next().is_some_and(|name| OF_INTEREST.contains(&name));
        let options: Vec<&str> = system.options.split(',').filter(name).collect();
        let options = if options.is_empty() { String::new() } else { format!(" ({})", options.join(",")) };
        format!("{}: {} on {}{options}", system.dir, system.kind, system.device)
    });
    if let Some(journal) = &storage.journal {
        text += &format!(", journal {journal}");
    }
    if let Some(space) = storage.space {
        text += &format!(", {} of {} free", capacity(space.free_bytes), capacity(space.total_bytes));
    }
    facts.push(fact(name, text));

    for (device, settings) in storage.devices() {
        let BlockDevice { name, partition, model, write_cache, scheduler, fua, .. } = device;
        let known = [
            model.clone(),
            settings.firmware.as_ref().map(|version| format!("firmware {version}")),
            write_cache.as_ref().map(|cache| format!("write cache: {cache}")),
            fua.map(|fua| if fua { "FUA" } else { "no FUA" }.to_owned()),
            scheduler.as_ref().map(|scheduler| format!("scheduler {scheduler}")),
            settings.queue_requests.map(|requests| format!("queue depth {requests}")),
        ];
        let parts: Vec<String> = known.into_iter().flatten().collect();
        facts.push(fact("", format!("{}: {}", partition.as_ref().unwrap_or(name), parts.join(", "))));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::host::Machine;
    use crate::host::finding::{info, loss, slow};
    use crate::host::hardware::Hardware;
    use crate::results::doctor::verdict::tests::measured;

    fn report() -> DoctorReport {
        let findings = vec![
            loss("no-barriers", "it has none", "data is lost", "mount again"),
            slow("shared-disk", "one disk", "commits wait", "use two").costing(80.04),
            info("swap", "some", "it waits", "more memory"),
        ];
        DoctorReport {
            benchmark: "doctor".into(),
            schema: crate::cli::output::SCHEMA,
            findings,
            measured: measured(),
            log: Storage::inspect(std::path::Path::new(".")),
            hardware: vec![Hardware { disk: "sda".into(), ..Hardware::default() }],
            raid_members: vec![MemberWrites { array: "md0".into(), member: "sda1".into(), writes: 70, mean_us: 31.0 }],
            snapshots: None,
            host: Host::inspect(),
            environment: Machine::inspect(),
        }
    }

    #[test]
    fn the_table_has_facts_metrics_and_findings() {
        let table = report().document().full_text(usize::MAX);
        for part in [
            "snapshots  in the same directory\n",
            "sda: temperature unknown\n           sda1: 70 writes as a member of md0, mean 31 µs\n",
            "kernel     Linux ",
            "Data can be lost: it has none (and one other finding).\nA commit takes 100 µs, and between 98 µs and 104 µs",
            " 100 µs  200 µs  uring-direct/dsync\n",
            " 180 µs  900 µs\n",
            "LOSS       no-barriers: it has none\n  effect   data is lost\n  remedy   mount again\n",
            "slow       shared-disk (+80 µs): one disk\n",
            "note       swap: some\n",
        ] {
            assert!(table.contains(part), "{part} is not in\n{table}");
        }
        assert!(!table.contains("in the server's I/O mode"), "its mode is the best one:\n{table}");
    }

    #[test]
    fn a_saved_report_is_read_as_it_was() {
        let json = serde_json::to_value(report()).unwrap();
        let read: DoctorReport = serde_json::from_value(json.clone()).unwrap();
        assert_eq!(serde_json::to_value(read).unwrap(), json);
    }

    #[test]
    fn a_severity_is_a_word_and_a_cost_is_rounded() {
        let report = report();
        assert!(report.is_serious());
        let json = serde_json::to_value(report).unwrap();
        assert_eq!([0, 1].map(|nth| &json["findings"][nth]["severity"]), ["loss", "slow"]);
        assert_eq!(json["findings"][1]["cost_us"], 80.0);
        assert!(json["host"]["system"]["kernel"].is_string());
    }

    #[test]
    fn a_small_volume_is_not_shown_as_empty() {
        assert_eq!([300 << 20, 40 << 30].map(capacity), ["300 MiB", "40 GiB"]);
    }
}

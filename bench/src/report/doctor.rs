//! The text of `doctor`.

use super::table::Table;
use super::text::line;
use crate::host::Host;
use crate::host::finding::{Finding, Severity};
use crate::host::raid::MemberWrites;
use crate::host::storage::Storage;
use crate::results::doctor::DoctorReport;
use crate::results::doctor::verdict::Measured;
use corral_engine::disk::block::BlockDevice;
use corral_measure::probe::plan::size_name;
use std::fmt::Write;

/// Mount options that change how data is written. The others are left out of the table.
const OF_INTEREST: [&str; 9] =
    ["noatime", "strictatime", "sync", "dirsync", "discard", "nobarrier", "barrier", "data", "nodatacow"];

impl DoctorReport {
    /// The report for people.
    pub(crate) fn table(&self) -> String {
        let mut out = String::new();
        if self.environment.build_profile == "debug" {
            line(
                &mut out,
                "WARNING",
                "this is a debug build, so the results are meaningless: use cargo build --release",
            );
        }

        put_storage(&mut out, "log", &self.log);
        self.put_hardware(&mut out);
        match &self.snapshots {
            Some(snapshots) => put_storage(&mut out, "snapshots", snapshots),
            None => line(&mut out, "snapshots", "in the same directory"),
        }
        self.put_host(&mut out);
        self.put_measured(&mut out);
        self.put_findings(&mut out);
        out
    }

    fn put_hardware(&self, out: &mut String) {
        for hardware in &self.hardware {
            for text in hardware.lines() {
                line(out, "", &format!("{}: {text}", hardware.disk));
            }
        }
        for MemberWrites { array, member, writes, mean_us } in &self.raid_members {
            line(out, "", &format!("{member}: {writes} writes as a member of {array}, mean {mean_us:.1} us"));
        }
    }

    fn put_host(&self, out: &mut String) {
        let Host { cpu, cgroup, system, .. } = &self.host;
        let text = |text: &Option<String>| text.clone().unwrap_or_else(|| "unknown".to_owned());
        let mut cores = format!("{} x {}", self.environment.cores, text(&cpu.model));
        if let Some(machine) = &cpu.virtual_machine {
            let stolen = cpu.stolen_percent.unwrap_or(0.0);
            write!(cores, ", virtual machine ({machine}), {stolen} % CPU steal").expect("a string grows");
        }
        if let Some(governor) = &cpu.governor {
            write!(cores, ", frequency governor {governor}").expect("a string grows");
        }
        if let Some(state) = cpu.deepest_sleep() {
            write!(cores, ", wake-up latency {} us", state.wake_us).expect("a string grows");
        }
        line(out, "cores", &cores);

        let swap = match (system.swap_mib, system.swap_used_mib) {
            (Some(0), _) => "no swap".to_owned(),
            (Some(mib), Some(used)) => format!("{used} of {mib} MiB swap used"),
            _ => "swap unknown".to_owned(),
        };
        let huge = text(&system.huge_pages);
        line(out, "memory", &format!("{} MiB, {swap}, huge pages: {huge}", self.environment.memory_mib));

        let ring = if system.io_uring_refused.is_some() { "no io_uring" } else { "io_uring works" };
        line(out, "kernel", &format!("Linux {}, clock {}, {ring}", text(&system.kernel), text(&system.clock_source)));

        let cores = cgroup.cpu_cores.map_or("no CPU quota".to_owned(), |cores| format!("CPU quota of {cores} cores"));
        let memory = cgroup.memory_bytes.map_or(String::new(), |bytes| format!(", {} MiB of memory", bytes >> 20));
        let files = system.open_files.map_or(String::new(), |files| format!(", {files} open files"));
        line(out, "limits", &format!("{cores}{memory}{files}"));

        let waited = system.waited_percent;
        if let (Some(cpu), Some(disk), Some(memory)) = (waited.cpu, waited.disk, waited.memory) {
            let text =
                format!("pressure stalls in the last 10 s: CPU {cpu:.0} %, I/O {disk:.0} %, memory {memory:.0} %");
            line(out, "load", &text);
        }
    }

    fn put_measured(&self, out: &mut String) {
        let Measured { diagnostics, beside_snapshots_us, log_mode, .. } = &self.measured;
        let mut table = Table::default();
        out.push('\n');
        table.row(&format!("{} in the log's directory", size_name(diagnostics.floor.bytes)), ["p50 us"]);

        let floor = &diagnostics.floor;
        let (low, high) = diagnostics.floor_range_us;
        let own_mode = diagnostics.mode(log_mode).filter(|own| own.mode != floor.mode);
        let p99 = |us: Option<f64>| us.map_or(String::new(), |us| format!(", p99 {us:.1}"));
        let rows = [
            ("write, not durable", diagnostics.write_us, String::new()),
            ("flush of the disk's cache", diagnostics.flush_us, String::new()),
            ("commit", Some(floor.p50_us), format!("{}{}, range {low:.1}-{high:.1}", floor.mode, p99(floor.p99_us))),
            ("  in the server's I/O mode", own_mode.map(|own| own.p50_us), log_mode.clone()),
            ("  after a pause of 0.12 s", diagnostics.after_pause_us, String::new()),
            (
                "  while snapshots are written",
                beside_snapshots_us.map(|(p50, _)| p50),
                beside_snapshots_us.map_or(String::new(), |(_, us)| p99(us).trim_start_matches(", ").to_owned()),
            ),
        ];

        for (name, us, more) in rows {
            if let Some(us) = us {
                table.row(&format!("  {name}"), [format!("{us:.1}"), more]);
            }
        }
        *out += &table.to_string();

        if diagnostics.is_disturbed() {
            out.push_str(
                "  The results vary widely because of other load on the machine, so the costs are approximate.\n",
            );
        }
    }

    fn put_findings(&self, out: &mut String) {
        if self.findings.is_empty() {
            out.push_str("\nno findings\n");
        }
        for Finding { id, severity, what, why, remedy, cost_us, .. } in &self.findings {
            let severity = match severity {
                Severity::Loss => "LOSS",
                Severity::Slow => "slow",
                Severity::Info => "note",
            };
            let cost = cost_us.map_or(String::new(), |us| format!("{us:+.1} us"));
            writeln!(out, "\n{severity} {cost:>11}  {id}: {what}\n{:18}{why}\n{:18}-> {remedy}", "", "")
                .expect("a string grows");
        }
    }
}

/// Whole GiB, or MiB where rounding to GiB would lose more than a tenth.
fn capacity(bytes: u64) -> String {
    if bytes < 10 << 30 { format!("{} MiB", bytes >> 20) } else { format!("{} GiB", bytes >> 30) }
}

fn put_storage(out: &mut String, name: &str, storage: &Storage) {
    let mut text = storage.file_system.as_ref().map_or("unknown".to_owned(), |system| {
        let name = |option: &&str| option.split('=').next().is_some_and(|name| OF_INTEREST.contains(&name));
        let options: Vec<&str> = system.options.split(',').filter(name).collect();
        let options = if options.is_empty() { String::new() } else { format!(" ({})", options.join(",")) };
        format!("{}: {} on {}{options}", system.dir, system.kind, system.device)
    });
    if let Some(journal) = &storage.journal {
        write!(text, ", journal {journal}").expect("a string grows");
    }
    if let Some(space) = storage.space {
        write!(text, ", {} of {} free", capacity(space.free_bytes), capacity(space.total_bytes))
            .expect("a string grows");
    }
    line(out, name, &text);

    for (device, settings) in storage.devices() {
        let BlockDevice { name, partition, model, write_cache, scheduler, fua, .. } = device;
        let facts = [
            model.clone(),
            settings.firmware.as_ref().map(|version| format!("firmware {version}")),
            write_cache.as_ref().map(|cache| format!("write cache: {cache}")),
            fua.map(|fua| if fua { "FUA" } else { "no FUA" }.to_owned()),
            scheduler.as_ref().map(|scheduler| format!("scheduler {scheduler}")),
            settings.queue_requests.map(|requests| format!("queue depth {requests}")),
        ];
        let parts: Vec<String> = facts.into_iter().flatten().collect();
        line(out, "", &format!("{}: {}", partition.as_ref().unwrap_or(name), parts.join(", ")));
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
        let table = report().table();
        for part in [
            "snapshots  in the same directory\n",
            "sda: temperature unknown\n           sda1: 70 writes as a member of md0, mean 31.0 us\n",
            "kernel     Linux ",
            "  commit                          100.0  uring-direct/dsync, p99 200.0, range 98.0-104.0\n",
            "    after a pause of 0.12 s       130.0\n",
            "    while snapshots are written   180.0  p99 900.0\n",
            "LOSS              no-barriers: it has none\n                  data is lost\n                  -> mount again\n",
            "slow    +80.0 us  shared-disk: one disk\n",
            "note              swap: some\n",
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
    fn the_json_keeps_its_names() {
        let report = report();
        assert!(report.is_serious());
        let json = serde_json::to_value(report).unwrap();
        let expected = serde_json::json!({
            "id": "shared-disk", "severity": "slow", "what": "one disk", "why": "commits wait", "remedy": "use two",
            "cost_us": 80.0
        });
        assert_eq!(json["findings"][1], expected);
        assert_eq!((&json["findings"][0]["severity"], &json["benchmark"]), (&"loss".into(), &"doctor".into()));
        assert_eq!(json["measured"]["floor"]["p50_us"], 100.0);
        assert!(json["log"]["space"]["free_bytes"].is_u64());
        assert!(json["host"]["system"]["kernel"].is_string());
    }

    #[test]
    fn a_small_volume_is_not_shown_as_empty() {
        assert_eq!([300 << 20, 40 << 30].map(capacity), ["300 MiB", "40 GiB"]);
    }
}

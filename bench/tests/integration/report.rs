//! Runs `corral-bench` without a command, and `corral-bench report` on the report of a real comparison.

use corral_testkit::temp_dir;
use std::fs;
use std::path::Path;
use std::process::{Command, Output};

fn run(dir: &Path, arguments: &str) -> Output {
    let mut command = Command::new(env!("CARGO_BIN_EXE_corral-bench"));
    command.current_dir(dir).args(arguments.split_whitespace()).output().unwrap()
}

#[test]
fn without_a_command_five_lines_say_what_to_type() {
    let output = run(Path::new("."), "");
    let stderr = String::from_utf8(output.stderr).unwrap();
    assert_eq!((output.status.code(), stderr.lines().count()), (Some(2), 5), "{stderr}");
    assert!(stderr.lines().all(|line| line.starts_with("corral-bench ") && line.len() <= 130), "{stderr}");
}

#[test]
fn probes_are_compared_and_ranked() {
    let dir = temp_dir();
    assert!(run(dir.path(), "probe --quick . --json a.json").status.success());

    // A directory in memory would get no rank, and a quota no verdict.
    let mut report: serde_json::Value = serde_json::from_slice(&fs::read(dir.path().join("a.json")).unwrap()).unwrap();
    for (name, us) in [("fast", 100.0), ("slow", 300.0)] {
        report["why_volatile"].take();
        report["limit"].take();
        report["floor"]["p50_us"] = us.into();
        report["floor"]["rounds_p50_us"] = (0..8).map(|round| us + f64::from(round)).collect();
        fs::write(dir.path().join(format!("{name}.json")), report.to_string()).unwrap();
    }

    let compared = run(dir.path(), "compare --fail-if p50>50% fast.json slow.json");
    assert_eq!(compared.status.code(), Some(1), "{compared:?}");

    let ranked = String::from_utf8(run(dir.path(), "report slow.json fast.json").stdout).unwrap();
    assert!(ranked.starts_with("fast.json has the lowest median, 100 µs"), "{ranked}");
    assert!(fs::read_to_string(dir.path().join("ranking.html")).unwrap().contains("<svg"));
}

#[test]
#[ignore = "only a durable disk gets a verdict; .ci/run runs it"]
fn on_a_disk_a_comparison_is_a_row_of_a_table() {
    let dir = temp_dir();
    let options = "--log-io pwrite --log-sync dsync --rounds 1 --duration 200ms --warmup 10ms --load 1x1 --no-html";
    let ran = run(dir.path(), &format!("disks {options} --json disks.json"));
    assert!(ran.status.success(), "{ran:?}");
    let row = String::from_utf8(run(dir.path(), "report --row disks.json").stdout).unwrap();
    assert!(row.starts_with("| "), "{row}");
    assert!(row.contains(" | `pwrite/dsync` | "), "{row}");
    assert!(row.ends_with(" |\n"), "{row}");
    let help = String::from_utf8(run(dir.path(), "report --help").stdout).unwrap();
    let head = help.lines().find(|line| line.starts_with("| device | firmware | file system | mode | ")).unwrap();
    assert_eq!(row.matches(" | ").count(), head.matches(" | ").count(), "{row}");
    assert_eq!(run(dir.path(), "report disks.json --svg disk.svg").stdout, b"disk.svg\n");
    let picture = fs::read_to_string(dir.path().join("disk.svg")).unwrap();
    assert!(picture.starts_with("<svg "), "{picture}");
    assert!(picture.contains(">p99.9<"), "{picture}");
    assert!(picture.contains("pwrite/dsync"), "{picture}");
    assert_eq!(
        run(dir.path(), "report disks.json --svg disks.json").status.code(),
        Some(1),
        "that is the report itself"
    );
    let many = fs::read_to_string(dir.path().join("disks.json")).unwrap().replace("\"1x1\"", "\"10x1\"");
    fs::write(dir.path().join("many.json"), many).unwrap();
    let wrong = run(dir.path(), "report --row many.json");
    assert!(String::from_utf8(wrong.stderr).unwrap().contains("has the load 10x1 and not 1x1"));
    let warned = fs::read_to_string(dir.path().join("disks.json")).unwrap();
    let mut warned: serde_json::Value = serde_json::from_str(&warned).unwrap();
    warned["warnings"] = ["interrupted: some rounds are missing"].into();
    warned["environment"]["findings"] = serde_json::json!([]);
    for cell in warned["cells"].as_array_mut().unwrap() {
        cell["risks"] = serde_json::json!([]);
    }
    warned["tables"][0]["rows"][0]["machine_pauses"]["tail_us"] = 0.into();
    assert!(warned["cpu_busy_max_percent"].as_f64() >= warned["cpu_busy_percent"].as_f64());
    warned["cpu_busy_max_percent"] = 0.into();
    fs::write(dir.path().join("warned.json"), warned.to_string()).unwrap();
    let warned = run(dir.path(), "report --row warned.json");
    assert_eq!(warned.stdout, row.as_bytes());
    assert_eq!(warned.stderr, b"corral-bench: WARNING: interrupted: some rounds are missing\n");
    fs::write(dir.path().join("load.json"), "{\"benchmark\": \"probe\"}").unwrap();
    let wrong = run(dir.path(), "report --row load.json");
    assert_eq!((wrong.status.code(), wrong.stdout.len()), (Some(2), 0), "{wrong:?}");
}

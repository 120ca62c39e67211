//! Pins the fields of the JSON reports. `compare` reads those of `disks` and `load`, and writes no JSON itself.
//!
//! The names come from the schemas of the types, because no run can produce all fields: some need a RAID or a PCIe
//! controller, and others a stall or an overloaded load generator.

use crate::commands::load::observe::is_reported_metric;
use crate::results::disks::report::DisksReport;
use crate::results::doctor::DoctorReport;
use crate::results::load::server_timings::STAGES;
use crate::results::load::sweep::SweepReport;
use crate::results::load::{Kind, LoadReport};
use crate::results::predict::PredictionReport;
use crate::results::probe::ProbeReport;
use corral_measure::host::origin::Origin;
use corral_server::process::embedded::{Embedded, EmbeddedOptions};
use corral_testkit::json_fields::{declared_fields, variant_names};
use corral_testkit::pinned::{Names, assert_pinned, names_in};
use corral_testkit::{TWO_THREADS, temp_dir};

/// The keys of the map at `path` if they are names, or `*` if they are data.
fn map_keys(path: &str) -> Names {
    match path.rsplit('.').next().unwrap() {
        "problems" => variant_names::<Kind>(),
        "stall_origins" => variant_names::<Origin>(),
        "stages_us" => Names::from(STAGES.map(str::to_owned)),
        // This is the only operation of the default workload.
        "latency_by_operation_us" => Names::from(["set".to_owned()]),
        "settings" => server_keys("conf").filter(|key| key != "dataDirSize" && key != "dataLogSize").collect(),
        "metrics" => server_keys("mntr").filter(|name| is_reported_metric(name)).collect(),
        _ => Names::from(["*".to_owned()]),
    }
}

fn server_keys(word: &str) -> impl Iterator<Item = String> {
    let dir = temp_dir();
    let settings = ["preAllocSize=1024", TWO_THREADS].map(str::to_owned).to_vec();
    let options = EmbeddedOptions { dir: dir.path().to_owned(), settings };
    let server = Embedded::start(&options).unwrap();

    let keys = names_in(server.address(), word);
    server.stop().unwrap();
    keys.into_iter()
}

#[test]
fn disks_fields_are_pinned() {
    assert_pinned("json-disks", &declared_fields::<DisksReport>(&map_keys));
}

#[test]
fn load_fields_are_pinned() {
    assert_pinned("json-load", &declared_fields::<LoadReport>(&map_keys));
}

#[test]
fn sweep_fields_are_pinned() {
    assert_pinned("json-sweep", &declared_fields::<SweepReport>(&map_keys));
}

#[test]
fn probe_fields_are_pinned() {
    assert_pinned("json-probe", &declared_fields::<ProbeReport>(&map_keys));
}

#[test]
fn predict_fields_are_pinned() {
    assert_pinned("json-predict", &declared_fields::<PredictionReport>(&map_keys));
}

#[test]
fn doctor_fields_are_pinned() {
    assert_pinned("json-doctor", &declared_fields::<DoctorReport>(&map_keys));
}

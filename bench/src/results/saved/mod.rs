//! Reads saved reports, for the commands that show or compare them.
//!
//! A file is read into the type that its command has written. These types have defaults for what released versions did
//! not write, and ignore what only a newer one knows.
//!
//! **Invariants**: a file from outside never causes a panic, and an error is one line that names the file.
//!
//! **Not here**: what the results mean ([`crate::commands::report`], [`super::compare`]).

mod facts;

pub(crate) use facts::facts;

use super::disks;
use super::doctor::DoctorReport;
use super::load::LoadReport;
use super::load::server::Server;
use super::load::sweep::SweepReport;
use super::probe::ProbeReport;
use super::probe::floors::FloorsReport;
use super::probe::network::NetworkReport;
use super::probe::program::ProgramReport;
use crate::cli::input::{parse_json, typed};
use crate::cli::output::SCHEMA;
use crate::results::load::describe_tree;
use corral_measure::load::workload::layout::Layout;
use serde_json::Value;

#[derive(Clone, Debug)]
pub(crate) struct Saved {
    /// All of it, for the list of facts.
    pub json: Value,
    pub body: ReportBody,
}

#[derive(Clone, Debug)]
pub(crate) enum ReportBody {
    Disks(Box<disks::DisksReport>),
    Load(Box<LoadReport>),
    Sweep(Box<SweepReport>),
    Probe(Box<ProbeReport>),
    Floors(Box<FloorsReport>),
    Program(Box<ProgramReport>),
    Network(Box<NetworkReport>),
    Doctor(Box<DoctorReport>),
}

impl Saved {
    /// Describes the tree as far as it decides whether reports are comparable. The size of a flat tree is an ordinary
    /// setting, and `disks` has a table for each size.
    pub(crate) fn tree(&self) -> String {
        let (layout, keys) = match &self.body {
            ReportBody::Disks(disks) => (disks.parameters.tree, 0),
            ReportBody::Load(load) => (load.environment.parameters.tree, load.environment.parameters.keys),
            ReportBody::Sweep(sweep) => (sweep.environment.parameters.tree, sweep.environment.parameters.keys),
            _ => return "no tree".to_owned(),
        };
        describe_tree(layout, if layout == Layout::Deep { keys } else { 0 })
    }

    /// The servers that a load has measured. A sweep that did not record them has one about which nothing is known.
    pub(crate) fn servers(&self) -> Vec<Server> {
        match &self.body {
            ReportBody::Load(load) => load.servers.clone(),
            ReportBody::Sweep(sweep) if sweep.servers.is_empty() => vec![Server::default()],
            ReportBody::Sweep(sweep) => sweep.servers.clone(),
            _ => Vec::new(),
        }
    }

    /// Reads a report from JSON. The error continues a sentence that begins with the name of the file.
    pub(crate) fn parse(bytes: &[u8]) -> Result<Saved, String> {
        let json = parse_json(bytes)?;
        let kind = json.get("benchmark").and_then(Value::as_str).unwrap_or_default();
        let read: fn(&Value) -> Result<ReportBody, String> = match kind {
            "disks" => |json| typed(json).map(ReportBody::Disks),
            "load" => |json| typed(json).map(ReportBody::Load),
            "sweep" => |json| typed(json).map(ReportBody::Sweep),
            "probe" => |json| typed(json).map(ReportBody::Probe),
            "floors" => |json| typed(json).map(ReportBody::Floors),
            "probe-for" => |json| typed(json).map(ReportBody::Program),
            "probe-hosts" => |json| typed(json).map(ReportBody::Network),
            "doctor" => |json| typed(json).map(ReportBody::Doctor),
            "" => return Err("is not a report of corral-bench".to_owned()),
            kind => return Err(format!("is a report of \"{kind}\"; expected one of disks, load, probe or doctor")),
        };
        check_schema(&json)?;

        let body = read(&json)?;
        if let ReportBody::Disks(disks) = &body {
            disks.check()?;
        }
        Ok(Saved { json, body })
    }
}

/// Fails unless this version can read the report's schema.
fn check_schema(json: &Value) -> Result<(), String> {
    let Some(version) = json.get("schema") else {
        return Err("is from an older corral-bench and has no schema version: repeat the run".into());
    };

    match version.as_u64() {
        Some(1..=SCHEMA) => Ok(()),
        None | Some(0) => {
            Err(format!("has schema version {version}, which is not a positive integer: use the original file"))
        }
        Some(version) => {
            Err(format!("has schema version {version}; this corral-bench reads up to {SCHEMA}: use a newer one"))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::path::Path;

    #[test]
    fn a_report_that_an_editor_has_saved_is_the_same() {
        let text = serde_json::to_string_pretty(&super::super::disks::example()).unwrap();
        let saved = format!("\u{feff}{text}").replace('\n', "\r\n");
        assert_eq!(Saved::parse(saved.as_bytes()).unwrap().json, Saved::parse(text.as_bytes()).unwrap().json);
    }

    #[test]
    fn each_kind_of_bad_file_has_its_own_message() {
        for (text, words) in [
            ("", "is empty"),
            ("{\"benchmark\": \"disks\",\n\"cells\": [", "is truncated: it ends at line 2"),
            ("latency us 12", "is not a JSON report"),
            ("{\"benchmark\": \"load\", \"schema\": 1.0}", "1.0, which is not a positive integer"),
            ("[1, 2]", "is not a report of corral-bench"),
            ("{\"benchmark\": \"predict\"}", "is a report of \"predict\""),
            ("{\"benchmark\": \"load\", \"schema\": 99}", "has schema version 99"),
            ("{\"benchmark\": \"load\", \"schema\": \"x\"}", "has schema version \"x\""),
            ("{\"benchmark\": \"disks\", \"cells\": []}", "is from an older corral-bench"),
            ("{\"benchmark\": \"disks\", \"schema\": 1, \"cells\": 5}", "is not a complete report"),
        ] {
            let why = Saved::parse(text.as_bytes()).unwrap_err();
            assert!(why.contains(words), "{why}");
            assert!(why.lines().count() == 1, "{why}");
        }
        let mut disks = serde_json::to_value(super::super::disks::example()).unwrap();
        disks["tables"][0]["winner"] = 99.into();
        assert!(Saved::parse(disks.to_string().as_bytes()).unwrap_err().contains("has no configuration 99"));
        let nested = format!("{}{}", "[".repeat(100_000), "]".repeat(100_000));
        assert!(Saved::parse(nested.as_bytes()).is_err());
        assert!(
            crate::cli::input::read_as(Path::new("/no/such.json"), Saved::parse).unwrap_err().contains("/no/such.json")
        );
    }

    /// What is left of a report if it has only the fields that a released version wrote. In their list, `[]` stands for
    /// the items of a list and `*` for keys that are data. A field without fields in the list was empty, and keeps what
    /// it has.
    fn released(json: &Value, at: &str, names: &[&str]) -> Value {
        match json {
            Value::Object(fields) => {
                let below = if at.is_empty() { String::new() } else { format!("{at}.") };
                let is_listed = |name: &str| names.contains(&format!("{below}{name}").as_str());
                let keeps_all = is_listed("*") || !names.iter().any(|name| name.starts_with(&below));
                let kept = fields.iter().filter(|(name, _)| keeps_all || is_listed(name));
                kept.map(|(name, value)| (name.clone(), released(value, &format!("{below}{name}"), names))).collect()
            }
            Value::Array(items) => items.iter().map(|item| released(item, &format!("{at}[]"), names)).collect(),
            other => other.clone(),
        }
    }

    #[test]
    fn reports_of_released_versions_are_read() {
        let load = serde_json::to_value(super::super::load::tests::report(Some(500.0), |_| ())).unwrap();
        let disks = serde_json::to_value(super::super::disks::example()).unwrap();
        for (json, names) in
            [(load, include_str!("early_release/json-load.txt")), (disks, include_str!("early_release/json-disks.txt"))]
        {
            let old = released(&json, "", &names.lines().collect::<Vec<_>>());
            assert!(old["schema"].is_u64(), "{old:#}");
            assert!(old != json, "{old:#}");
            Saved::parse(old.to_string().as_bytes()).unwrap();
        }
    }
}

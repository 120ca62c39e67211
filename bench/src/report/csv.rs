//! Writes the rows of saved reports as CSV. The numbers have the names and the units that they have in the JSON.
//!
//! **Invariant**: a spreadsheet reads no text from a report as a formula.

use super::disks::result;
use crate::results::saved::{ReportBody, Saved};
use corral_measure::statistics::once;
use corral_table::printable;
use serde_json::{Value, json};

type Record = Vec<(String, Value)>;

/// One line for each row of each of these named reports.
pub(crate) fn text(reports: &[(String, &Saved)]) -> String {
    let mut all = Vec::new();
    for (name, saved) in reports {
        all.extend(
            records(saved).into_iter().map(|record| [vec![("report".to_owned(), json!(name))], record].concat()),
        );
    }

    let head = once(all.iter().flatten().map(|(name, _)| name));
    let mut lines = vec![Vec::from_iter(head.iter().map(|name| field(&json!(name))))];
    for record in &all {
        let value = |name| record.iter().find(|(own, _)| own == name).map_or(String::new(), |(_, value)| field(value));
        lines.push(head.iter().copied().map(value).collect());
    }
    lines.iter().map(|fields| fields.join(",") + "\r\n").collect()
}

fn records(saved: &Saved) -> Vec<Record> {
    let list = match &saved.body {
        ReportBody::Disks(disks) => {
            let rows = disks.tables.iter().flat_map(|table| table.rows.iter().map(move |row| (table, row)));
            let records = rows.map(|(table, row)| {
                let factors = disks.names().factors(&disks.cells[row.cell]);
                let load = json!({"load": table.load, "nodes": table.nodes, "noise": table.noise, "objective": disks.parameters.objective, "result": result(table, row, &disks.cells)});
                let factors = factors.into_iter().map(|(name, value)| (name, json!(value)));
                factors.chain(scalars("", &load)).chain(scalars("", &json!(row))).collect()
            });
            return records.collect();
        }
        ReportBody::Load(_) => "operations",
        ReportBody::Sweep(_) => "points",
        ReportBody::Probe(_) => "cells",
        ReportBody::Floors(_) => "places",
        ReportBody::Doctor(_) => "findings",
        ReportBody::Program(_) | ReportBody::Network(_) => return vec![scalars("", &saved.json)],
    };
    saved.json[list].as_array().into_iter().flatten().map(|row| scalars("", row)).collect()
}

/// The single values in an object, each with its path. Lists and the curves of percentiles are left out.
fn scalars(prefix: &str, object: &Value) -> Record {
    let fields = object.as_object().into_iter().flatten().filter(|(name, _)| !name.ends_with("percentiles_us"));
    let of_field = |(name, value): (&String, &Value)| match value {
        Value::Object(_) => scalars(&format!("{prefix}{name}."), value),
        Value::Array(_) | Value::Null => Vec::new(),
        _ => vec![(format!("{prefix}{name}"), value.clone())],
    };
    fields.flat_map(of_field).collect()
}

/// Text is always quoted, as RFC 4180 allows.
fn field(value: &Value) -> String {
    let Value::String(text) = value else { return value.to_string() };
    let guard = if text.starts_with(['=', '+', '-', '@']) { "'" } else { "" };
    format!("\"{guard}{}\"", printable(text).replace('"', "\"\""))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_row_has_its_factors_as_text_and_its_results_as_numbers() {
        let mut report = crate::results::disks::example();
        report.cells[1].name = Some("=1, \"2\"".to_owned());
        let saved = Saved::parse(json!(report).to_string().as_bytes()).unwrap();
        let text = text(&[("a.json".to_owned(), &saved)]);

        let lines: Vec<&str> = text.lines().collect();
        assert_eq!(lines.len(), 5);
        assert!(lines[0].starts_with(r#""report","server","log","snapshots","I/O mode","load","#), "{text}");
        assert!(
            lines[2].starts_with(r#""a.json","Corral","'=1, ""2""","/data","uring-direct/dsync","1x1",0,"#),
            "{text}"
        );
    }
}

//! The result of a comparison of disks in short: its winner, and the disk below it. For those who collect results of
//! many machines.
//!
//! **Not here**: how it is shown, as a Markdown row or as a picture.

use super::DisksVerdict;
use crate::results::disks::metrics::CellMetrics;
use crate::results::disks::{DisksReport, Row, Table};
use corral_measure::load::workload::layout::Layout;

/// The size of the values for all rows.
const ROW_BYTES: usize = 100;

/// The recommended Corral server with one write at a time. Without such a load, that of the first one. A table with
/// noise comes last.
#[derive(Clone, Debug)]
pub(crate) struct Best<'a> {
    /// Index into the report's cells.
    pub cell: usize,
    /// The model of the disk, or its driver.
    pub device: Option<&'a str>,
    pub firmware: Option<&'a str>,
    pub file_system: Option<&'a str>,
    /// How the log was written, such as `uring-direct/dsync`.
    pub mode: &'a str,
    /// The load, such as `1x1`.
    pub load: String,
    /// Why it cannot stand in a table with the results of others: the end of a sentence that begins with the name of
    /// the file.
    pub unlike_others: Option<String>,
    /// Its load, its writes and its servers in words.
    pub method: String,
    pub metrics: &'a CellMetrics,
    /// The least time of a durable write without a server.
    pub floor_us: Option<f64>,
    pub version: &'a str,
}

impl Best<'_> {
    /// Selects the subject of the conclusion. If the report has no winner, the error continues a sentence that begins
    /// with the name of the file.
    pub(crate) fn of<'a>(model: &DisksVerdict<'a>) -> Result<Best<'a>, String> {
        let disks = model.report;
        if let (Some(why), None) = (&disks.why_no_advice, model.subject) {
            return Err(format!("has no verdict, because {why}"));
        }

        let is_fit = |row: &&Row| disks.cells[row.cell].is_corral && disks.cells[row.cell].why_not_durable.is_none();
        let mut tables: Vec<&Table> = disks.tables.iter().collect();
        tables.sort_by_key(|table| (table.closed() != Some((1, 1)), table.is_noisy()));
        let best = tables.into_iter().filter(|table| table.winner.is_some()).find_map(|table| {
            let (_, subject) = model.subject?;
            let winner = table.row(subject.cell);
            Some((table, winner.into_iter().chain(&table.rows).find(is_fit)?))
        });
        let (table, Row { cell: index, metrics, .. }) = best.ok_or("has no measurement of a durable Corral server")?;

        let cell = &disks.cells[*index];
        let dir_report = cell.log().among(&disks.dir_reports);
        let device = dir_report.and_then(|dir_report| dir_report.block_device.as_ref());
        Ok(Best {
            cell: *index,
            device: device.and_then(|device| device.model.as_deref().or(device.driver.as_deref())),
            firmware: dir_report
                .and_then(|dir_report| dir_report.devices.iter().find_map(|device| device.firmware.as_deref())),
            file_system: dir_report
                .and_then(|dir_report| dir_report.file_system.as_ref())
                .map(|system| system.kind.as_str()),
            mode: cell.picked.as_ref().unwrap_or(&cell.mode),
            load: table.load.clone(),
            unlike_others: unlike_others(disks, table),
            method: method(disks, table),
            metrics,
            floor_us: dir_report.and_then(|dir_report| dir_report.floor.as_ref()).map(|floor| floor.p50_us),
            version: &disks.environment.client_version,
        })
    }
}

fn method(disks: &DisksReport, table: &Table) -> String {
    let mut method = format!("{} with {}", disks.parameters.writes_in_words(), table.title());
    if !disks.hosts.is_empty() {
        method += &format!(", on {} hosts", disks.hosts.len());
    }
    if !disks.time_series.is_empty() {
        method += ", in one long run";
    }
    if disks.environment.build_profile == "debug" {
        method += ", in a debug build";
    }
    method
}

fn unlike_others(disks: &DisksReport, table: &Table) -> Option<String> {
    let parameters = &disks.parameters;
    let (has, wanted) = match (&*table.load, parameters.value_size) {
        _ if parameters.tree != Layout::Flat || parameters.workload.is_some() => {
            (parameters.writes_in_words(), "setData on a flat tree".to_owned())
        }
        ("1x1", ROW_BYTES) if table.is_noisy() => (format!("the noise {}", table.noise), "none".to_owned()),
        ("1x1", ROW_BYTES) => return None,
        ("1x1", size) => (format!("values of {size} bytes"), ROW_BYTES.to_string()),
        (load, _) => (format!("the load {load}"), "1x1".to_owned()),
    };
    Some(format!("has {has} and not {wanted}, which a table row requires"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::results::disks::example;

    fn best(disks: &DisksReport) -> Best<'_> {
        Best::of(&DisksVerdict::new(disks)).unwrap()
    }

    #[test]
    fn a_row_is_that_of_a_corral_server_with_the_usual_load() {
        let mut disks = example();
        let unlike = |disks: &DisksReport| best(disks).unlike_others.unwrap_or_default();
        assert_eq!((best(&disks).mode, &*unlike(&disks)), ("uring-direct/dsync", ""));
        disks.cells[1].is_corral = false;
        assert_eq!(best(&disks).mode, "pwrite/dsync", "another server has won");
        let calm = disks.tables[0].clone();
        disks.tables[0].noise = "writer".to_owned();
        assert_eq!(unlike(&disks), "has the noise writer and not none, which a table row requires");
        disks.tables.push(calm);
        assert_eq!(unlike(&disks), "");
        disks.parameters.value_size = 65_536;
        assert_eq!(unlike(&disks), "has values of 65536 bytes and not 100, which a table row requires");
        disks.parameters.tree = Layout::Deep;
        assert!(unlike(&disks).contains("on a deep tree and not setData on a flat tree"));
    }
}

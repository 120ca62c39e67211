//! Renders the model of a comparison for the terminal: as a `summary` of one screen, or in `full`.

mod full;
mod summary;

use super::model::DisksModel;
use crate::commands::disks::DisksReport;
use corral_measure::numbers::time;
use corral_table::printable;
use std::path::Path;
use summary::{LABEL, LINES_MAX};

/// What the command prints. `page` is the path of the HTML report.
pub(crate) fn render(report: &DisksReport, verbose: bool, page: Option<&Path>) -> String {
    let model = DisksModel::new(report, time);
    let page = page.map(|page| format!("{:LABEL$}{}", "page", printable(&page.to_string_lossy())));

    let lines = if verbose {
        [model.conclusion_lines(), vec![String::new(), model.text().trim_end().to_owned()]].concat()
    } else {
        model.summary(LINES_MAX - usize::from(page.is_some()))
    };
    lines.into_iter().chain(page).map(|line| line + "\n").collect()
}

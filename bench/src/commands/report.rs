//! `corral-bench report`: renders a saved report as a page or as CSV, or its main result as a picture or a Markdown
//! row. Several reports become one ranked table.

use crate::cli::failure::CommandError::{self, Failed, Usage};
use crate::cli::input::read_as;
use crate::cli::output::{PageFile, print, width};
use crate::report::markdown::{self, HEAD};
use crate::report::{card, csv};
use crate::results::disks::verdict::DisksVerdict;
use crate::results::disks::verdict::best::Best;
use crate::results::league::League;
use crate::results::saved::{ReportBody, Saved};
use corral_measure::messages::print_stderr;
use std::path::{Path, PathBuf};

/// The options of `corral-bench report`.
#[derive(Clone, Debug, clap::Args)]
#[command(after_help = format!("Table header for --row:\n\n{HEAD}\n|{}", "---|".repeat(HEAD.matches('|').count() - 1)))]
pub(crate) struct ReportOptions {
    /// A report that was written with --json. Several reports of `disks` or `probe` are ranked in one table
    #[arg(value_name = "FILE", required = true)]
    pub files: Vec<PathBuf>,

    /// Write the HTML page to this file [default: the name of the report with the extension .html, or
    /// ranking.html for several]
    #[arg(long, value_name = "FILE")]
    pub html: Option<PathBuf>,

    /// Instead of HTML, print a `disks` report as one Markdown table row: its recommended Corral server with one write
    /// at a time, with 95 % confidence intervals in parentheses
    #[arg(long, conflicts_with = "html")]
    pub row: bool,

    /// Instead of HTML, write the result of --row to this file as a small SVG image, for a forum post or an issue
    #[arg(long, value_name = "FILE", conflicts_with = "html")]
    pub svg: Option<PathBuf>,

    /// Instead of HTML, write all rows of the reports to this file as CSV
    #[arg(long, value_name = "FILE", conflicts_with_all = ["html", "row", "svg"])]
    pub csv: Option<PathBuf>,
}

pub(crate) fn run(options: &ReportOptions) -> Result<(), CommandError> {
    if options.svg.is_some() && options.files.len() > 1 {
        return Err(Usage("--svg shows one report; omit it to get a page with a chart of all".to_owned()));
    }

    let read = |file: &PathBuf| read_as(file, Saved::parse);
    let reports: Vec<Saved> = options.files.iter().map(read).collect::<Result<_, _>>().map_err(Usage)?;
    let mut files = options.files.iter().zip(&reports);
    if let Some(name) = &options.csv {
        let text = csv::text(&Vec::from_iter(files.map(|(file, saved)| (file.display().to_string(), saved))));
        return write_file(options, name, "--csv", &text).map_err(Failed);
    }
    if options.row || options.svg.is_some() {
        return files.try_for_each(|(file, saved)| show_best(options, file, saved));
    }

    if let [saved] = &reports[..] {
        let page = options.html.clone().unwrap_or_else(|| options.files[0].with_extension("html"));
        return write_file(options, &page, "--html", &saved.document().html()).map_err(Failed);
    }

    let league = League::of(files.map(|(file, saved)| (file.display().to_string(), &saved.body))).map_err(Usage)?;
    let document = league.document();
    let page = options.html.as_deref().unwrap_or("ranking.html".as_ref());
    save(options, page, "--html", &document.html()).map_err(Failed)?;
    print(&document.text(true, Some(page), width())).map_err(Failed)
}

/// Writes the outputs of `--svg` and `--row` for one report.
fn show_best(options: &ReportOptions, file: &Path, saved: &Saved) -> Result<(), CommandError> {
    let file = file.display();
    let ReportBody::Disks(disks) = &saved.body else {
        let kind = saved.json["benchmark"].as_str().unwrap_or_default();
        return Err(Usage(format!("{file} is a `{kind}` report; --row and --svg require a `disks` report")));
    };
    let model = DisksVerdict::new(disks);
    let best = Best::of(&model).map_err(|why| Usage(format!("{file} {why}")))?;
    if options.row
        && let Some(why) = &best.unlike_others
    {
        return Err(Usage(format!("{file} {why}")));
    }

    // Neither a row nor a picture has space for them.
    let is_undecided = model.subject.is_some_and(|(_, row)| disks.choice_of_dirs(row.cell).is_undecided());
    let doubt = if is_undecided { model.conclusion.recommendation.as_ref() } else { None };
    for warning in doubt.into_iter().chain(&model.conclusion.caveats).chain(&model.risks).chain(disks.warnings.texts())
    {
        print_stderr(&format!("WARNING: {warning}"));
    }

    if let Some(name) = &options.svg {
        write_file(options, name, "--svg", &card::draw(&best)).map_err(Failed)?;
    }
    if options.row {
        print(&format!("{}\n", markdown::row(&best))).map_err(Failed)?;
    }
    Ok(())
}

/// Writes the file of an `option`, and prints its name, unless standard output is for the row.
fn write_file(options: &ReportOptions, name: &Path, option: &str, text: &str) -> Result<(), String> {
    save(options, name, option, text)?;
    if options.row { Ok(()) } else { print(&format!("{}\n", name.display())) }
}

/// Writes the file of an `option`, unless it is one of the reports.
fn save(options: &ReportOptions, output: &Path, option: &str, text: &str) -> Result<(), String> {
    let existing = output.canonicalize().ok();
    if existing.is_some() && options.files.iter().any(|file| file.canonicalize().ok() == existing) {
        return Err(format!("{} is the report itself: choose another file with {option}", output.display()));
    }
    PageFile::open(output)?.write(text)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    /// The reports that the commands write, as JSON.
    fn reports() -> [Value; 2] {
        let load = crate::results::load::tests::report(Some(500.0), |_| ());
        [serde_json::to_value(load).unwrap(), serde_json::to_value(crate::results::disks::example()).unwrap()]
    }

    fn page(report: &Value) -> String {
        Saved::parse(report.to_string().as_bytes()).unwrap().document().html()
    }

    /// Changes every value in `json`, those in lists and objects included.
    fn change(json: &mut Value, with: &dyn Fn(&mut Value)) {
        match json {
            Value::Array(items) => {
                for item in items {
                    change(item, with);
                }
            }
            Value::Object(fields) => {
                for field in fields.values_mut() {
                    change(field, with);
                }
            }
            _ => with(json),
        }
    }

    #[test]
    fn text_from_a_report_is_never_markup() {
        for mut report in reports() {
            // The benchmark, the tree and the criterion are enumerations, and a report with other text in them is
            // refused.
            let benchmark = report["benchmark"].clone();
            change(&mut report, &|value| {
                if value.is_string() && !matches!(value.as_str(), Some("flat" | "p99")) {
                    *value = json!("</style><script>alert('1')</script>\"");
                }
            });
            report["benchmark"] = benchmark;
            let page = page(&report);
            assert!(page.contains("&lt;script&gt;"), "{page}");
            assert!(!page.contains("<script"), "{page}");
        }
    }

    #[test]
    fn the_page_of_a_large_comparison_is_small() {
        let [_, mut report] = reports();
        let cell = report["cells"][1].clone();
        let row = report["tables"][0]["rows"][1].clone();
        let numbered = |value: &Value, key: &str, number: Value| {
            let mut value = value.clone();
            value[key] = number;
            value
        };
        report["cells"] = (0..1000).map(|nth| numbered(&cell, "mode", json!(format!("mode {nth}")))).collect();
        report["tables"][0]["rows"] = (0..1000).map(|nth| numbered(&row, "cell", json!(nth))).collect();
        let table = report["tables"][0].clone();
        report["tables"] = ["1x1", "4x1", "10x1", "16x64"].map(|load| numbered(&table, "load", json!(load))).into();
        let page = page(&report);
        assert!(page.len() < 500_000, "{} bytes", page.len());
        assert!(page.contains("slowest"), "{} bytes", page.len());
    }

    #[test]
    fn no_number_breaks_a_page() {
        for report in reports() {
            for number in [json!(0.0), json!(-5.5), json!(1e-300), json!(1e300)] {
                let mut strange = report.clone();
                change(&mut strange, &|value| {
                    if value.is_f64() {
                        *value = number.clone();
                    }
                });
                let page = page(&strange);
                assert!(!page.contains("NaN"), "{number}: {page}");
                assert!(!page.contains("inf\""), "{number}: {page}");
                assert!(!page.contains("inf%"), "{number}: {page}");
            }
        }
    }
}

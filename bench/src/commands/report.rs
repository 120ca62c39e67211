//! `corral-bench report`: renders a saved report as a page, or its main result as a picture or a Markdown row.

use crate::cli::failure::CommandError::{self, Failed, Usage};
use crate::cli::input::read_as;
use crate::cli::output::{PageFile, create, overwrite, print};
use crate::report::card;
use crate::report::markdown::{self, HEAD};
use crate::results::disks::verdict::DisksVerdict;
use crate::results::disks::verdict::best::Best;
use crate::results::saved::{ReportBody, Saved};
use corral_measure::messages::{cannot_write, print_stderr};
use std::path::{Path, PathBuf};

/// The options of `corral-bench report`.
#[derive(Clone, Debug, clap::Args)]
#[command(after_help = format!("Table header for --row:\n\n{HEAD}\n|{}", "---|".repeat(HEAD.matches('|').count() - 1)))]
pub(crate) struct ReportOptions {
    /// A report that `load` or `disks` wrote with --json
    pub file: PathBuf,

    /// Write the HTML page to this file [default: the name of the report with the extension .html]
    #[arg(long, value_name = "FILE")]
    pub html: Option<PathBuf>,

    /// Instead of HTML, print a `disks` report as one Markdown table row: its recommended Corral server with one write
    /// at a time, with 95 % confidence intervals in parentheses
    #[arg(long, conflicts_with = "html")]
    pub row: bool,

    /// Instead of HTML, write the result of --row to this file as a small SVG image, for a forum post or an issue
    #[arg(long, value_name = "FILE", conflicts_with = "html")]
    pub svg: Option<PathBuf>,
}

/// Shows a saved report.
pub(crate) fn run(options: &ReportOptions) -> Result<(), CommandError> {
    let saved = read_as(&options.file, Saved::parse).map_err(Usage)?;
    if !options.row && options.svg.is_none() {
        return write(options, &saved).map_err(Failed);
    }

    let file = options.file.display();
    let ReportBody::Disks(disks) = &saved.body else {
        return Err(Usage(format!("{file} is a `load` report; --row and --svg require a `disks` report")));
    };
    let model = DisksVerdict::new(disks);
    let best = Best::of(&model).map_err(|why| Usage(format!("{file} {why}")))?;
    if options.row
        && let Some(why) = &best.unlike_others
    {
        return Err(Usage(format!("{file} {why}")));
    }

    // Neither a row nor a picture has space for them.
    for warning in model.conclusion.caveats.iter().chain(&model.risks).chain(&model.warnings) {
        print_stderr(&format!("WARNING: {warning}"));
    }
    write_best(options, &best).map_err(Failed)
}

/// Writes the outputs of `--svg` and `--row`.
fn write_best(options: &ReportOptions, best: &Best<'_>) -> Result<(), String> {
    if let Some(name) = &options.svg {
        write_card(name, options, best)?;
    }
    if options.row {
        print(&format!("{}\n", markdown::row(best)))?;
    }
    Ok(())
}

/// Writes a result as a picture. Prints the name of its file, unless standard output is for the row.
fn write_card(name: &Path, options: &ReportOptions, best: &Best<'_>) -> Result<(), String> {
    if name == options.file {
        return Err(format!("{} is the report itself: choose another file with --svg", name.display()));
    }

    let file = create(name)?;
    overwrite(&file, card::draw(best).as_bytes()).map_err(|error| cannot_write(name, &error))?;
    if options.row { Ok(()) } else { print(&format!("{}\n", name.display())) }
}

/// Writes a saved report as a page and prints the name of its file.
fn write(options: &ReportOptions, saved: &Saved) -> Result<(), String> {
    let name = options.html.clone().unwrap_or_else(|| options.file.with_extension("html"));
    if name == options.file {
        return Err(format!("{} is the report itself: choose another file with --html", name.display()));
    }

    PageFile::open(&name)?.write(&saved.document().html())?;
    print(&format!("{}\n", name.display()))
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

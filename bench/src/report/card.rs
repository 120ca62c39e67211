//! The result of a comparison as a small picture, for a forum or an issue.
//!
//! **Invariants**: it is one SVG file that loads nothing. It brings its own background, so it can be read on any page,
//! and follows the reader's light or dark colours. Text from the machine is escaped, and cut where it would leave the
//! picture.
//!
//! **Not here**: which result that is ([`crate::results::disks::verdict::best`]).

use super::charts::axis::Axis;
use super::table::duration;
use crate::results::disks::metrics::CellMetrics;
use crate::results::disks::verdict::best::Best;
use corral_table::is_terminal_control;
use maud::{PreEscaped, html};

const WIDTH: f64 = 480.0;
const MARGIN: f64 = 20.0;
/// The colours are those of the page. Many programs that show pictures do not know variables.
pub(crate) const STYLE: &str = "\
text{font:12px system-ui,-apple-system,'Segoe UI',Roboto,'Noto Sans',Arial,sans-serif;fill:#5b6470}\
.device{font-size:17px;font-weight:600;fill:#1d2127}.value{font-size:18px;fill:#1d2127}\
.paper{fill:#fff;stroke:#dfe3e8}.track{stroke:#dfe3e8;stroke-width:2}\
.disc{fill:#0b5fa5}.ring{fill:#fff;stroke:#0b5fa5;stroke-width:2}.bar{stroke:#0b5fa5;stroke-width:2}\
.floor{stroke:#1d2127;stroke-dasharray:2 3}\
@media(prefers-color-scheme:dark){text{fill:#9aa4b0}.device,.value{fill:#e4e7eb}\
.paper{fill:#14171b;stroke:#2f353d}.track{stroke:#2f353d}\
.disc{fill:#6bb5f2}.ring{fill:#14171b;stroke:#6bb5f2}.bar{stroke:#6bb5f2}.floor{stroke:#e4e7eb}}";

/// Most letters of the name of a device, and of the line below it.
const NAME_MAX: usize = 46;
const LINE_MAX: usize = 70;

pub(crate) fn draw(best: &Best<'_>) -> String {
    let device = plain(best.device.unwrap_or("unknown device"), NAME_MAX);
    let setup: Vec<&str> = best.file_system.into_iter().chain([best.mode]).collect();
    let CellMetrics { p50_us, p99_us, p99_9_us, .. } = *best.metrics;
    let metrics = [("median", Some(p50_us)), ("p99", p99_us), ("p99.9", p99_9_us), ("floor", best.floor_us)];
    let axis = Axis::log(metrics.iter().filter_map(|(_, us)| *us));
    let x = |us: f64| format!("{:.1}", MARGIN + axis.at(us) * (WIDTH - 2.0 * MARGIN));

    let load = match best.load.as_str() {
        "1x1" => "one durable write at a time".to_owned(),
        load => format!("load {load}"),
    };
    let words = metrics.map(|(name, us)| format!("{name} {}", duration(us))).join(", ");

    let svg = html! {
        svg xmlns="http://www.w3.org/2000/svg" role="img" width=(WIDTH) height="168" viewBox="0 0 480 168" {
            title { (device) ": " (words) }
            style { (PreEscaped(STYLE)) }
            rect.paper x="0.5" y="0.5" width="479" height="167" rx="8" {}
            text.device x=(MARGIN) y="34" { (device) }
            text x=(MARGIN) y="54" { (plain(&setup.join(", "), LINE_MAX)) }
            @for (nth, (name, us)) in (0..).zip(metrics) {
                text x=(MARGIN as u32 + 115 * nth) y="82" { (name) }
                text.value x=(MARGIN as u32 + 115 * nth) y="103" { (duration(us)) }
            }
            line.track x1=(MARGIN) x2=(WIDTH - MARGIN) y1="124" y2="124" {}
            @if let Some(us) = best.floor_us { line.floor x1=(x(us)) x2=(x(us)) y1="115" y2="133" {} }
            @if let Some(us) = p99_9_us { line.bar x1=(x(us)) x2=(x(us)) y1="118" y2="130" {} }
            @if let Some(us) = p99_us { circle.ring cx=(x(us)) cy="124" r="4" {} }
            circle.disc cx=(x(p50_us)) cy="124" r="5" {}
            text x=(MARGIN) y="153" { (plain(&load, LINE_MAX / 2)) }
            text x=(WIDTH - MARGIN) y="153" text-anchor="end" { "corral-bench " (plain(best.version, LINE_MAX / 4)) }
        }
    };
    svg.into_string() + "\n"
}

/// Text without what SVG does not allow, cut to `most` letters.
pub(crate) fn plain(text: &str, most: usize) -> String {
    let allowed = |c: char| if is_terminal_control(c) || matches!(c, '\u{fffe}' | '\u{ffff}') { ' ' } else { c };
    let text: String = text.trim().chars().map(allowed).collect();
    match text.char_indices().nth(most) {
        Some(_) => text.chars().take(most - 1).chain(['…']).collect(),
        None => text,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::results::disks::{example, verdict::DisksVerdict};

    #[test]
    fn the_picture_has_the_whole_result_and_no_markup_of_others() {
        let mut report = example();
        report.tables[0].rows[1].metrics.p99_us = Some(751.0);
        let best = Best {
            device: Some("<b>Fast & One</b>\u{7}"),
            file_system: Some("ext4"),
            floor_us: Some(74.0),
            version: "1.2.3",
            ..Best::of(&DisksVerdict::new(&report)).unwrap()
        };
        let svg = draw(&best).replace('\u{202f}', " ");
        for part in [
            "&lt;b&gt;Fast &amp; One&lt;/b&gt; ",
            ">ext4, uring-direct/dsync<",
            ">119 µs<",
            ">751 µs<",
            ">n/a<",
            ">74 µs<",
            ">one durable write at a time<",
            ">corral-bench 1.2.3<",
            "prefers-color-scheme:dark",
        ] {
            assert!(svg.contains(part), "{part} is not in\n{svg}");
        }
        assert!(svg.starts_with("<svg xmlns="), "{svg}");
        assert!(!svg.contains("<b>"), "{svg}");
        assert!(!svg.contains('\u{7}'), "{svg}");
        assert_eq!((svg.matches("class=\"floor\"").count(), svg.matches("class=\"bar\"").count()), (1, 0));
        assert_eq!((plain("abcdef", 4), plain("abcd", 4)), ("abc…".to_owned(), "abcd".to_owned()));
    }
}

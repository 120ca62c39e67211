//! The output of `--html`: one self-contained file without scripts.
//!
//! **Invariants**: all text goes through `maud`, which escapes it. The same run gives the same bytes.
//!
//! **Not here**: what the pages say.

use crate::diagram::shown;
use crate::member::Id;
use crate::simulation::Event;
use maud::{DOCTYPE, Markup, PreEscaped, html};

const STYLE: &str = "
:root { color-scheme: light dark; --ink: #1d2127; --quiet: #5b6470; --rule: #c9d0d8; --main: #0b5fa5; --warn: #b33a00; --paper: #fff }
@media (prefers-color-scheme: dark) {
  :root { --ink: #e4e7eb; --quiet: #9aa4b0; --rule: #3a424c; --main: #6bb5f2; --warn: #ff9d5c; --paper: #14171b }
}
body { margin: 0 auto; max-width: 64rem; padding: 2rem 1.25rem 4rem; background: var(--paper); color: var(--ink); font: 16px/1.5 system-ui, sans-serif }
h1 { font-size: 1.5rem; margin: 0 0 .5rem } p { max-width: 46rem }
.scroll { overflow-x: auto } table { border-collapse: collapse; font-variant-numeric: tabular-nums }
th, td { text-align: left; padding: .3rem 1rem .3rem 0; border-bottom: 1px solid var(--rule) } .broken { color: var(--warn); font-weight: 600 }
svg { display: block; font: 13px system-ui, sans-serif } svg text { fill: var(--ink) } svg .time { fill: var(--quiet); text-anchor: end }
.lane { stroke: var(--rule); stroke-width: 2 } .sent { stroke: var(--main); stroke-width: 1.5 } .lost { stroke: var(--warn); stroke-width: 1.5; stroke-dasharray: 4 3 }
.head, .dot { fill: var(--main) } .end { fill: var(--warn) }
code { font: 14px ui-monospace, monospace }
";

pub fn document(title: &str, body: &Markup) -> String {
    html! {
        (DOCTYPE)
        html lang="en" {
            head {
                meta charset="utf-8";
                meta http-equiv="Content-Security-Policy" content="default-src 'none'; style-src 'unsafe-inline'";
                meta name="viewport" content="width=device-width, initial-scale=1";
                title { (title) }
                style { (PreEscaped(STYLE)) }
            }
            body { (body) }
        }
    }
    .into_string()
}

/// A table. The first row is its head. Cells that begin with "violated" stand out.
pub fn table(rows: &[Vec<String>]) -> Markup {
    html! {
        div.scroll { table {
            @for (nth, row) in rows.iter().enumerate() {
                tr { @for cell in row {
                    @if nth == 0 { th { (cell) } } @else if cell.starts_with("violated") { td.broken { (cell) } } @else { td { (cell) } }
                } }
            }
        } }
    }
}

const ROW: usize = 22;
const LANE: usize = 110;
const LEFT: usize = 70;

fn across(id: Id) -> usize {
    LEFT + (usize::from(id.0) - 1) * LANE
}

/// The space-time diagram of a run: time goes down, each member is a line, and each message an arrow from where it
/// was sent to where it arrived.
pub(crate) fn diagram(events: &[Event], members: u8) -> Markup {
    let (shown, _) = shown(events);
    let down = |row: usize| 40 + row * ROW;
    // The row at which a message was sent: the last event until then.
    let sent_at = |time: u64, row: usize| shown[..row].partition_point(|event| event.at() <= time).saturating_sub(1);
    let height = down(shown.len()) + 10;
    let text = across(Id(members)) + 24;
    let width = text + 480;

    html! {
        div.scroll { svg width=(width) height=(height) viewBox={ "0 0 " (width) " " (height) } role="img" aria-label="Space-time diagram" {
            text.time x=(LEFT - 22) y="18" { "ms" }
            @for id in (1..=members).map(Id) {
                text x=(across(id) - 4) y="18" { (id) }
                line.lane x1=(across(id)) y1="26" x2=(across(id)) y2=(height) {}
            }
            @for (row, event) in shown.iter().enumerate() {
                text.time x=(LEFT - 22) y=(down(row) + 4) { (event.at()) }
                @match event {
                    Event::Local { member, text: what, change, .. } => {
                        circle class=(if *change == Some(false) { "end" } else { "dot" }) cx=(across(*member)) cy=(down(row)) r="5" {}
                        text x=(text) y=(down(row) + 4) { (member) " " (what) }
                    }
                    Event::Message { from, to, text: what, sent, arrived, .. } => {
                        line class=(if *arrived { "sent" } else { "lost" })
                            x1=(across(*from)) y1=(down(sent_at(*sent, row))) x2=(across(*to)) y2=(down(row)) {}
                        @if *arrived { circle.head cx=(across(*to)) cy=(down(row)) r="3" {} }
                        text x=(text) y=(down(row) + 4) { (what) @if !arrived { " (lost)" } }
                    }
                }
            }
        } }
    }
}

//! The result of one worker as text, and the sum of the results of all workers.
//!
//! The first line has the counters as JSON, and each other line an interval. Histograms are in HdrHistogram's
//! compressed V2 form. Times count from the start of the window, which is about the same moment for all workers.
//!
//! **Not here**: how the texts reach the others (`load::rendezvous` in the program).

use super::intervals::IntervalSample;
use super::intervals::{Interval, Merger, Window};
use super::measure::Tally;

pub fn interval(interval: &Interval, window: &Window) -> String {
    line(&Interval {
        from: interval.from.saturating_sub(window.from),
        end: interval.end.saturating_sub(window.from),
        ..interval.clone()
    })
}

pub fn text(tally: &Tally, intervals: &[String]) -> String {
    [&[line(tally)], intervals].concat().join("\n")
}

fn line(value: &impl serde::Serialize) -> String {
    serde_json::to_string(value).expect("counters are JSON")
}

/// Adds the counters of each result to `tally`, and returns the course of all together.
pub fn merge(results: &[String], tally: &mut Tally, window: Window) -> Result<Vec<IntervalSample>, String> {
    let parse_error = |error: serde_json::Error| format!("cannot parse the result of a worker: {error}");
    let window = Window { begin: 0, from: 0, end: window.end - window.from };

    let mut texts: Vec<_> = results.iter().map(|text| text.lines()).collect();
    for text in &mut texts {
        tally.add(&serde_json::from_str(text.next().unwrap_or_default()).map_err(parse_error)?);
    }

    let mut merger = Merger::new(texts.len());
    let mut interval_samples = Vec::new();
    // All texts are read side by side, because a histogram takes much more memory than its text.
    loop {
        let lines: Vec<&str> = texts.iter_mut().filter_map(Iterator::next).collect();
        if lines.is_empty() {
            break;
        }
        for line in lines {
            let interval = serde_json::from_str(line).map_err(parse_error)?;
            if let Some(merged) = merger.add(interval) {
                interval_samples.push(IntervalSample::of(&merged, &window));
            }
        }
    }

    // Some workers waited longer than others for their last replies.
    interval_samples.extend(merger.rest().iter().map(|interval| IntervalSample::of(interval, &window)));
    Ok(interval_samples)
}

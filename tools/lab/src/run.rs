//! `corral-tool lab run`: runs a scenario, and prints its events and whether each guarantee held.
//!
//! **Not here**: the scenarios.

use crate::Failure;
use crate::member::{Answer, Write};
use crate::safety::SafetyProperty;
use crate::scenario::{Name, Subject, with_protocol};
use crate::simulation::{Settings, Simulation};
use crate::{diagram, page};
use clap::ValueEnum;
use corral_table::Table;
use maud::html;
use std::fs;
use std::path::PathBuf;

/// Options of `corral-tool lab run`.
#[derive(Clone, Debug, clap::Args)]
pub struct RunOptions {
    /// The protocol
    #[arg(value_enum)]
    pub protocol: Name,
    /// The scenario to run; an unknown name lists the protocol's scenarios
    #[arg(long, default_value = "none")]
    pub scenario: String,
    /// Number of members: 3, 5, 7 or 9
    #[arg(long, default_value_t = 3, value_parser = members)]
    pub members: u8,
    /// Random seed: with 0, message delays and flush times are constant; other seeds vary them
    #[arg(long, default_value_t = 0)]
    pub seed: u64,
    /// In the scenario "partition": when the member is cut off, in ms after the request
    #[arg(long, default_value_t = 30, value_parser = clap::value_parser!(u64).range(..=10_000))]
    pub at: u64,
    /// Write the diagram to this file as HTML
    #[arg(long, value_name = "FILE")]
    pub html: Option<PathBuf>,
}

/// An odd number: one more member to reach an even number needs a larger majority and survives no more failures.
pub(crate) fn members(text: &str) -> Result<u8, String> {
    let odd = text.parse().ok().filter(|number| [3, 5, 7, 9].contains(number));
    odd.ok_or_else(|| {
        "use 3, 5, 7 or 9: an even number adds no fault tolerance, and one member needs no protocol".into()
    })
}

pub fn run(options: &RunOptions, out: &mut dyn std::io::Write) -> Result<(), Failure> {
    with_protocol!(options.protocol, P => play::<P>(options, out))
}

fn play<P: Subject>(options: &RunOptions, out: &mut dyn std::io::Write) -> Result<(), Failure> {
    let name = options.protocol.to_possible_value().expect("all have a name").get_name().to_owned();
    let scenarios = P::scenarios();
    let Some(scenario) = scenarios.iter().find(|known| known.name == options.scenario) else {
        let names: Vec<&str> = scenarios.iter().map(|known| known.name).collect();
        let names = names.join(", ");
        return Err(Failure::Usage(format!("{name} has no scenario '{}'; it has {names}", options.scenario)));
    };

    let settings = Settings { members: options.members, seed: options.seed, ..Settings::default() };
    let mut simulation = Simulation::<P>::new(settings);
    (scenario.play)(&mut simulation, options.at);
    simulation.end();

    let title = format!("{name}, {}", scenario.name);
    let verdict = verdict(&simulation);
    let events = &simulation.events[simulation.prologue..];
    writeln!(out, "{title}: {}\n", scenario.about)?;
    write!(out, "{}\n{}", diagram::draw(events, options.members), Table::of_text(&verdict))?;

    if let Some(file) = &options.html {
        let body = html! {
            h1 { (title) }
            p { (scenario.about) }
            (page::table(&verdict))
            (page::diagram(events, options.members))
        };
        write_file(file, &page::document(&title, &body))?;
    }
    Ok(())
}

pub(crate) fn write_file(file: &PathBuf, text: &str) -> Result<(), Failure> {
    fs::write(file, text).map_err(|error| Failure::Failed(format!("cannot write {}: {error}", file.display())))
}

/// What was promised, and what became of it.
fn verdict<P: Subject>(run: &Simulation<P>) -> Vec<Vec<String>> {
    let mut rows = vec![["", "guaranteed", "in this run"].map(str::to_owned).to_vec()];
    for property in SafetyProperty::ALL {
        let promised = if property == SafetyProperty::Agreement { P::AGREES } else { "always" };
        let kept = run.history.broken(property).map_or("holds".to_owned(), |how| format!("violated: {how}"));
        rows.push(vec![property.to_string(), promised.to_owned(), kept]);
    }

    let answers: Vec<String> = run.requests.keys().map(|write| answer(run, *write)).collect();
    rows.push(vec!["progress".to_owned(), P::LIVENESS.to_owned(), answers.join("; ")]);

    let locks = run.locks.iter().map(|locked| match locked.upto {
        Some(upto) => format!("{} for {} ms", locked.member, upto - locked.from),
        None => format!("{} (still held)", locked.member),
    });
    let locks: Vec<String> = locks.collect();
    if !locks.is_empty() {
        rows.push(vec!["locks".to_owned(), "until the decision".to_owned(), format!("at member {}", locks.join(", "))]);
    }
    rows
}

fn answer<P: Subject>(run: &Simulation<P>, write: Write) -> String {
    let (requested, answered) = run.requests[&write];
    match (run.history.answer_for(write), answered) {
        (Some(answer), Some(answered)) => {
            let what = if answer == Answer::Committed { "committed" } else { "aborted" };
            format!("{write} {what} after {} ms", answered - requested)
        }
        _ => format!("{write} got no reply"),
    }
}

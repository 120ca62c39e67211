//! Draws a run as a space-time diagram in text: a column for each member, a line for each event.
//!
//! A message is drawn when it arrives. Heartbeats and repeated messages are left out and counted.
//!
//! **Not here**: the same as a picture (`page`).

use crate::member::Id;
use crate::simulation::Event;
use std::fmt::Write;

/// The columns between two members.
const LANE: usize = 8;
/// The columns of the time.
const TIME: usize = 6;

/// The events that a diagram shows, in order, and the number of those that it leaves out.
pub fn shown(events: &[Event]) -> (Vec<&Event>, usize) {
    let is_shown = |event: &&Event| !matches!(event, Event::Message { is_routine: true, .. });
    let mut shown: Vec<&Event> = events.iter().filter(is_shown).collect();
    shown.sort_by_key(|event| event.at());
    let hidden = events.len() - shown.len();
    (shown, hidden)
}

/// The diagram of a run with so many members.
pub fn draw(events: &[Event], members: u8) -> String {
    let (shown, hidden) = shown(events);
    let mut is_up = vec![true; usize::from(members)];

    let mut text = format!("{:>TIME$}  ", "ms");
    for id in 1..=members {
        let _ = write!(text, "{id:<LANE$}");
    }
    text.truncate(text.trim_end().len());
    text.push('\n');

    for event in shown {
        if let Event::Local { member, change: Some(up), .. } = event {
            is_up[usize::from(member.0) - 1] = *up;
        }
        let (lanes, what) = line(event, &is_up);
        let _ = writeln!(text, "{:>TIME$}  {lanes}  {what}", event.at());
    }

    if hidden > 0 {
        let _ = writeln!(text, "{:TIME$}  ({hidden} heartbeats and repeated messages are not shown)", "");
    }
    text
}

fn column(id: Id) -> usize {
    (usize::from(id.0) - 1) * LANE
}

/// One line: the lanes, with the event drawn into them, and what it says.
fn line(event: &Event, is_up: &[bool]) -> (String, String) {
    let mut cells = vec![' '; (is_up.len() - 1) * LANE + 1];
    for (lane, is_up) in is_up.iter().enumerate() {
        cells[lane * LANE] = if *is_up { '│' } else { ' ' };
    }

    let what = match event {
        Event::Local { member, text, change, .. } => {
            cells[column(*member)] = if *change == Some(false) { '╳' } else { '●' };
            format!("{member} {text}")
        }
        Event::Message { from, to, text, arrived, .. } => {
            let start = column(*from);
            let end = column(*to);
            let is_right = start < end;
            for cell in &mut cells[start.min(end) + 1..start.max(end)] {
                *cell = if *cell == '│' { '┼' } else { '─' };
            }

            cells[start] = if is_right { '├' } else { '┤' };
            let head = if is_right { end - 1 } else { end + 1 };
            cells[head] = match (arrived, is_right) {
                (false, _) => '╳',
                (true, true) => '▶',
                (true, false) => '◀',
            };
            format!("{text}{}", if *arrived { "" } else { " (lost)" })
        }
    };
    (cells.into_iter().collect(), what)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_event_is_one_line() {
        struct Hello {
            from: u8,
            to: u8,
            sent: u64,
            arrived: bool,
            is_routine: bool,
        }

        let message = |Hello { from, to, sent, arrived, is_routine }| Event::Message {
            from: Id(from),
            to: Id(to),
            text: "HELLO".to_owned(),
            sent,
            ended: sent + 10,
            arrived,
            is_routine,
        };
        let crash = Event::Local { member: Id(2), at: 5, text: "crashes".to_owned(), change: Some(false) };
        let events = [
            message(Hello { from: 1, to: 3, sent: 0, arrived: true, is_routine: false }),
            crash,
            message(Hello { from: 3, to: 2, sent: 10, arrived: false, is_routine: false }),
            message(Hello { from: 1, to: 2, sent: 0, arrived: true, is_routine: true }),
        ];
        assert_eq!(
            draw(&events, 3),
            "    ms  1       2       3\n     \
             5  │       ╳       │  2 crashes\n    \
             10  ├──────────────▶│  HELLO\n    \
             20  │        ╳──────┤  HELLO (lost)\n        \
             (1 heartbeats and repeated messages are not shown)\n"
        );
    }
}

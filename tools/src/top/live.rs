//! Keeps a report up to date on a terminal. The last one stays there, so that a session id can be copied.
//!
//! **Invariant**: a member that does not answer never delays a key.
#![expect(clippy::disallowed_methods, reason = "the queries, the signals and the keyboard each need a thread")]

use super::gather::{Members, View};
use super::render::{Limits, fitted, lines};
use console::{Key, Term, style};
use crossbeam::channel::{Sender, bounded};
use rustix::termios::{OptionalActions, Termios, tcgetattr, tcsetattr};
use signal_hook::consts::{SIGINT, SIGQUIT, SIGTERM};
use signal_hook::iterator::Signals;
use std::io;
use std::thread::Builder;
use std::time::Duration;

/// More rows of a ranking are shown only on request.
const ROWS_MAX: usize = 10;

enum Event {
    View(Box<View>),
    Key(Key),
    Quit,
}

#[derive(Default)]
struct Screen {
    view: View,
    is_paused: bool,
    shows_all: bool,
    scrolled: usize,
}

/// Gives the terminal its settings back, however the view ends.
struct RestoredSettings(Termios);

impl Drop for RestoredSettings {
    fn drop(&mut self) {
        let _ = tcsetattr(io::stdout(), OptionalActions::Now, &self.0);
    }
}

/// Returns when the user quits.
pub(super) fn show(members: Members, view: View, refresh: Duration) -> io::Result<()> {
    let (views, events) = bounded(1);
    let _settings = RestoredSettings(tcgetattr(io::stdout())?);
    let mut signals = Signals::new([SIGINT, SIGTERM, SIGQUIT])?;
    let quit = views.clone();
    Builder::new().name("signals".to_owned()).spawn(move || {
        signals.forever().next();
        let _ = quit.send(Event::Quit);
    })?;

    let keys = views.clone();
    Builder::new().name("keys".to_owned()).spawn(move || read_keys(&keys))?;
    Builder::new().name("queries".to_owned()).spawn(move || {
        loop {
            std::thread::sleep(refresh);
            if views.send(Event::View(Box::new(members.query()))).is_err() {
                return;
            }
        }
    })?;

    let terminal = Term::buffered_stdout();
    let mut screen = Screen { view, ..Screen::default() };
    terminal.clear_screen()?;
    screen.draw(&terminal)?;
    for event in events {
        match event {
            Event::View(_) if screen.is_paused => continue,
            Event::View(view) => screen.view = *view,
            Event::Key(Key::Char(' ')) => screen.is_paused = !screen.is_paused,
            Event::Key(Key::Char('a')) => screen.shows_all = !screen.shows_all,
            Event::Key(Key::ArrowDown | Key::Char('j')) => screen.scrolled += 1,
            Event::Key(Key::ArrowUp | Key::Char('k')) => screen.scrolled = screen.scrolled.saturating_sub(1),
            Event::Key(_) => {}
            Event::Quit => break,
        }
        screen.draw(&terminal)?;
    }

    terminal.clear_line()?;
    terminal.flush()
}

/// The terminal is in raw mode only while this waits for a key, so it reads none after the last one.
fn read_keys(events: &Sender<Event>) {
    let terminal = Term::stdout();
    while let Ok(key) = terminal.read_key_raw()
        && !matches!(key, Key::Char('q') | Key::Escape | Key::CtrlC)
    {
        let _ = events.send(Event::Key(key));
    }
    let _ = events.send(Event::Quit);
}

impl Screen {
    fn draw(&mut self, terminal: &Term) -> io::Result<()> {
        let (height, width) = terminal.size();
        let width = usize::from(width);
        let height = usize::from(height).saturating_sub(1);

        let with_rows = |rows| lines(&self.view, Some(Limits { width, rows }));
        let fitting = (2..=ROWS_MAX).rfind(|rows| with_rows(*rows).len() <= height).unwrap_or(1);
        let all = with_rows(if self.shows_all { usize::MAX } else { fitting });
        self.scrolled = self.scrolled.min(all.len().saturating_sub(height));

        let verdict_lines = all.iter().take_while(|line| !line.is_empty()).count();
        terminal.move_cursor_to(0, 0)?;
        for (index, line) in all.iter().enumerate().skip(self.scrolled).take(height) {
            let mut line = style(line);
            if index < verdict_lines {
                line =
                    if self.view.overview.verdict.is_healthy == Some(false) { line.bold().red() } else { line.bold() };
            }
            terminal.clear_line()?;
            terminal.write_line(&line.to_string())?;
        }

        let space = if self.is_paused { "resume" } else { "pause" };
        let below = all.len().saturating_sub(self.scrolled + height);
        let more = if below > 0 { format!(" ({below} more lines)") } else { String::new() };
        let keys = format!("q quit   space {space}   a all rows   ↑↓ scroll{more}");
        terminal.clear_to_end_of_screen()?;
        terminal.write_str(&style(&fitted(&keys, width)[0]).dim().to_string())?;
        terminal.flush()
    }
}

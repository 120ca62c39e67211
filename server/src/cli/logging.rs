//! Log messages for operators, on stderr: one line each, as text, as JSON or for systemd's journal.
//!
//! **Invariant**: messages cannot fill the disk. A call site that logs repeatedly is rate-limited to one message per
//! second, and its next message says how many were suppressed. The audit log is not rate-limited.
//!
//! **Not here**: the names of targets (`super::log_targets`), waiting for whoever reads the messages
//! (`super::output`), the transaction log ([`corral_engine::txnlog`]), the contents of the audit log
//! ([`corral_machine::requests::audit`]).

#![expect(clippy::disallowed_methods, reason = "messages have a time, and systemd describes stderr in the environment")]

use super::log_targets::unmatched_filters;
use super::output::OutputWriter;
use clap::ValueEnum;
use corral_machine::requests::audit;
use corral_table::{is_plain, is_terminal_control, printable_json};
use jiff::Timestamp;
use jiff::tz::TimeZone;
use parking_lot::Mutex;
use std::backtrace::Backtrace;
use std::fmt::{Debug, Write as _};
use std::time::{Duration, Instant};
use tracing::callsite::Identifier;
use tracing::field::{Field, Visit};
use tracing::{Event, Level, Metadata, Subscriber};
use tracing_subscriber::filter::Targets;
use tracing_subscriber::layer::{Context, Layer, SubscriberExt};

/// The options of the command line for log messages.
#[derive(Clone, Debug, clap::Args)]
pub struct LoggingOptions {
    /// Least severe level to log: error, warn, info, debug or trace. Modules can have their own level, as
    /// in warn,corral_machine::replica=debug. The audit log is not filtered, unless audit=off is given.
    #[arg(long = "log", value_name = "levels", env = "CORRAL_LOG", default_value = "info")]
    levels: Targets,
    /// Format of log messages. auto selects journal if stderr is connected to systemd's journal, and text otherwise.
    #[arg(long, value_name = "format", env = "CORRAL_LOG_FORMAT", value_enum, default_value = "auto")]
    log_format: Format,
    /// Time zone of log messages.
    #[arg(long, value_name = "zone", env = "CORRAL_LOG_TIME", value_enum, default_value = "utc")]
    log_time: Zone,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Format {
    Auto,
    Text,
    Json,
    Journal,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Zone {
    Utc,
    Local,
}

/// How long a process that ends waits for whoever reads its messages.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

/// Enough for the time, the level and the target of a line.
const PREFIX_BYTES: usize = 64;
/// Enough for most messages.
const MESSAGE_BYTES: usize = 256;

#[derive(Clone)]
pub struct Logger {
    format: Format,
    zone: TimeZone,
    writer: OutputWriter,
}

impl Logger {
    pub fn install(options: LoggingOptions) -> Logger {
        let format = match options.log_format {
            Format::Auto if leads_to_journal() => Format::Journal,
            Format::Auto => Format::Text,
            format => format,
        };
        let zone = match options.log_time {
            Zone::Utc => TimeZone::UTC,
            Zone::Local => TimeZone::system(),
        };
        let logger = Logger { format, zone, writer: OutputWriter::new(std::io::stderr()) };

        let writer = logger.writer.clone();
        // The default hook would wait for a reader of stderr, and the process would never abort.
        std::panic::set_hook(Box::new(move |panic| {
            let thread = std::thread::current();
            let name = thread.name().unwrap_or_default();
            // Ordinary messages may have filled their own queue.
            writer.write(true, format!("thread '{name}' {panic}\n{}\n", Backtrace::force_capture()));
            writer.flush(FLUSH_TIMEOUT);
        }));

        let limited = LimitedLogger { logger: logger.clone(), callsites: Mutex::default() };
        let mut levels = options.levels;
        // These bypass the filter, which may well select nothing at all.
        for warning in unmatched_filters(&levels) {
            logger.write(Level::WARN, SETTINGS, &warning);
        }
        if levels.iter().all(|(target, _)| target != audit::TARGET) {
            levels = levels.with_target(audit::TARGET, Level::INFO);
        }

        let subscriber = tracing_subscriber::registry().with(limited.with_filter(levels));
        tracing::subscriber::set_global_default(subscriber).expect("a process installs one logger");
        logger
    }

    /// Writes why the process ends.
    pub fn fail(&self, error: &str) {
        match self.format {
            Format::Text => self.writer.write(false, format!("corral-server: {error}\n")),
            _ => self.write(Level::ERROR, module_path!(), error),
        }
        self.end();
    }

    /// Waits a moment until everything is written. Call this before the process ends.
    pub fn end(&self) {
        self.writer.flush(FLUSH_TIMEOUT);
    }

    /// Writes the banner, in JSON as a log message and otherwise to stdout.
    pub fn banner(&self, banner: &str) {
        match self.format {
            Format::Json => self.write(Level::INFO, module_path!(), banner),
            _ => print(banner),
        }
    }

    fn write(&self, level: Level, target: &str, message: &str) {
        let now = Timestamp::now();
        let is_audit = target == audit::TARGET;

        if let Some(count) = self.writer.take_dropped(is_audit) {
            let why = format!("{count} log messages were dropped: stderr was not being read, and the queue was full");
            self.writer.write(is_audit, self.line(now, Level::ERROR, target, &why));
        }
        self.writer.write(is_audit, self.line(now, level, target, message));
    }

    fn line(&self, now: Timestamp, level: Level, target: &str, message: &str) -> String {
        let time = || {
            let format = if self.zone == TimeZone::UTC { "%FT%T%.6fZ" } else { "%FT%T%.6f%:z" };
            now.to_zoned_datetime(self.zone.clone()).strftime(format).to_string()
        };

        if self.format == Format::Json {
            let json =
                serde_json::json!({ "time": time(), "level": level.as_str(), "target": target, "message": message });
            return printable_json(json) + "\n";
        }

        let target = if target == audit::TARGET { "audit: " } else { "" };
        let mut line = String::with_capacity(PREFIX_BYTES + message.len());
        let _ = match self.format {
            Format::Journal => write!(line, "<{}>{target}", priority(level)),
            _ => write!(line, "{} {level:>5} {target}", time()),
        };

        // Tabs separate the fields of the audit log.
        for field in message.split('\t') {
            if is_plain(field.as_bytes()) {
                line.push_str(field);
            } else {
                line.push_str(&field.replace(is_terminal_control, " "));
            }
            line.push('\t');
        }
        line.pop();
        line + "\n"
    }
}

/// Writes a line to stdout, and waits only a moment for its reader.
pub fn print(line: &str) {
    let stdout = OutputWriter::new(std::io::stdout());
    stdout.write(false, format!("{line}\n"));
    stdout.flush(FLUSH_TIMEOUT);
    stdout.close();
}

/// The target of warnings about the configuration. They are written once, so none of them is left out.
const SETTINGS: &str = "corral_server::config";

pub fn warn_of_settings(warnings: &[String]) {
    for warning in warnings {
        tracing::warn!(target: SETTINGS, "{warning}");
    }
}

/// The priority of syslog for a level.
fn priority(level: Level) -> u8 {
    match level {
        Level::ERROR => 3,
        Level::WARN => 4,
        Level::INFO => 6,
        _ => 7,
    }
}

/// Returns true if systemd has connected stderr to its journal.
fn leads_to_journal() -> bool {
    let own = rustix::fs::fstat(std::io::stderr()).map(|stat| format!("{}:{}", stat.st_dev, stat.st_ino));
    std::env::var("JOURNAL_STREAM").is_ok_and(|stream| own == Ok(stream))
}

struct LimitedLogger {
    logger: Logger,
    /// The places in the code that have logged something.
    callsites: Mutex<Vec<(Identifier, Credit)>>,
}

/// How many messages a place in the code may log now.
struct Credit {
    left: u32,
    since: Instant,
    /// Messages suppressed since the last one that was written.
    suppressed: u64,
}

impl Credit {
    /// Returns true if a message may be written now.
    fn admits(&mut self, burst: u32, now: Instant) -> bool {
        let gained = now.saturating_duration_since(self.since).as_secs();
        self.since += Duration::from_secs(gained);
        self.left = self.left.saturating_add(gained as u32).min(burst);

        if self.left == 0 {
            self.suppressed += 1;
            return false;
        }
        self.left -= 1;
        true
    }
}

/// How many messages a place may log in a row before it is limited to one a second. Sessions that expire together
/// and the like may fill some pages. Warnings tell no more when they repeat.
fn credit_max(level: Level) -> u32 {
    if level <= Level::WARN { 10 } else { 1000 }
}

impl LimitedLogger {
    /// Returns the number of messages suppressed since the last one, or `None` if this one is suppressed too.
    fn admit(&self, metadata: &Metadata<'_>) -> Option<u64> {
        if [audit::TARGET, SETTINGS].contains(&metadata.target()) {
            return Some(0);
        }

        let mut callsites = self.callsites.lock();
        let now = Instant::now();
        let id = metadata.callsite();
        let burst = credit_max(*metadata.level());
        let index = match callsites.iter().position(|(known, _)| *known == id) {
            Some(index) => index,
            None => {
                callsites.push((id, Credit { left: burst, since: now, suppressed: 0 }));
                callsites.len() - 1
            }
        };

        let (_, credit) = &mut callsites[index];
        if !credit.admits(burst, now) {
            return None;
        }
        Some(std::mem::take(&mut credit.suppressed))
    }
}

impl<S: Subscriber> Layer<S> for LimitedLogger {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        let metadata = event.metadata();
        let Some(suppressed) = self.admit(metadata) else { return };
        let mut message = Message(String::with_capacity(MESSAGE_BYTES));
        event.record(&mut message);
        if suppressed > 0 {
            let _ = write!(message.0, " ({suppressed} similar messages were suppressed)");
        }
        self.logger.write(*metadata.level(), metadata.target(), &message.0);
    }
}

struct Message(String);

impl Visit for Message {
    fn record_debug(&mut self, field: &Field, value: &dyn Debug) {
        let _ = match field.name() {
            "message" => write!(self.0, "{value:?}"),
            name => write!(self.0, " {name}={value:?}"),
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_format_has_one_line_per_message() {
        let now: Timestamp = "2026-02-03T04:05:06.789Z".parse().unwrap();
        let writer = OutputWriter::new(std::io::stderr());
        let line = |format, zone| {
            Logger { format, zone, writer: writer.clone() }.line(now, Level::WARN, "corral", "one\ntwo\tthree\u{202e}!")
        };
        assert_eq!(line(Format::Text, TimeZone::UTC), "2026-02-03T04:05:06.789000Z  WARN one two\tthree !\n");
        let east = TimeZone::fixed(jiff::tz::offset(2));
        assert_eq!(line(Format::Text, east), "2026-02-03T06:05:06.789000+02:00  WARN one two\tthree !\n");
        assert_eq!(line(Format::Journal, TimeZone::UTC), "<4>one two\tthree !\n");
        let json: serde_json::Value = serde_json::from_str(&line(Format::Json, TimeZone::UTC)).unwrap();
        assert_eq!((&json["level"], &json["message"]), (&"WARN".into(), &"one\ntwo\tthree\u{202e}!".into()));
        assert_eq!(line(Format::Json, TimeZone::UTC).matches(is_terminal_control).count(), 1);
    }

    #[test]
    fn a_message_that_repeats_is_written_once_a_second() {
        let start = Instant::now();
        let mut credit = Credit { left: 3, since: start, suppressed: 0 };
        let written = (0..100).filter(|tenth| credit.admits(3, start + Duration::from_millis(100 * tenth))).count();
        assert_eq!((written, credit.suppressed), (3 + 9, 100 - 12));
    }
}

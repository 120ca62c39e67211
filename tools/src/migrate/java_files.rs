//! The files beside `zoo.cfg` that only Java's libraries read, and that therefore lose their effect.

use super::finding::{Finding, Severity};
use corral_server::config::text;
use std::path::Path;

/// How their names begin, and what replaces them.
const KINDS: [(&[&str], &str); 2] = [
    (
        &["logback", "log4j", "logging."],
        "Corral logs to stderr in a format of its own; adapt log shippers, and set levels with --log",
    ),
    (&["jmx"], "Corral has no JMX; scrape its Prometheus metrics instead"),
];
/// The file with which the manual keeps the audit log in a file.
pub(super) const DROP_IN: &str = "/etc/systemd/system/corral.service.d/audit.conf";

/// `loses_audit_file` says that the audit log is enabled, and that there is no [`DROP_IN`].
pub(super) fn beside(config: &Path, loses_audit_file: bool) -> Vec<Finding> {
    let dir = config.with_file_name(".");
    let mut paths = Vec::from_iter(dir.read_dir().into_iter().flatten().flatten().map(|entry| entry.path()));
    paths.sort();

    let judge = |path: &Path| {
        let name = path.file_name()?.to_str()?;
        let (_, action) = KINDS.iter().find(|(starts, _)| starts.iter().any(|start| name.starts_with(start)))?;
        if loses_audit_file && text::read(path).is_ok_and(|text| has_file_appender(&text)) {
            let what = format!("{name:?} has no effect, so the audit log would no longer reach its file");
            let action = format!("create {DROP_IN} as migration.md shows");
            return Some(Finding::new(Severity::Change, what, action));
        }
        Some(Finding::new(Severity::Note, format!("{name:?} has no effect"), *action))
    };
    paths.iter().filter_map(|path| judge(path)).collect()
}

/// Returns true if an XML or properties file of Logback or Log4j names a file outside its comments.
fn has_file_appender(text: &str) -> bool {
    let outside_comments = text.split("-->").filter_map(|part| part.split("<!--").next());
    let mut lines = outside_comments.flat_map(str::lines).filter(|line| !line.trim_start().starts_with(['#', '!']));
    lines.any(|line| line.contains("FileAppender") || line.contains("fileName"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_audit_log_in_a_file_needs_a_change() {
        let dir = tempfile::tempdir().unwrap();
        for (name, text) in [
            ("log4j.properties", "#log4j.appender.A=org.apache.log4j.RollingFileAppender"),
            ("logback-test.xml", "<!--appender class='RollingFileAppender'>\n</appender-->"),
            ("logback.xml", "<!-- audit --><appender class='RollingFileAppender'/>"),
            ("zoo_sample.cfg", ""),
        ] {
            std::fs::write(dir.path().join(name), text).unwrap();
        }

        let weights =
            |is_audited| Vec::from_iter(beside(&dir.path().join("zoo.cfg"), is_audited).iter().map(|it| it.weight));
        assert_eq!(weights(false), [Severity::Note; 3]);
        assert_eq!(weights(true), [Severity::Note, Severity::Note, Severity::Change]);
    }
}

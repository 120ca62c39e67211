//! Runs a program to its end, and checks its exit code and output.

use std::process::{Command, Output};

#[derive(Debug)]
pub struct Run {
    pub code: Option<i32>,
    pub out: String,
    pub err: String,
}

impl Run {
    /// Asserts success and an empty stderr. Returns stdout.
    #[track_caller]
    pub fn expect_success(self) -> String {
        assert!(self.code == Some(0), "{self:#?}");
        assert!(self.err.is_empty(), "{self:#?}");
        self.out
    }

    /// Asserts this exit code and one line from `corral-tool` on stderr. Returns that line.
    #[track_caller]
    pub fn expect_exit(&self, code: i32) -> &str {
        assert_eq!(self.code, Some(code), "{self:#?}");
        assert_eq!(self.err.lines().count(), 1, "{self:#?}");
        assert!(self.err.starts_with("corral-tool: "), "{self:#?}");
        &self.err
    }

    /// The same as [`Run::expect_exit`], and asserts that the line contains `text`.
    #[track_caller]
    pub fn expect_message(&self, code: i32, text: &str) {
        assert!(self.expect_exit(code).contains(text), "{text:?} is missing: {self:#?}");
    }

    /// Asserts this exit code, whatever is on stderr.
    #[track_caller]
    pub fn expect_code(self, code: i32) -> Run {
        assert_eq!(self.code, Some(code), "{self:#?}");
        self
    }
}

impl From<Output> for Run {
    fn from(output: Output) -> Run {
        let text = |bytes| String::from_utf8(bytes).expect("UTF-8");
        Run { code: output.status.code(), out: text(output.stdout), err: text(output.stderr) }
    }
}

pub fn run(command: &mut Command) -> Run {
    command.output().unwrap().into()
}

/// The server's output without the lines that depend on the data, its location, the disks and io_uring.
pub fn without_data_report(output: &[u8]) -> String {
    let host_warnings = ["/corral-log: ", "is temporary, so a reboot", "the log is written with pwrite"];
    let is_about_data = |line: &str| line.starts_with("data: ") || host_warnings.iter().any(|text| line.contains(text));
    String::from_utf8_lossy(output).split_inclusive('\n').filter(|line| !is_about_data(line)).collect()
}

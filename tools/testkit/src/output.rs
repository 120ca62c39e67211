//! Runs a program to its end, and checks its exit code and output.

use std::process::Command;

/// The result of one run of a program.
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
}

/// Runs a command to its end.
pub fn run(command: &mut Command) -> Run {
    let output = command.output().unwrap();
    let text = |bytes| String::from_utf8(bytes).expect("UTF-8");
    Run { code: output.status.code(), out: text(output.stdout), err: text(output.stderr) }
}

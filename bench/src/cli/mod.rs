//! The user interface shared by all commands: arguments, interrupts, input files and report output.
//!
//! **Not here**: what a report says.

pub(crate) mod arguments;
pub(crate) mod command_line;
pub(crate) mod failure;
pub(crate) mod input;
pub(crate) mod interrupt;
pub(crate) mod output;
pub(crate) mod progress;

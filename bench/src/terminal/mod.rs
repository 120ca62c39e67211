//! The user interface shared by all commands: arguments, interrupts, temporary directories, free space and report output.
//!
//! **Not here**: what a report says.

pub(crate) mod arguments;
pub(crate) mod command_line;
pub(crate) mod interrupt;
pub(crate) mod live_servers;
pub(crate) mod numbers;
pub(crate) mod output;
pub(crate) mod scratch;
pub(crate) mod table;
pub(crate) mod volume;

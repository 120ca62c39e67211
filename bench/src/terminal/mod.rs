//! What every command has to do with its user: arguments, interrupts, and where its files and its report go.
//!
//! **Not here**: what a report says.

pub(crate) mod arguments;
pub(crate) mod command_line;
pub(crate) mod interrupt;
pub(crate) mod numbers;
pub(crate) mod output;
pub(crate) mod scratch;

//! Tests of the tools that need Linux namespaces, a terminal or bash.

mod docs;
mod spread;
mod terminal;

//! The two kinds of charts, which become inline SVG.

pub(crate) mod axis;
pub(crate) mod lines;
pub(crate) mod rows;

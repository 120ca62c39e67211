//! What can be done with the result of a command, from the lowest layer up: read it from a file, present it, and
//! compare it.

pub(crate) mod saved;

pub(crate) mod model;

pub(crate) mod text;

mod markdown;

pub(crate) mod html;

pub(crate) mod compare;

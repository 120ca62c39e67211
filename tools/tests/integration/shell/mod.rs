//! Tests `corral-cli` with Corral servers.

mod login;
mod one_shot;

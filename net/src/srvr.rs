//! Parses the reply to the four-letter word `srvr`, from Corral or from ZooKeeper.

use crate::client::{ClientError, four_letter_word};
use crate::endpoint::Endpoint;
use std::time::Duration;

/// The text of a reply. A server that does not serve clients sends one sentence, and none of the fields.
#[derive(Clone, Debug, Default)]
pub struct Srvr(pub String);

impl Srvr {
    pub fn query(server: impl Into<Endpoint>, timeout: Duration) -> Result<Srvr, ClientError> {
        four_letter_word(server, "srvr", timeout).map(Srvr)
    }

    /// The version, or the reason why the server does not serve. `None` if it closed the connection without a reply.
    pub fn first_line(&self) -> Option<&str> {
        self.0.lines().next().map(str::trim)
    }

    /// The value of a field, such as `Zxid`.
    pub fn field(&self, name: &str) -> Option<&str> {
        self.0.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':')).map(str::trim)
    }

    /// `leader`, `follower`, `observer`, `standalone` or `read-only`. `None` if the server does not serve clients.
    pub fn mode(&self) -> Option<&str> {
        self.field("Mode")
    }
}

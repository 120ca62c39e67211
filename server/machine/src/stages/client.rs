//! A client as operators see it.
//!
//! **Invariant**: the text is bounded, and has no password hash.

use corral_proto::SessionId;
use serde::{Deserialize, Serialize};

const IDENTITY_BYTES_MAX: usize = 96;

#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Client {
    /// The id in hexadecimal, because JSON numbers often lose its low bits.
    pub session: String,
    /// Its IP address. Empty if that is not known.
    pub address: String,
    /// As whom it has authenticated, such as `digest:bob`.
    pub identity: String,
}

impl Client {
    /// `users` are pairs of a scheme and a user's name.
    pub fn new<'a>(session: SessionId, users: impl IntoIterator<Item = (&'a str, &'a str)>) -> Client {
        let mut address = "";
        let mut identities = Vec::new();
        for (scheme, user) in users {
            match scheme {
                "ip" => address = user,
                _ if user.is_empty() => identities.push(scheme.to_owned()),
                _ => identities.push(format!("{scheme}:{user}")),
            }
        }

        let identity = identities.join(",");
        let identity = identity[..identity.floor_char_boundary(IDENTITY_BYTES_MAX)].to_owned();
        Client { session: session.to_string(), address: address.to_owned(), identity }
    }
}

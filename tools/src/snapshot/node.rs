//! Formats one node as text and as JSON. Both come from the same view, so they have the same content.
//!
//! Zxids and session ids are hexadecimal strings in JSON, because many JSON parsers keep only 53 bits of a
//! number.

use crate::notation::{Acl, Acls, Data, acls, plain};
use crate::time;
use corral_engine::tree::image::NodeImage;
use corral_proto::SessionId;
use serde::Serialize;
use std::fmt;

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct View<'a> {
    path: &'a str,
    #[serde(flatten)]
    data: Data<'a>,
    version: i32,
    aversion: i32,
    /// Number of children ever created.
    created: i32,
    czxid: String,
    mzxid: String,
    pzxid: String,
    ctime: String,
    mtime: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    ephemeral_owner: Option<String>,
    container: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    ttl_ms: Option<i64>,
    acl: Vec<Acl<'a>>,
}

impl<'a> View<'a> {
    pub fn new(path: &'a str, image: &NodeImage<'a>, with_data: bool) -> View<'a> {
        let stat = &image.stat;
        View {
            path,
            data: Data::new(image.data, with_data),
            version: stat.version,
            aversion: stat.aversion,
            created: stat.created,
            czxid: stat.czxid.to_string(),
            mzxid: stat.mzxid.to_string(),
            pzxid: stat.pzxid.to_string(),
            ctime: time::format_ms(stat.ctime),
            mtime: time::format_ms(stat.mtime),
            ephemeral_owner: stat.owner.is_session().then(|| stat.owner.to_string()),
            container: stat.owner == SessionId::CONTAINER,
            ttl_ms: stat.owner.ttl_ms(),
            acl: acls(image.acl),
        }
    }
}

impl fmt::Display for View<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} version={} aversion={} created={}", plain(self.path), self.version, self.aversion, self.created)?;
        write!(f, " czxid={} mzxid={} pzxid={}", self.czxid, self.mzxid, self.pzxid)?;
        write!(f, " ctime={} mtime={}", self.ctime, self.mtime)?;
        if let Some(owner) = &self.ephemeral_owner {
            write!(f, " ephemeralOwner={owner}")?;
        }
        if self.container {
            f.write_str(" container")?;
        }
        if let Some(ttl_ms) = self.ttl_ms {
            write!(f, " ttlMs={ttl_ms}")?;
        }
        write!(f, " acl={} {}", Acls(&self.acl), self.data)
    }
}

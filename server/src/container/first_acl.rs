//! Restricts the first nodes of a new ensemble to its SASL users, as Bitnami's image does on server 1.
//!
//! **Invariants**: a file in the data directory stands for the pending work, so a restart continues it. An ACL that was
//! ever changed is left alone, so a server 1 that has lost its disk does not reset it.

use super::layouts::plan::FirstAcl;
use super::probes::{TIMEOUT, local_server, retry};
use super::runtime_dir::{RuntimeDir, jaas_flag};
use crate::os::spawn;
use corral_net::client::{BlockingClient, Session};
use corral_proto::ErrorCode;
use corral_proto::acl::{Acl, AclList, encode_acls, perms};
use corral_proto::request::{Request, SetAclRequest};
use std::path::Path;
use std::time::Duration;

pub(super) const PENDING: &str = "corral-first-acl";
const REMINDER: Duration = Duration::from_secs(30);

/// Starts a thread that sets the ACLs as soon as the server has a quorum, if that is pending.
pub(super) fn start(acl: FirstAcl, data_dir: &Path) -> Result<(), String> {
    let pending = data_dir.join(PENDING);
    if !pending.exists() {
        return Ok(());
    }

    let flags = jaas_flag(&RuntimeDir::create()?.write("first-acl-jaas.conf", &acl.jaas)?);
    let body = move || {
        while let Err(why) = retry(REMINDER, || set(&acl.users, &flags)) {
            tracing::warn!("the root node is not restricted to ZOO_SERVER_USERS yet: {why}");
        }
        _ = std::fs::remove_file(pending);
    };
    spawn("first-acl", body).map(drop)
}

fn set(users: &[String], flags: &str) -> Result<(), String> {
    let encoded = encode_acls(users.iter().map(|user| Acl { perms: perms::ALL, scheme: Some("sasl"), id: Some(user) }));
    let acl = AclList::from_encoded(&encoded).map_err(|error| error.to_string())?;

    let client = BlockingClient::connect(local_server(flags)?, Session::new(TIMEOUT), TIMEOUT);
    let mut client = client.map_err(|error| error.to_string())?;

    for path in ["/", "/zookeeper", "/zookeeper/quota"] {
        match client.request(&Request::SetAcl(SetAclRequest { path, acl, version: 0 })) {
            Ok(_) => tracing::info!("{path} is now restricted to ZOO_SERVER_USERS"),
            Err(error) if matches!(error.code(), Some(ErrorCode::BadVersion | ErrorCode::NoAuth)) => {}
            Err(error) => return Err(error.to_string()),
        }
    }
    client.close().map_err(|error| error.to_string())
}

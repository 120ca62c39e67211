//! The files and requests of the scripts that Pravega's operator runs in its pods. The paths are those of the
//! operator's own image, so that either image starts on the other's volume.
//!
//! **Not here**: the decisions ([`pod`]).

mod pod;

pub(super) use pod::Script;

use super::probes::{TIMEOUT, any, is_reverted, local_server, resolve, retry};
use super::runtime_dir::{hostname, write_durably};
use crate::config::text;
use corral_net::client::{BlockingClient, ClientError, Session, four_letter_word};
use corral_net::{ClientSecurity, Endpoint};
use corral_proto::ErrorCode;
use corral_proto::request::{PathWatch, ReconfigRequest, Request};
use corral_proto::response::Response;
use corral_zab::Configuration;
use dns_lookup::LookupErrorKind;
use pod::{Pod, Promotion, merged_config};
use std::io;
use std::path::Path;
use std::time::Duration;

const MY_ID: &str = "/data/myid";
const FIRST_MEMBERS: &str = "/data/zoo.cfg.dynamic";
const CONFIG: &str = "/data/conf/zoo.cfg";
/// How long a new pod tries to add itself, before it exits and is restarted.
const JOIN: Duration = Duration::from_secs(40);
/// How long a stopping pod waits for its clients to leave. With two timeouts, it fits into the default grace period of
/// 30 s.
const DRAIN: Duration = Duration::from_secs(15);

fn pod() -> Result<Pod, String> {
    Pod::new(&read(Pod::VARIABLES)?, &hostname())
}

fn read(path: &str) -> Result<String, String> {
    text::read(Path::new(path)).map_err(|error| format!("{path}: cannot be read: {error}"))
}

fn write(path: &str, text: &str) -> Result<(), String> {
    let explain = |error| format!("{path}: cannot be written: {error}; check the pod's runAsUser and fsGroup");
    if let Some(parent) = Path::new(path).parent() {
        std::fs::create_dir_all(parent).map_err(explain)?;
    }
    write_durably(Path::new(path), text).map_err(explain)
}

/// `zookeeperStart.sh`: registers a new pod, and returns the path of its configuration file.
pub(super) fn prepare() -> Result<&'static str, String> {
    let pod = pod()?;
    let has_id = read(MY_ID).is_ok_and(|id| id.trim() == pod.id.to_string());
    let is_registered = has_id && Path::new(FIRST_MEMBERS).exists() && Path::new(CONFIG).exists();

    if !is_registered {
        let is_new_ensemble = pod.id.0 == 1 && !retry(JOIN, || resolves(&pod.domain))?;
        let members = if is_new_ensemble { pod.line("participant") } else { join_as_observer(&pod)? };
        write(MY_ID, &format!("{}\n", pod.id))?;
        write(FIRST_MEMBERS, &format!("{members}\n"))?;
    }

    let of_operator = read("/conf/zoo.cfg")?;
    let previous = read(CONFIG).unwrap_or_default();
    write(CONFIG, &merged_config(&of_operator, &previous))?;
    Ok(CONFIG)
}

/// Adds the pod to the running ensemble, and returns the lines of the members.
fn join_as_observer(pod: &Pod) -> Result<String, String> {
    let add = |endpoint| session(endpoint, |client| reconfig(client, Some(&pod.line("observer")), None));
    let members = retry(JOIN, || any(resolve(&pod.service, &ClientSecurity::default())?, add))
        .map_err(|why| format!("cannot join the ensemble: {why}"))?;

    Ok(members.lines().filter(|line| !line.starts_with("version=")).collect::<Vec<_>>().join("\n"))
}

/// A DNS outage is an error: a first pod that has lost its volume must not take it for the absence of an ensemble, and
/// elect itself.
fn resolves(name: &str) -> Result<bool, String> {
    match dns_lookup::getaddrinfo(Some(name), None, None) {
        Ok(_) => Ok(true),
        Err(error) if matches!(error.kind(), LookupErrorKind::NoName | LookupErrorKind::NoData) => Ok(false),
        Err(error) => Err(format!("{name}: cannot tell whether the ensemble exists: {}", io::Error::from(error))),
    }
}

/// `zookeeperReady.sh`: succeeds once the pod is a voter, and makes it one.
///
/// Pods start one at a time, so a voter must be ready without a quorum. Its own files say whether it is one.
pub(super) fn ready() -> Result<(), String> {
    if is_reverted() {
        return Ok(());
    }

    let pod = pod()?;
    let server = local_server("")?;
    four_letter_word(&server, "srvr", TIMEOUT).map_err(|error| error.to_string())?;
    retry(TIMEOUT, || promote(&pod, &server))
}

/// Succeeds if the pod is a voter. Otherwise it takes the next step towards that, and fails.
fn promote(pod: &Pod, server: &Endpoint) -> Result<(), String> {
    let config = read(CONFIG)?;
    let file = config.lines().rev().find_map(|line| line.strip_prefix("dynamicConfigFile="));
    let members = Configuration::parse(&read(file.unwrap_or(FIRST_MEMBERS))?).map_err(|error| error.to_string())?;
    if pod.promotion(&members, "") == Promotion::Done {
        return Ok(());
    }

    session(server.clone(), |client| {
        let size = size_data(client, pod)?;
        match pod.promotion(&members, &size) {
            Promotion::Remove => reconfig(client, None, Some(&pod.id.to_string())).map(drop),
            Promotion::Add => reconfig(client, Some(&pod.line("participant")), None).map(drop),
            Promotion::Done | Promotion::Retired => Ok(()),
        }
    })?;
    Err(format!("server {} is not a voter", pod.id))
}

/// `zookeeperTeardown.sh`: waits for the clients to leave, and removes the pod if the ensemble was scaled down.
pub(super) fn tear_down() -> Result<(), String> {
    if is_reverted() {
        return Ok(());
    }

    let pod = pod()?;
    let server = local_server("")?;
    _ = retry(DRAIN, || {
        let connections = four_letter_word(&server, "cons", TIMEOUT).unwrap_or_default();
        let is_remote = |line: &str| line.trim_start().starts_with('/') && !line.contains("/127.0.0.1:");
        if connections.lines().any(is_remote) { Err(String::new()) } else { Ok(()) }
    });

    let leave = |client: &mut BlockingClient| {
        if pod.is_surplus(&size_data(client, &pod)?) {
            reconfig(client, None, Some(&pod.id.to_string()))?;
        }
        Ok(())
    };
    retry(2 * TIMEOUT, || session(server.clone(), leave))
}

/// Runs requests in a new session.
fn session<T>(
    endpoint: Endpoint,
    requests: impl FnOnce(&mut BlockingClient) -> Result<T, ClientError>,
) -> Result<T, String> {
    let mut client =
        BlockingClient::connect(endpoint, Session::new(TIMEOUT), TIMEOUT).map_err(|error| error.to_string())?;
    let result = requests(&mut client).map_err(|error| error.to_string());
    _ = client.close();
    result
}

fn text_of(response: Response<'_>) -> String {
    match response {
        Response::Data(Some(data), _) => String::from_utf8_lossy(data).into_owned(),
        _ => String::new(),
    }
}

/// Makes an incremental change, and returns the new configuration.
fn reconfig(client: &mut BlockingClient, joining: Option<&str>, leaving: Option<&str>) -> Result<String, ClientError> {
    client.request(&Request::Reconfig(ReconfigRequest { joining, leaving, members: None, version: -1 })).map(text_of)
}

/// The current data of the operator's node. It is empty until the operator has created the node.
fn size_data(client: &mut BlockingClient, pod: &Pod) -> Result<String, ClientError> {
    client.request(&Request::Sync(Some("/")))?;
    match client.request(&Request::GetData(PathWatch { path: &pod.size_node, watch: false })) {
        Err(error) if error.code() == Some(ErrorCode::NoNode) => Ok(String::new()),
        other => other.map(text_of),
    }
}

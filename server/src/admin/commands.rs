//! The commands of the admin server: the content of the four-letter words, as JSON with ZooKeeper's field names.
//!
//! **Not here**: their names and who may use them (`command_table`), HTTP ([`super::http`]), the metrics of `monitor`
//! ([`super::metrics`]).

use super::command_table::Command;
use super::environment::memory;
use super::json::{self, JsonWriter};
use super::listings::{Listing, ListingSource, WatchSummary, begins_group};
use super::metrics::{average_ms, lines};
use super::overview::Overview;
use super::report::{ConnReport, READ_ONLY, ReplicaReport, ServerInfo, ServerReport, VERSION};
use super::words::{NOT_SERVING, TRACE_MASK};
use corral_machine::stages::{Stage, TimedWrite, slowest};
use corral_proto::{OpCode, ServerId, TreeDigest, Zxid};
use corral_zab::server_spec::{Endpoint, ServerSpec};
use serde_json::{Value, json};
use std::borrow::Cow;
use std::collections::BTreeMap;
use std::io;
use std::time::Duration;

type Fields = Vec<(Cow<'static, str>, Value)>;

fn fields<K: Into<Cow<'static, str>>>(all: impl IntoIterator<Item = (K, Value)>) -> Fields {
    all.into_iter().map(|(key, value)| (key.into(), value)).collect()
}

/// The full name of a command. `None` if there is no such command.
fn full_name(requested: &str) -> Option<&'static str> {
    Command::find(requested).map(|command| command.name)
}

pub(super) fn outcome(own: &[(&'static str, Value)], command: &str, error: Option<&str>) -> String {
    let rest = [("command", command.into()), ("error", error.into())];
    json::object(&fields(own.iter().cloned().chain(rest)))
}

/// The four-letter word that says the same as the command `requested`, or else its name.
pub(super) fn word_of(requested: &str) -> Option<&'static str> {
    Command::find(requested).map(|command| *command.aliases.first().unwrap_or(&command.name))
}

pub(crate) fn top(overview: &Overview) -> String {
    let Ok(Value::Object(all)) = serde_json::to_value(overview) else { unreachable!("it is a struct") };
    success("top", fields(all))
}

/// Writes the response to the command `requested`, which is this `listing`.
pub(crate) fn write_listing(
    requested: &str,
    listing: Listing,
    report: &ServerReport,
    source: &dyn ListingSource,
    out: &mut dyn io::Write,
) -> io::Result<()> {
    let Some(mode) = report.replica().mode() else {
        return write!(out, "{}", outcome(&[], requested, Some(NOT_SERVING.trim_end())));
    };

    let json = &mut JsonWriter::new(out);
    json.begin_object()?;
    match listing {
        Listing::Connections => connections(json, source, full)?,
        Listing::Stats => {
            json.fields(&server_stats(mode, report, report.replica()))?;
            connections(json, source, brief)?;
        }
        Listing::Dump => dump(json, source)?,
        Listing::WatchSummary => {
            let WatchSummary { connections, paths, watches } = source.watch_summary()?;
            let numbers = [("num_connections", connections), ("num_paths", paths), ("num_total_watches", watches)];
            json.fields(&fields(numbers.map(|(key, number)| (key, number.into()))))?;
        }
        Listing::WatchesBySession => grouped(json, "session_id_to_watched_paths", |add| {
            source.watches_by_session(&mut |session, path| add(session.0.to_string(), path.into()))
        })?,
        Listing::WatchesByPath => grouped(json, "path_to_session_ids", |add| {
            source.watches_by_path(&mut |session, path| add(path.to_owned(), session.0.into()))
        })?,
    }

    json.fields(&fields([("command", full_name(requested).into()), ("error", Value::Null)]))?;
    json.end()
}

/// The response to any other command `requested`, which may be a short name or unknown.
pub(super) fn answer(requested: &str, info: &ServerInfo, report: &ServerReport) -> String {
    let Some(name) = full_name(requested) else {
        return outcome(&[], requested, Some(&format!("Unknown command: {requested}")));
    };

    let replica = report.replica();
    if let Some(fields) = answer_always(name, info, replica) {
        return success(name, fields);
    }

    let Some(mode) = replica.mode() else {
        return outcome(&[], requested, Some(NOT_SERVING.trim_end()));
    };
    match answer_in(mode, name, info, report) {
        Ok(fields) => success(name, fields),
        Err(error) => outcome(&[], name, Some(&error)),
    }
}

/// The response to a command that has succeeded with these fields.
fn success(command: &str, mut fields: Fields) -> String {
    fields.extend([("command".into(), command.into()), ("error".into(), Value::Null)]);
    json::object(&fields)
}

/// The responses that do not depend on whether the server serves clients. `None` for the other commands.
fn answer_always(name: &str, info: &ServerInfo, replica: &ReplicaReport) -> Option<Fields> {
    Some(match name {
        "environment" => {
            let all = info.environment.iter().cloned().chain(memory());
            fields(all.map(|(key, value)| (key, value.into())))
        }
        "get_trace_mask" | "set_trace_mask" => fields([("tracemask", number(TRACE_MASK))]),
        "system_properties" => {
            let all =
                info.settings.iter().map(|setting| (format!("zookeeper.{}", setting.key), setting.shown().into()));
            fields(all.collect::<BTreeMap<_, _>>())
        }
        "zabstate" => zabstate(info, replica),
        _ => return None,
    })
}

/// The response to a command while the server serves clients. `mode` is its role.
fn answer_in(mode: &str, name: &str, info: &ServerInfo, report: &ServerReport) -> Result<Fields, String> {
    let replica = report.replica();
    Ok(match name {
        "configuration" => {
            let conf = |key: &str| info.conf.iter().find(|(known, _)| *known == key).map_or("", |(_, value)| value);
            fields(CONFIGURATION.map(|(name, key)| (name, number(conf(key)))))
        }
        "dirs" => {
            let storage = &report.storage;
            fields([("datadir_size", storage.data.size.into()), ("logdir_size", storage.log.size.into())])
        }
        "hash" => fields([("digests", replica.digests.iter().map(|(zxid, value)| digest(*zxid, value)).collect())]),
        "initial_configuration" => {
            let lines = info.settings.iter().filter(|setting| setting.is_from_file());
            let lines = lines.map(|setting| format!("{}={}\n", setting.key, setting.shown()));
            fields([("initial_configuration", lines.collect::<String>().into())])
        }
        "is_read_only" => fields([("read_only", (mode == READ_ONLY).into())]),
        "last_snapshot" => {
            let (zxid, taken_s) = report.storage.newest_snapshot.map_or((-1, 0), |file| (file.zxid.0, file.taken_s));
            fields([("zxid", format!("{zxid:x}").into()), ("timestamp", taken_s.into())])
        }
        "leader" => leader(info, replica).ok_or("server is not initialized")?,
        "monitor" => fields(lines(info, report).into_iter().map(|(key, text)| (key, number(&text)))),
        "observers" => observers(replica),
        "connection_stat_reset" | "observer_connection_stat_reset" | "ruok" | "stat_reset" => Vec::new(),
        "server_stats" => server_stats(mode, report, replica),
        "slowest_writes" => {
            let writes = report.slowest_writes().into_iter().take(slowest::COUNT);
            fields([("slowest_writes", writes.map(|write| slow_write(&write, report)).collect())])
        }
        "voting_view" => fields([("current_config", voting_view(info))]),
        name => unreachable!("{name} is not a command"),
    })
}

fn dump(json: &mut JsonWriter<'_>, source: &dyn ListingSource) -> io::Result<()> {
    grouped(json, "expiry_time_to_session_ids", |add| {
        for (at, sessions) in source.sessions()?.expiries {
            for session in sessions {
                add(at.as_millis().to_string(), session.0.into())?;
            }
        }
        Ok(())
    })?;
    grouped(json, "session_id_to_ephemeral_paths", |add| {
        source.ephemerals(&mut |session, path| add(session.0.to_string(), path.into()))
    })
}

fn digest(zxid: Zxid, digest: &TreeDigest) -> Value {
    json!({"zxid": zxid.0, "digest": number(&digest.to_string()), "digest_version": 2})
}

/// `None` on a standalone server, and while there is no leader.
fn leader(info: &ServerInfo, replica: &ReplicaReport) -> Option<Fields> {
    let members = info.members.as_ref()?;
    let leader = replica.leader?;
    let ip = members.all.get(&leader).map(|member| &*member.host);

    Some(fields([
        ("is_leader", (leader == members.me).into()),
        ("leader_id", leader.0.into()),
        ("leader_ip", ip.into()),
    ]))
}

fn observers(replica: &ReplicaReport) -> Fields {
    let mut observers = Vec::new();
    for learner in &replica.learners {
        if learner.is_observer && learner.is_synchronized {
            observers.push(json!({
                "remote_socket_address": format!("/{}", learner.remote),
                "sid": learner.sid.0,
                "queued_packets_size": learner.queued_bytes,
            }));
        }
    }
    fields([("synced_observers", observers.len().into()), ("observers", observers.into())])
}

fn slow_write(write: &TimedWrite, report: &ServerReport) -> Value {
    let us = |time: Duration| time.as_nanos() as f64 / 1e3;
    let times = Stage::ALL.into_iter().zip(write.times).map(|(stage, time)| (stage.name(), us(time)));

    json!({
        "answered": report.wall_ms_of(write.until),
        "total_us": us(write.total()),
        "stages_us": times.collect::<Value>(),
        "operation": format!("{:?}", write.op),
        "bytes": write.bytes,
        "zxid": write.zxid.0,
        "batch_txns": write.batch.txns,
        "batch_bytes": write.batch.bytes,
        "beside": write.beside.to_string(),
        "path": write.origin.as_ref().map(|origin| &*origin.path),
        "client": write.origin.as_ref().map(|origin| &*origin.client),
    })
}

/// The fields of `configuration`, and the keys of `conf` that have their values.
const CONFIGURATION: [(&str, &str); 9] = [
    ("client_port", "clientPort"),
    ("data_dir", "dataDir"),
    ("data_log_dir", "dataLogDir"),
    ("tick_time", "tickTime"),
    ("max_client_cnxns", "maxClientCnxns"),
    ("min_session_timeout", "minSessionTimeout"),
    ("max_session_timeout", "maxSessionTimeout"),
    ("server_id", "serverId"),
    ("client_port_listen_backlog", "clientPortListenBacklog"),
];

/// The text as a number if it is one.
fn number(text: &str) -> Value {
    serde_json::from_str(text).ok().filter(Value::is_number).unwrap_or_else(|| text.into())
}

/// Writes the field `name`, an object of arrays. `list` adds each item with its key, those of one key together.
fn grouped(
    json: &mut JsonWriter<'_>,
    name: &str,
    list: impl FnOnce(&mut dyn FnMut(String, Value) -> io::Result<()>) -> io::Result<()>,
) -> io::Result<()> {
    json.key(name)?;
    json.begin_object()?;

    let mut last = None;
    list(&mut |key, item| {
        if begins_group(&mut last, key.clone()) {
            json.end_array()?;
            json.key(&key)?;
            json.begin_array()?;
        }
        json.value(&item)
    })?;

    json.end_array()?;
    json.end()
}

fn connections(
    json: &mut JsonWriter<'_>,
    source: &dyn ListingSource,
    describe: fn(&ConnReport) -> Value,
) -> io::Result<()> {
    for (key, is_secure) in [("connections", false), ("secure_connections", true)] {
        json.key(key)?;
        json.begin_array()?;
        source
            .connections(&mut |conn| if conn.is_secure == is_secure { json.value(&describe(conn)) } else { Ok(()) })?;
        json.end()?;
    }
    Ok(())
}

fn brief(conn: &ConnReport) -> Value {
    json!({
        "remote_socket_address": conn.remote.to_string(),
        "interest_ops": u8::from(conn.session.is_some()),
        "outstanding_requests": conn.outstanding,
        "packets_received": conn.counters.received,
        "packets_sent": conn.counters.sent,
    })
}

fn full(conn: &ConnReport) -> Value {
    let mut all = brief(conn);
    let counters = &conn.counters;
    if let Some((session, timeout_ms)) = conn.session {
        let rest = json!({
            "session_id": session.0,
            "last_operation": counters.last_op.map_or("NA", OpCode::short_name),
            "established": conn.since_ms,
            "session_timeout": timeout_ms,
            "last_cxid": counters.last_xid.0,
            "last_zxid": counters.last_zxid.0,
            "last_response_time": counters.last_at.as_millis() as u64,
            "last_latency": counters.last_us / 1000,
            "min_latency": counters.latency.min / 1000,
            "avg_latency": counters.latency.sum / counters.latency.count.max(1) / 1000,
            "max_latency": counters.latency.max.div_ceil(1000),
        });
        let Value::Object(rest) = rest else { unreachable!("it is an object") };
        all.as_object_mut().expect("it is an object").extend(rest);
    }
    all
}

fn server_stats(mode: &str, report: &ServerReport, replica: &ReplicaReport) -> Fields {
    let totals = report.totals();
    let latency = totals.latency();
    let stats = json!({
        "packets_sent": totals.sent,
        "packets_received": totals.received,
        "fsync_threshold_exceed_count": replica.slow_syncs,
        "data_dir_size": report.storage.data.size,
        "log_dir_size": report.storage.log.size,
        "last_processed_zxid": replica.zxid.0,
        "outstanding_requests": report.outstanding(),
        "server_state": mode,
        "avg_latency": number(&average_ms(latency.sum, latency.count)),
        "max_latency": latency.max.div_ceil(1000),
        "min_latency": latency.min / 1000,
        "num_alive_client_connections": report.conn_count(),
        "auth_failed_count": totals.auth_failures,
        "uptime": report.uptime_ms,
    });

    let mut all =
        fields([("version", VERSION.into()), ("read_only", (mode == READ_ONLY).into()), ("server_stats", stats)]);
    if mode == "leader" {
        let [last, min, max] = replica.proposal_sizes();
        let sizes = json!({"last_buffer_size": last, "min_buffer_size": min, "max_buffer_size": max});
        all.push(("proposal_stats".into(), sizes));
    }
    all.push(("node_count".into(), replica.nodes.into()));
    all
}

fn voting_view(info: &ServerInfo) -> Value {
    let Some(members) = &info.members else { return json!({}) };
    let voters = members.membership.committed().servers().iter().filter(|(_, member)| !member.is_observer);

    let voter = |(id, member): (&ServerId, &ServerSpec)| {
        let client = match &member.client {
            Some(endpoint) => Some(endpoint.to_string()),
            None if *id == members.me => info.client_address.map(|address| address.to_string()),
            None => None,
        };
        let view = json!({
            "server_addresses": addresses(member.quorum_endpoints()),
            "election_addresses": addresses(member.election_endpoints()),
            "client_address": client.unwrap_or_default(),
            "learner_type": "participant",
        });
        (id.to_string(), view)
    };
    voters.map(voter).collect()
}

fn addresses(endpoints: Vec<Endpoint>) -> Vec<String> {
    endpoints.iter().map(Endpoint::to_string).collect()
}

fn zabstate(info: &ServerInfo, replica: &ReplicaReport) -> Fields {
    let members = match &info.members {
        Some(members) if replica.mode().is_some() => members,
        _ => return fields([("voting", false.into()), ("zabstate", replica.phase.into())]),
    };

    fields([
        ("myid", members.me.0.into()),
        ("is_leader", (replica.leader == Some(members.me)).into()),
        ("quorum_address", json!({"all_addresses": addresses(members.own.quorum_endpoints())})),
        ("election_address", json!({"all_addresses": addresses(members.own.election_endpoints())})),
        ("client_address", info.client_address.map(|address| address.to_string()).into()),
        ("voting", members.ensemble.is_voter(members.me).into()),
        ("last_zxid", replica.zxid.to_string().into()),
        ("zab_epoch", replica.zxid.epoch().into()),
        ("zab_counter", replica.zxid.counter().into()),
        ("zabstate", replica.phase.into()),
    ])
}

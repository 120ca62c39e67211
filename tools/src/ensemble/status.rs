//! `corral-tool ensemble status`: a table of the members, with the role and the newest zxid of each.
//!
//! **Not here**: a verdict about their health ([`crate::top`]).

use super::local::LocalMember;
use super::view::Counts;
use crate::discovery::host::{Contact, Host};
use crate::failure::Failure;
use corral_net::ClientSecurity;
use corral_table::{Table, printable};
use std::io::Write;

pub(super) fn local(members: &[LocalMember], out: &mut dyn Write) -> Result<(), Failure> {
    writeln!(out, "member  client address    process   mode       zxid")?;
    for member in members {
        let pid = member.pid().map_or("-".to_owned(), |pid| pid.as_raw_nonzero().to_string());
        let (mode, zxid) = match (member.mode(), &*pid) {
            (Some(both), _) => both,
            (None, "-") => ("down".to_owned(), "-".to_owned()),
            (None, _) => ("no quorum".to_owned(), "-".to_owned()),
        };
        writeln!(out, "{:<7} {:<17} {pid:<9} {mode:<10} {zxid}", member.id, member.client.to_string())?;
    }

    for member in members.iter().filter(|member| member.pid().is_some()) {
        let counts = Counts::query(member.client);
        if let Some(warning) = counts.mismatch(&member.id.to_string()) {
            writeln!(out, "{warning}")?;
        }
    }
    Ok(())
}

/// Prints members that are known by their addresses, and below them why any does not answer. Fails only if none of them
/// answers.
pub(super) fn remote(hosts: &[Host], security: &ClientSecurity, out: &mut dyn Write) -> Result<(), Failure> {
    let contacts: Vec<Result<Contact, String>> = std::thread::scope(|scope| {
        let queries = Vec::from_iter(hosts.iter().map(|host| scope.spawn(|| Contact::new(&host.name, security))));
        queries.into_iter().map(|query| query.join().expect("a query does not panic")).collect()
    });

    let mut rows = vec![["member", "mode", "zxid", "clients"].map(str::to_owned)];
    let mut notes = Vec::new();
    for (Host { name, .. }, contact) in hosts.iter().zip(&contacts) {
        match contact {
            Ok(contact) => {
                let mode = contact.srvr.mode().unwrap_or("no quorum");
                let zxid = contact.srvr.field("Zxid").unwrap_or("-");
                let clients = contact.clients().map_or("-".to_owned(), |count| count.to_string());
                rows.push([name, mode, zxid, &clients].map(str::to_owned));
                notes.extend(Counts::query(&contact.endpoint).mismatch(name));
            }
            Err(why) => {
                rows.push([name, "down", "-", "-"].map(str::to_owned));
                notes.push(format!("member {name} {}", printable(why)));
            }
        }
    }

    if contacts.iter().all(Result::is_err) {
        return Err(Failure::Failed(format!("{}; check --hosts", notes.join(", "))));
    }
    write!(out, "{}", Table::of_text(&rows))?;
    for note in notes {
        writeln!(out, "{note}")?;
    }
    Ok(())
}

//! Commands for persistent watches, which remain set after they fire.

use super::command::Command;
use super::error::Error;
use super::output::Output;
use super::remote::Remote;
use super::session::event::Event;
use super::words::Arguments;
use corral_proto::request::{AddWatchMode, WatcherType};

pub const COMMANDS: &[Command] = &[
    Command {
        name: "addWatch",
        usage: "[-m mode] path",
        about: "Watch a node and all below it until removewatches; -m PERSISTENT: only the node and its children",
        flags: &["m:"],
        words: 1..=1,
        run: Some(add_watch),
    },
    Command {
        name: "removewatches",
        usage: "path [-c|-d|-p|-r|-a] [-l]",
        about: "Remove the watches on a node; for children, data, persistent, recursive, all; -l: even if \
                disconnected",
        flags: &["c", "d", "p", "r", "a", "l"],
        words: 1..=1,
        run: Some(remove_watches),
    },
];

fn add_watch(remote: &Remote, arguments: &Arguments, _: &Output) -> Result<(), Error> {
    let mode = match arguments.value("m").map(str::to_ascii_uppercase).as_deref() {
        None | Some("PERSISTENT_RECURSIVE") => AddWatchMode::Recursive,
        Some("PERSISTENT") => AddWatchMode::Persistent,
        Some(_) => return Err(Error::usage("-m: the mode must be PERSISTENT or PERSISTENT_RECURSIVE")),
    };
    remote.add_watch(&arguments.words[0], mode)
}

fn remove_watches(remote: &Remote, arguments: &Arguments, out: &Output) -> Result<(), Error> {
    let types = [
        ("c", WatcherType::Children),
        ("d", WatcherType::Data),
        ("p", WatcherType::Persistent),
        ("r", WatcherType::Recursive),
    ];
    let which = types.iter().find(|(flag, _)| arguments.has(flag)).map_or(WatcherType::Any, |(_, which)| *which);

    let path = &arguments.words[0];
    for kind in remote.remove_watches(path, which, arguments.has("l"))? {
        out.event(&Event::Watch { kind: kind.to_owned(), path: path.clone(), zxid: -1 })?;
    }
    Ok(())
}

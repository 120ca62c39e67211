//! Every configuration key that a message of any program names exists. The messages are the string literals of the
//! sources.

use crate::rules::sources;
use corral_server::config::keys::{self, KEYS};
use corral_testkit::workspace;

/// What looks like a key of a server and is none: properties of Java's clients, names of files, and fields of
/// transactions.
const FOREIGN: &str =
    "client.secure sasl.client log4j.rootLogger user_NAME snapshot.N ttlMs parentCversion timeoutMs ephemeralOwner";

/// The string literals of a source file that are sentences, without its comments and its tests.
fn messages(source: &str) -> Vec<String> {
    let code = source.split("#[cfg(test)]\nmod tests {").next().unwrap_or_default();
    let code: Vec<&str> = code.lines().filter(|line| !line.trim_start().starts_with("//")).collect();
    let code = code.join("\n").replace("\\\\", "").replace("'\"'", "").replace("\\\"", " ").replace("\\n", " ");
    code.split('"').skip(1).step_by(2).filter(|literal| literal.contains(' ')).map(str::to_owned).collect()
}

/// The words of a message that look like a key: they begin like a dotted key, or they are in camel case and get a
/// value.
fn named_keys(message: &str) -> Vec<&str> {
    let words = message.split(|c: char| !c.is_ascii_alphanumeric() && !"._={".contains(c));
    let keys = words.filter_map(|word| {
        let name = word.split('=').next()?.trim_end_matches('.');
        let name = name.strip_prefix("zookeeper.").unwrap_or(name);
        let has_family =
            |(family, _)| KEYS.iter().any(|key| key.name.split_once('.').is_some_and(|(prefix, _)| prefix == family));
        let is_camel_case = name.starts_with(char::is_lowercase) && name.contains(char::is_uppercase);
        (!name.contains('{') && (name.split_once('.').is_some_and(has_family) || is_camel_case && word.contains('=')))
            .then_some(name)
    });
    keys.collect()
}

#[test]
fn every_key_that_a_message_names_exists() {
    let mut count = 0;
    let mut unknown = Vec::new();
    for (name, text) in sources(workspace()) {
        if name.contains("tests") || name.starts_with("tools/testkit/") || name.ends_with("config/keys.rs") {
            continue;
        }
        let mut messages = messages(&text);
        if name.starts_with("net/src/tls/") {
            // The same texts are logged for the ports of members.
            let for_each_port =
                |message: &String| ["ssl", "ssl.quorum"].map(|prefix| message.replace("{key_family}", prefix));
            messages = messages.iter().flat_map(for_each_port).collect();
        }
        for key in messages.iter().flat_map(|message| named_keys(message)) {
            count += 1;
            // Lists of prefixes name families of keys.
            let is_family =
                KEYS.iter().any(|known| known.name.strip_prefix(key).is_some_and(|rest| rest.starts_with('.')));
            if keys::find(key).is_none() && !is_family && !FOREIGN.split_whitespace().any(|foreign| foreign == key) {
                unknown.push(format!("{name}: {key}"));
            }
        }
    }
    assert!(unknown.is_empty(), "of {count} keys, these do not exist:\n{}", unknown.join("\n"));
    assert!(count > 100, "of {count} keys, these do not exist:\n{}", unknown.join("\n"));
}

#[test]
fn a_key_that_does_not_exist_is_noticed() {
    let source = "// set ssl.a=1\nfail(\"set ssl.quorum.quorum.crl=false, or tickTimes=3. See zoo.cfg\")";
    assert_eq!(named_keys(&messages(source)[0]), ["ssl.quorum.quorum.crl", "tickTimes"]);
}

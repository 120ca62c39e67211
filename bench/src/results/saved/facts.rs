//! The machine and the settings of a report as a flat list, whatever fields it has.
//!
//! New fields of a report appear here by themselves.
//!
//! **Not here**: measured results.

use serde_json::Value;

/// The parts of a report that hold facts. A directory also has measured results, so only some of its fields count.
const PARTS: [&str; 2] = ["environment", "parameters"];
const PARTS_OF_DIR_REPORT: [&str; 6] = ["storage", "journal", "format", "space", "block_device", "devices"];
/// Where a probe has the facts about its only directory, and their names in the list.
const PARTS_OF_PROBE: [(&str, &str); 5] = [
    ("file_system", "storage"),
    ("format", "format"),
    ("block_device", "device"),
    ("devices", "devices"),
    ("log", "log"),
];
const PARTS_OF_HOST: [&str; 3] = ["kernel", "cores", "host"];

/// The facts in the order of the report, each with its name.
pub(crate) fn facts(json: &Value) -> Vec<(String, String)> {
    let mut facts = Vec::new();
    for part in PARTS {
        add(&mut facts, "", &json[part]);
    }
    for (part, name) in PARTS_OF_PROBE {
        add(&mut facts, name, &json[part]);
    }
    add_dirs(&mut facts, "", json);

    for host in json["hosts"].as_array().into_iter().flatten() {
        let prefix = format!("{}:", host["name"].as_str().unwrap_or_default());
        for part in PARTS_OF_HOST {
            add(&mut facts, &format!("{prefix} {part}"), &host["environment"][part]);
        }
        add_dirs(&mut facts, &prefix, host);
    }

    for (nth, server) in (1..).zip(json["servers"].as_array().into_iter().flatten()) {
        for part in ["environment", "settings"] {
            add(&mut facts, &format!("server {nth}:"), &server[part]);
        }
    }
    facts
}

/// Adds the directories of a report, or of one of its hosts.
fn add_dirs(facts: &mut Vec<(String, String)>, prefix: &str, json: &Value) {
    for dir_report in json["places"].as_array().into_iter().flatten() {
        let dir = dir_report["dir"].as_str().unwrap_or_default();
        for part in PARTS_OF_DIR_REPORT {
            // The names inside these two say enough.
            let name = if matches!(part, "storage" | "block_device") { "" } else { part };
            add(facts, format!("{prefix}{dir}: {name}").trim_end(), &dir_report[part]);
        }
    }
}

fn add(facts: &mut Vec<(String, String)>, name: &str, value: &Value) {
    let below = |key: &str| {
        if PARTS.contains(&key) {
            return name.to_owned();
        }
        format!("{name} {}", key.replace('_', " ")).trim().to_owned()
    };

    match value {
        Value::Null => {}
        Value::Array(items) if items.is_empty() => {}
        // They have sentences. Their names are enough to see a difference.
        Value::Array(findings) if name == "findings" => {
            let ids = findings.iter().filter_map(|finding| finding["id"].as_str());
            facts.push((name.to_owned(), ids.collect::<Vec<_>>().join(", ")));
        }
        Value::Object(fields) => {
            for (key, value) in fields {
                add(facts, &below(key), value);
            }
        }
        Value::Array(items) if items.iter().any(|item| item.is_object() || item.is_array()) => {
            for (nth, item) in items.iter().enumerate() {
                add(facts, &below(&(nth + 1).to_string()), item);
            }
        }
        Value::Array(items) => {
            let items: Vec<String> = items.iter().map(plain).collect();
            facts.push((name.to_owned(), items.join(", ")));
        }
        _ => facts.push((name.to_owned(), plain(value))),
    }
}

fn plain(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_owned)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn facts_have_readable_names_and_no_metrics() {
        let report = json!({
            "winner": 3,
            "environment": {"cpu_model": "Fast", "kernel": null, "parameters": {"keys": 5}, "servers": [{"mode": "leader"}]},
            "places": [{"dir": "/a", "floor_rounds_p50_us": [1.0], "journal": "ordered", "storage": {"mount_options": "rw"}}],
            "servers": [{"ops": 7, "settings": {"tickTime": "2000"}}],
        });
        let facts = facts(&report);
        let facts: Vec<_> = facts.iter().map(|(name, value)| (name.as_str(), value.as_str())).collect();
        let expected = [
            ("cpu model", "Fast"),
            ("keys", "5"),
            ("servers 1 mode", "leader"),
            ("/a: mount options", "rw"),
            ("/a: journal", "ordered"),
            ("server 1: tickTime", "2000"),
        ];
        assert_eq!(facts, expected);
    }
}

//! JSON in the layout of Apache's admin server, because scripts search its lines for texts like `"error" : null`.
//!
//! **Invariant**: the keys of the outermost object keep their order.

use serde_json::Value;
use std::borrow::Cow;
use std::fmt::Write;

/// An object with these fields, indented.
pub(super) fn object(fields: &[(Cow<'_, str>, Value)]) -> String {
    let mut out = String::new();
    object_into(&mut out, 0, fields.iter().map(|(key, value)| (&**key, value)));
    out.push('\n');
    out
}

fn object_into<'a>(out: &mut String, depth: usize, fields: impl Iterator<Item = (&'a str, &'a Value)>) {
    out.push('{');
    let mut separator = "\n";
    for (key, value) in fields {
        let _ = write!(out, "{separator}{:1$}{2} : ", "", 2 * depth + 2, Value::from(key));
        value_into(out, depth + 1, value);
        separator = ",\n";
    }

    let _ = match separator {
        "\n" => write!(out, " }}"),
        _ => write!(out, "\n{:1$}}}", "", 2 * depth),
    };
}

fn value_into(out: &mut String, depth: usize, value: &Value) {
    match value {
        Value::Object(fields) => object_into(out, depth, fields.iter().map(|(key, value)| (&**key, value))),
        Value::Array(items) => {
            out.push_str("[ ");
            for (nth, item) in items.iter().enumerate() {
                if nth > 0 {
                    out.push_str(", ");
                }
                value_into(out, depth, item);
            }
            out.push_str(if items.is_empty() { "]" } else { " ]" });
        }
        _ => _ = write!(out, "{value}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    /// The expected text is from Apache's server.
    #[test]
    fn the_layout_is_apaches() {
        let fields = [
            ("secure_connections", json!([])),
            ("connections", json!([{"remote_socket_address": "127.0.0.1:40498", "session_id": 72057635256336384i64}])),
            ("path_to_session_ids", json!({"/a": [1, 2]})),
            ("current_config", json!({})),
            ("error", Value::Null),
        ];
        let expected = r#"{
  "secure_connections" : [ ],
  "connections" : [ {
    "remote_socket_address" : "127.0.0.1:40498",
    "session_id" : 72057635256336384
  } ],
  "path_to_session_ids" : {
    "/a" : [ 1, 2 ]
  },
  "current_config" : { },
  "error" : null
}
"#;
        assert_eq!(object(&fields.map(|(key, value)| (key.into(), value))), expected);
    }
}

//! JSON in the layout of Apache's admin server, because scripts search its lines for texts like `"error" : null`.
//!
//! **Invariant**: the keys of the outermost object keep their order.

use corral_table::printable_json;
use serde_json::Value;
use std::borrow::Cow;
use std::io::{self, Write};

/// An object with these fields, indented.
pub(super) fn object(fields: &[(Cow<'_, str>, Value)]) -> String {
    let mut out = Vec::new();
    let mut json = JsonWriter::new(&mut out);
    let written = json.begin_object().and_then(|()| json.fields(fields)).and_then(|()| json.end());
    written.expect("a vector takes everything");
    String::from_utf8(out).expect("JSON is text")
}

/// An object or an array that is not complete.
struct Open {
    is_object: bool,
    is_empty: bool,
}

/// Writes JSON piece by piece.
pub(super) struct JsonWriter<'a> {
    out: &'a mut dyn Write,
    open: Vec<Open>,
}

impl<'a> JsonWriter<'a> {
    pub(super) fn new(out: &'a mut dyn Write) -> JsonWriter<'a> {
        JsonWriter { out, open: Vec::new() }
    }

    pub(super) fn begin_object(&mut self) -> io::Result<()> {
        self.separate_item()?;
        self.open.push(Open { is_object: true, is_empty: true });
        write!(self.out, "{{")
    }

    pub(super) fn begin_array(&mut self) -> io::Result<()> {
        self.separate_item()?;
        self.open.push(Open { is_object: false, is_empty: true });
        write!(self.out, "[")
    }

    pub(super) fn end(&mut self) -> io::Result<()> {
        match self.open.pop().expect("something was begun") {
            Open { is_object: false, .. } => write!(self.out, " ]")?,
            Open { is_empty: true, .. } => write!(self.out, " }}")?,
            _ => write!(self.out, "\n{:1$}}}", "", self.indentation())?,
        }
        if self.open.is_empty() { writeln!(self.out) } else { Ok(()) }
    }

    /// Ends the array that the previous field of an object has left open, if it has.
    pub(super) fn end_array(&mut self) -> io::Result<()> {
        if self.open.last().is_some_and(|open| !open.is_object) { self.end() } else { Ok(()) }
    }

    pub(super) fn key(&mut self, key: &str) -> io::Result<()> {
        let object = self.open.last_mut().expect("an object was begun");
        let comma = if std::mem::take(&mut object.is_empty) { "" } else { "," };
        write!(self.out, "{comma}\n{:1$}{2} : ", "", self.indentation(), printable_json(Value::from(key)))
    }

    pub(super) fn fields(&mut self, fields: &[(Cow<'_, str>, Value)]) -> io::Result<()> {
        for (key, value) in fields {
            self.key(key)?;
            self.value(value)?;
        }
        Ok(())
    }

    pub(super) fn value(&mut self, value: &Value) -> io::Result<()> {
        match value {
            Value::Object(fields) => {
                self.begin_object()?;
                for (key, value) in fields {
                    self.key(key)?;
                    self.value(value)?;
                }
                self.end()
            }
            Value::Array(items) => {
                self.begin_array()?;
                for item in items {
                    self.value(item)?;
                }
                self.end()
            }
            _ => {
                self.separate_item()?;
                self.out.write_all(printable_json(value).as_bytes())
            }
        }
    }

    fn separate_item(&mut self) -> io::Result<()> {
        let Some(Open { is_object: false, is_empty }) = self.open.last_mut() else { return Ok(()) };
        self.out.write_all(if std::mem::take(is_empty) { b" " } else { b", " })
    }

    fn indentation(&self) -> usize {
        2 * self.open.iter().filter(|open| open.is_object).count()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn keys_and_values_cannot_control_a_terminal() {
        assert_eq!(object(&[("/\u{9b}".into(), json!("\u{202e}"))]), "{\n  \"/\\u009b\" : \"\\u202e\"\n}\n");
    }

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

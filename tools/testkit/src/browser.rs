//! A headless Chromium that is driven over its own protocol, through a pipe.
//!
//! **Invariants**: no process is left behind. Everything that the browser reports is kept, so that a test can say that
//! nothing happened.

use crate::external;
use crate::namespaces::isolate_network;
use base64::prelude::{BASE64_STANDARD, Engine};
use serde_json::{Value, json};
use std::io::{BufRead, BufReader, Write};
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::process::{Child, ChildStdin, Command, Stdio};
use std::sync::mpsc::{self, Receiver};
use std::time::Duration;
use tempfile::TempDir;

/// The browser reads commands from descriptor 3 and writes to 4. Here, these are the standard ones.
const START: &str = "exec \"$0\" \"$@\" 3<&0 4>&1 </dev/null >/dev/null 2>&1";
const OPTIONS: [&str; 10] = [
    "--headless",
    "--disable-gpu",
    "--no-first-run",
    "--disable-background-networking",
    "--disable-component-update",
    "--disable-sync",
    "--disable-quic",
    "--disable-dev-shm-usage",
    "--remote-debugging-pipe",
    "about:blank",
];
const TIMEOUT: Duration = Duration::from_secs(60);

/// A running browser with one tab.
pub struct Browser {
    child: Child,
    commands: ChildStdin,
    messages: Receiver<Value>,
    sent: u64,
    session: Option<String>,
    /// The events since the last page was opened: `(method, parameters)`.
    pub events: Vec<(String, Value)>,
    _profile: TempDir,
}

impl Browser {
    /// Starts the browser. The test [leaves the machine's network](isolate_network), because Chromium calls its
    /// vendor's hosts. So start it before the servers that it visits.
    pub fn start() -> Browser {
        isolate_network();
        let profile = tempfile::tempdir().unwrap();
        let mut command = Command::new("sh");
        command.args(["-c", START]).arg(external("chromium").get_program());
        command.arg(format!("--user-data-dir={}", profile.path().display())).args(OPTIONS);
        // The sandbox refuses to run as root.
        if Path::new("/proc/self").metadata().unwrap().uid() == 0 {
            command.arg("--no-sandbox");
        }

        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        let commands = child.stdin.take().unwrap();
        let answers = child.stdout.take().unwrap();

        let (sender, messages) = mpsc::channel();
        std::thread::spawn(move || {
            for message in BufReader::new(answers).split(0) {
                let message = serde_json::from_slice(&message.unwrap()).unwrap();
                if sender.send(message).is_err() {
                    return;
                }
            }
        });

        let mut browser =
            Browser { child, commands, messages, sent: 0, session: None, events: Vec::new(), _profile: profile };

        let target = browser.call("Target.createTarget", json!({"url": "about:blank"}));
        let target = json!({"targetId": target["targetId"], "flatten": true});
        let session = browser.call("Target.attachToTarget", target)["sessionId"].as_str().unwrap().to_owned();
        browser.session = Some(session);
        for domain in ["Page", "Runtime", "Log", "Network"] {
            browser.call(&format!("{domain}.enable"), json!({}));
        }
        browser
    }

    /// Opens a page on a screen of this width and colour scheme, and waits until it is complete.
    pub fn open(&mut self, url: &str, width: u32, scheme: &str) {
        let screen = json!({"width": width, "height": 800, "deviceScaleFactor": 1, "mobile": width < 600});
        self.call("Emulation.setDeviceMetricsOverride", screen);
        let scheme = json!({"features": [{"name": "prefers-color-scheme", "value": scheme}]});
        self.call("Emulation.setEmulatedMedia", scheme);
        self.events.clear();
        self.call("Page.navigate", json!({"url": url}));
        while !self.events.iter().any(|(method, _)| method == "Page.loadEventFired") {
            self.next();
        }
    }

    pub fn evaluate(&mut self, expression: &str) -> Value {
        let answer = self.call("Runtime.evaluate", json!({"expression": expression, "returnByValue": true}));
        answer["result"]["value"].clone()
    }

    /// Saves the whole page as a PNG file.
    pub fn screenshot(&mut self, file: &std::path::Path) {
        let answer = self.call("Page.captureScreenshot", json!({"captureBeyondViewport": true}));
        std::fs::write(file, BASE64_STANDARD.decode(answer["data"].as_str().unwrap()).unwrap()).unwrap();
    }

    fn call(&mut self, method: &str, parameters: Value) -> Value {
        self.sent += 1;
        let mut message = json!({"id": self.sent, "method": method, "params": parameters});
        if let Some(session) = &self.session {
            message["sessionId"] = session.as_str().into();
        }
        self.commands.write_all(format!("{message}\0").as_bytes()).unwrap();
        loop {
            if let Some(answer) = self.next() {
                assert!(answer["error"].is_null(), "{method}: {answer}");
                return answer["result"].clone();
            }
        }
    }

    /// Receives one message: an answer to the last command, or an event, which is kept.
    fn next(&mut self) -> Option<Value> {
        let mut message = self.messages.recv_timeout(TIMEOUT).expect("the browser answers");
        if message["id"] == self.sent {
            return Some(message);
        }
        if let Some(method) = message["method"].as_str() {
            self.events.push((method.to_owned(), message["params"].take()));
        }
        None
    }
}

impl Drop for Browser {
    fn drop(&mut self) {
        // Closing ends the browser with all its processes. Killing would end only the first one.
        self.session = None;
        let close = json!({"id": 0, "method": "Browser.close"});
        if self.commands.write_all(format!("{close}\0").as_bytes()).is_err() {
            let _ = self.child.kill();
        }
        let _ = self.child.wait();
    }
}

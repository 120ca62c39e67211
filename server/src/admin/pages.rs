//! Routes the URL paths of the admin server.
//!
//! **Not here**: the output of the commands (`super::commands`), HTTP ([`super::http`]).

use super::command_table::COMMANDS;
use super::http::Response;
use super::overview::Overview;
use super::report::{Extra, ServerInfo, ServerReport};
use super::status::{self, Readings};
use super::{commands, prometheus};
use maud::html;

const HTML: &str = "text/html; charset=utf-8";

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Page {
    /// The list of commands, which are below this path.
    Commands(String),
    /// The response to a command.
    Command(String),
    Metrics,
    /// How the server does, for people.
    Status,
}

impl Page {
    /// The page at `path`. `None` if there is none. The commands are below `command_path`.
    pub(crate) fn find(path: &str, command_path: &str) -> Option<Page> {
        match path {
            "/metrics" => return Some(Page::Metrics),
            "/" => return Some(Page::Status),
            _ => {}
        }
        match path.strip_prefix(command_path)?.strip_prefix('/') {
            Some("") => Some(Page::Commands(command_path.to_owned())),
            Some(name) => Some(Page::Command(name.to_owned())),
            None => (path == command_path).then(|| Page::Commands(path.to_owned())),
        }
    }

    /// The four-letter word that says the same, if there is one.
    pub(crate) fn word(&self) -> Option<&'static str> {
        if let Page::Command(name) = self { commands::word_of(name) } else { None }
    }

    /// What the page orders together with the reports.
    pub(crate) fn extras(&self) -> &'static [Extra] {
        self.word().map_or(&[], Extra::of)
    }

    /// The response for a page that is not streamed.
    pub(crate) fn response(
        &self,
        info: &ServerInfo,
        report: &ServerReport,
        overview: &Overview,
        readings: &Readings,
    ) -> Response {
        match self {
            Page::Command(name) => Response::ok("application/json", commands::answer(name, info, report)),
            Page::Metrics => Response::ok(prometheus::CONTENT_TYPE, prometheus::exposition(info, report)),
            Page::Status => Response::ok(HTML, status::page(info, report, overview, readings)),
            Page::Commands(path) => {
                let names = COMMANDS.iter().map(|command| command.name);
                let links = html! { @for name in names { a href={ (path) "/" (name) } { (name) } br; } };
                Response::ok(HTML, links.into_string())
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pages_are_found_by_their_paths() {
        let list = Some(Page::Commands("/commands".to_owned()));
        assert_eq!([Page::find("/commands", "/commands"), Page::find("/commands/", "/commands")], [list.clone(), list]);
        assert_eq!(Page::find("/commands/stat", "/commands"), Some(Page::Command("stat".to_owned())));
        assert_eq!([Page::find("/stat", "/commands"), Page::find("/commandsx", "/commands")], [None, None]);
        assert_eq!(Page::find("/stat", ""), Some(Page::Command("stat".to_owned())));
        assert_eq!([Page::find("/", ""), Page::find("/metrics", "")], [Some(Page::Status), Some(Page::Metrics)]);
    }
}

//! The value of a shell variable, as far as it can be known without executing a script.
//!
//! **Invariant**: a word that may or may not be there, or that has a part which is not known, contains a marker.

use std::rc::Rc;

/// Marks text that is missing, such as a variable that is not set, or a word that depends on a condition.
pub(in crate::config) const UNKNOWN: char = '\u{e000}';
/// Stands for the output of a command.
pub(in crate::config) const OUTPUT: char = '\u{e001}';

/// Where something is written: `FILE:LINE`, or `$NAME` for the environment.
pub(in crate::config) type Location = Rc<str>;

/// A text in which each character knows where it was written.
#[derive(Clone, Debug, Default)]
pub(in crate::config) struct Value(pub(super) Vec<(char, Location)>);

/// One argument of a program.
#[derive(Debug)]
pub(in crate::config) struct Word {
    pub(in crate::config) text: String,
    /// Where it begins.
    pub(in crate::config) location: Location,
    /// Where its first marker comes from, if it has one.
    pub(in crate::config) doubt: Option<Location>,
}

fn is_marker(c: char) -> bool {
    c == UNKNOWN || c == OUTPUT
}

impl Value {
    pub(in crate::config) fn new(text: &str, location: &Location) -> Value {
        Value(text.chars().map(|c| (c, location.clone())).collect())
    }

    pub(super) fn text(&self) -> String {
        self.0.iter().map(|(c, _)| c).collect()
    }

    /// The words into which it is split. The shell ignores quotes in a value, and the JVM `honours_quotes` in its own
    /// variables. An unset variable before a word is left out.
    pub(in crate::config) fn words(&self, honours_quotes: bool) -> Vec<Word> {
        let mut words = Vec::new();
        let mut quote = None;
        let mut is_in_word = false;

        for (c, location) in &self.0 {
            match (*c, quote) {
                (c, Some(open)) if c == open => quote = None,
                ('"' | '\'', None) if honours_quotes => quote = Some(*c),
                (c, None) if c.is_ascii_whitespace() => is_in_word = false,
                (UNKNOWN, _) if !is_in_word => {}
                (c, _) => {
                    if !is_in_word {
                        is_in_word = true;
                        words.push(Word { text: String::new(), location: location.clone(), doubt: None });
                    }
                    let word = words.last_mut().expect("a word has begun");
                    word.text.push(c);
                    if is_marker(c) && word.doubt.is_none() {
                        word.doubt = Some(location.clone());
                    }
                }
            }
        }
        words
    }

    /// Where the unset variables are that [`Value::words`] leaves out. Each may stand for any number of words.
    pub(in crate::config) fn unset_variables(&self) -> impl Iterator<Item = Location> {
        let starts = self.0.split(|(c, _)| c.is_ascii_whitespace()).filter_map(<[_]>::first);
        starts.filter(|(c, _)| *c == UNKNOWN).map(|(_, location)| location.clone())
    }

    /// Returns true if it may be empty or not.
    pub(super) fn is_uncertain(&self) -> bool {
        self.0.iter().any(|(c, _)| is_marker(*c)) && self.words(false).iter().all(|word| word.doubt.is_some())
    }

    /// The value after an assignment at `location` that may or may not happen. What `new` only adds to this value
    /// becomes doubtful. If it replaces this value, both do.
    pub(super) fn or(&self, new: &Value, location: &Location) -> Value {
        let doubted = |part: &[(char, Location)]| {
            let mut marked = Vec::new();
            for (nth, (c, own)) in part.iter().enumerate() {
                marked.push((*c, own.clone()));
                if !c.is_ascii_whitespace() && part.get(nth + 1).is_none_or(|(next, _)| next.is_ascii_whitespace()) {
                    marked.push((UNKNOWN, location.clone()));
                }
            }
            marked
        };

        let text = new.text();
        Value(match text.find(&self.text()).map(|at| text[..at].chars().count()) {
            Some(at) => [doubted(&new.0[..at]), self.0.clone(), doubted(&new.0[at + self.0.len()..])].concat(),
            None => [doubted(&self.0), vec![(' ', location.clone())], doubted(&new.0)].concat(),
        })
    }
}

//! The two ways in which a command fails, and their exit codes.

/// Why a command has failed, as one line.
#[derive(Debug)]
pub(crate) enum CommandError {
    /// The options or the input files are invalid, or they allow no verdict.
    Usage(String),
    /// A measurement has failed, or its result cannot be written.
    Failed(String),
}

impl CommandError {
    pub(crate) fn exit_code(&self) -> u8 {
        match self {
            CommandError::Usage(_) => 2,
            CommandError::Failed(_) => 1,
        }
    }

    pub(crate) fn message(&self) -> &str {
        let (CommandError::Usage(message) | CommandError::Failed(message)) = self;
        message
    }
}

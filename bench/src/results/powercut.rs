//! The verdict of a power-loss test.

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Verdict {
    /// Number of writes that the witness has recorded.
    pub(crate) recorded: u64,
    /// Number of those that must be there.
    pub(crate) checked: u64,
    /// Those of which nothing is there.
    pub(crate) gone: u64,
    /// Those of which a part is there.
    pub(crate) torn: u64,
    /// How many of both are out of order.
    pub(crate) disordered: u64,
    pub(crate) first: Option<u64>,
}

impl Verdict {
    /// Returns true if all writes that must be there are there.
    pub(crate) fn is_good(&self) -> bool {
        self.first.is_none()
    }

    /// The lines for the user, the verdict first. `mode` is how the run has written.
    pub(crate) fn text(&self, mode: &str) -> String {
        let Verdict { recorded, checked, gone, torn, disordered, first } = self;
        let part = if checked < recorded { format!("; the most recent of {recorded}") } else { String::new() };
        let Some(first) = first else {
            return format!(
                "KEPT    {checked} of {checked} acknowledged writes survived ({mode}{part})\n        \
                 One power cut proves little: repeat the test several times\n"
            );
        };

        let why = if mode.ends_with("/none") {
            "this is to be expected without a sync, and confirms that the power cut was real"
        } else {
            "the storage stack acknowledges writes before they are durable. A server on this disk can lose data"
        };
        format!(
            "LOST    {} of {checked} acknowledged writes: {gone} are missing, {torn} are torn, {disordered} of these \
             are out of order ({mode}{part})\n        The first lost write is number {first}: {why}\n",
            gone + torn
        )
    }
}

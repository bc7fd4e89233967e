//! The concise mode of `causeway run` and `attach`, which leaves the screen to the program's own log.
//!
//! | method | in concise mode | otherwise |
//! |---|---|---|
//! | [`Output::say`] | printed | printed |
//! | [`Output::advise`] | held back until [`Output::release_advice`], which a failed task calls for | printed |
//! | [`Output::detail`] | dropped | printed |
//!
//! The mode belongs to the command's asynchronous task, because the fields of [`Output`] are released.

use super::{Format, Output};
use std::cell::RefCell;

tokio::task_local! {
    /// The advice that is held back. `None` once the command has left the concise mode.
    static HELD_ADVICE: RefCell<Option<Vec<String>>>;
}

impl Output {
    /// Runs `command` in concise mode, unless the user has asked for more with `-v` or `-o wide`.
    pub(crate) async fn concisely<T>(&self, is_verbose: bool, command: impl Future<Output = T>) -> T {
        let is_concise = !is_verbose && self.format != Format::Wide;
        HELD_ADVICE.scope(RefCell::new(is_concise.then(Vec::new)), command).await
    }

    pub(crate) fn is_concise(&self) -> bool {
        HELD_ADVICE.try_with(|held| held.borrow().is_some()).unwrap_or(false)
    }

    /// Prints a message that a successful run can do without, and that explains no failure.
    pub(crate) fn detail(&self, text: impl AsRef<str>) {
        if !self.is_concise() {
            self.say(text);
        }
    }

    /// Prints a message that may explain a failure.
    pub(crate) fn advise(&self, text: impl AsRef<str>) {
        if self.is_concise() {
            HELD_ADVICE.with(|held| held.borrow_mut().get_or_insert_default().push(text.as_ref().to_owned()));
        } else {
            self.say(text);
        }
    }

    /// Prints the advice that was held back, and leaves the concise mode.
    pub(crate) fn release_advice(&self) {
        let held = HELD_ADVICE.try_with(RefCell::take).ok().flatten();

        for text in held.unwrap_or_default() {
            self.say(text);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn output(format: Format) -> Output {
        Output { format, quiet: true, color: false, columns: Vec::new(), now: jiff::Timestamp::UNIX_EPOCH }
    }

    #[tokio::test]
    async fn only_advice_is_held_back_and_releasing_it_ends_the_mode() {
        let output = output(Format::Table);
        let command = async {
            output.detail("detail");
            output.advise("advice");
            assert_eq!(HELD_ADVICE.with(|held| held.borrow().clone()), Some(vec!["advice".to_owned()]));

            output.release_advice();
            assert!(!output.is_concise());
        };

        output.concisely(false, command).await;
    }

    #[tokio::test]
    async fn other_commands_and_those_that_ask_for_more_are_not_concise() {
        let table = output(Format::Table);
        let wide = output(Format::Wide);

        assert!(!table.is_concise());
        assert!(table.concisely(false, async { table.is_concise() }).await);
        assert!(!table.concisely(true, async { table.is_concise() }).await);
        assert!(!wide.concisely(false, async { wide.is_concise() }).await);
    }
}

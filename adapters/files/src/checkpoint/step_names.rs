//! Recognises the *steps* of a checkpoint folder by their names: `checkpoint-300/` (Transformers), `iter_0000300/`
//! (Megatron), `global_step300/` (DeepSpeed), `300/` (Orbax) and `epoch=2-step=300.ckpt` (Lightning).

use crate::ranks::series_of;
use std::path::Path;

pub(super) const STEP_WORDS: [&str; 4] = ["step", "epoch", "iter", "iteration"];
/// In the name of a file, the number after these is often a rank's.
pub(super) const FOLDER_WORDS: [&str; 2] = ["checkpoint", "ckpt"];

/// Where a step stands among the program's other saves.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct StepName {
    /// Steps of one series follow each other. All step files of a folder are in one series.
    pub series: String,
    /// The numbers of the folders above it, and then its own.
    pub order: Vec<u64>,
}

/// Each number in `text`, with the word before it.
fn numbers(text: &str) -> impl Iterator<Item = (&str, u64)> {
    text.split_inclusive(|c: char| !c.is_ascii_digit())
        .scan(0, move |offset, piece| {
            let before = &text[..*offset];
            *offset += piece.len();
            Some((before, piece))
        })
        .filter_map(|(before, piece)| {
            let number = piece.trim_end_matches(|c: char| !c.is_ascii_digit()).parse().ok()?;
            let word = before.trim_end_matches(['-', '_', '=']).rsplit(|c: char| !c.is_ascii_alphabetic()).next()?;
            Some((word, number))
        })
}

impl StepName {
    /// `None` unless the last name of `path` is a step's.
    pub fn of(path: &Path, is_folder: bool) -> Option<Self> {
        let name = path.file_name()?.to_str()?;
        let is_step_word = |word: &str| STEP_WORDS.contains(&word) || (is_folder && FOLDER_WORDS.contains(&word));
        let mut own: Vec<u64> = numbers(name).filter(|(word, _)| is_step_word(word)).map(|(_, it)| it).collect();
        if is_folder && own.is_empty() {
            own.extend(name.parse::<u64>().ok());
        }
        if own.is_empty() {
            return None;
        }

        let parent = path.parent()?;
        let series = if is_folder { series_of(path) } else { series_of(parent) + "/*" };
        let order = numbers(&parent.to_string_lossy()).map(|(_, number)| number).chain(own).collect();
        Some(Self { series, order })
    }

    pub fn follows(&self, other: &Self) -> bool {
        self.series == other.series && self.order > other.order
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn steps_are_recognised_and_ranks_are_not() {
        let order = |path: &str| StepName::of(Path::new(path), !path.contains('.')).map(|step| step.order);
        for path in ["checkpoint-300", "iter_0000300", "global_step300", "300", "model_step300.bin"] {
            assert_eq!(order(path), Some(vec![300]), "{path}");
        }
        assert_eq!(order("version_1/epoch=2-step=300.ckpt"), Some(vec![1, 2, 300]));

        for path in ["mp_rank_00", "trial-3", "ckpt_8.pt", "step", "é-3"] {
            assert_eq!(order(path), None, "{path}");
        }
    }
}

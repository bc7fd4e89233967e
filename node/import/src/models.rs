//! Finds the one chip or CPU in the dictionary that a name in a table means.

use crate::quote;
use crate::values::normalize;
use cpi::dictionary::{Chip, ChipName, Dictionary};
use cpi::resource::{ChipKind, ChipModel};

/// A model that a name refers to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Match {
    /// Its code and kind.
    pub model: ChipModel,
    /// What was assumed to choose it.
    pub note: Option<String>,
}

/// The dictionary's models, and those of the newest built-in release, so that a name means the same before and after
/// an upgrade.
pub struct Models(Vec<Chip>);

fn found(chip: &Chip, note: Option<String>) -> Match {
    Match { model: ChipModel { model: chip.code.code.clone(), kind: chip.kind }, note }
}

fn list(chips: &[&Chip]) -> String {
    let names = chips.iter().take(6).map(|chip| format!("{} ({})", chip.code.name, chip.code.code));
    names.collect::<Vec<_>>().join(", ")
}

impl Models {
    /// Collects the models.
    pub fn new(dictionary: &Dictionary) -> Self {
        let latest = Dictionary::latest();
        let newer = latest.chips.iter().filter(|chip| dictionary.chips.get(&chip.code.code).is_none());
        Self(dictionary.chips.iter().chain(newer).cloned().collect())
    }

    /// Finds an accelerator by its code or by a name such as `A100-80G` or `昇腾910B3`.
    pub fn chip(&self, text: &str) -> Result<Match, String> {
        self.find(text, false)
    }

    /// Finds a CPU by its code or by a name such as `EPYC 9654`.
    pub fn cpu(&self, text: &str) -> Result<Match, String> {
        self.find(text, true)
    }

    fn named(&self, text: &str, is_cpu: bool) -> Vec<&Chip> {
        let name = ChipName::new(text);
        self.0.iter().filter(|chip| (chip.kind == ChipKind::Cpu) == is_cpu && name.matches(chip)).collect()
    }

    fn find(&self, text: &str, is_cpu: bool) -> Result<Match, String> {
        // A CPU's own name ends with its frequency.
        let name = normalize(text.split('@').next().unwrap_or_default()).to_uppercase();
        let chips = self.named(&name, is_cpu);
        let only = |test: &dyn Fn(&str) -> bool| {
            let mut passing = chips.iter().filter(|chip| test(&chip.code.name.to_uppercase()));
            passing.next().filter(|_| passing.next().is_none()).copied()
        };
        // A `K100` is the model of that name, not the `K100_AI`.
        let is_whole =
            |own: &str| own.rsplit(' ').next().is_some_and(|last| !last.ends_with("GB") && name.ends_with(last));
        if let Some(chip) = only(&|_| true).or_else(|| only(&is_whole)) {
            return Ok(found(chip, None));
        }
        let has_size = name.as_bytes().windows(2).any(|pair| pair[0].is_ascii_digit() && pair[1] == b'G');
        if let Some(chip) = only(&|own| own.contains("SXM")).filter(|_| has_size || name.ends_with(" GB")) {
            let note = format!("read {} as {}; name the form factor if it is another", quote(text), list(&[chip]));
            return Ok(found(chip, Some(note)));
        }
        if !chips.is_empty() {
            return Err(format!("{} is ambiguous: write one of {}", quote(text), list(&chips)));
        }
        let words = name.split(|c: char| !c.is_ascii_alphanumeric()).filter(|word| !word.is_empty()).take(8);
        Err(match words.map(|word| self.named(word, is_cpu)).find(|similar| !similar.is_empty()) {
            Some(similar) => format!("{} is not an exact model: did you mean {}?", quote(text), list(&similar)),
            None if is_cpu => format!("{} is not a CPU in the dictionary", quote(text)),
            None => {
                format!("{} is not in `causeway dict get chips`: write GENGPU or GENNPU for other models", quote(text))
            }
        })
    }
}

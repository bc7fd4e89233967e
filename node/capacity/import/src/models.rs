//! Finds the one chip or CPU in the dictionary that a name in a table means.

use crate::quote;
use crate::values::normalize;
use cpi::dictionary::{Chip, ChipName, Dictionary};
use cpi::resource::{ChipKind, ChipModel};

/// Sellers' words that the dictionary does not know, and what they mean. HGX and DGX boards carry SXM modules.
#[rustfmt::skip]
const ALIASES: &[(&str, &str)] = &[
    ("HGX", " SXM "), ("DGX", " SXM "), ("NVLINK", " "), ("NVSWITCH", " "), ("TENSOR CORE", " "), ("PCI-E", "PCIE"),
    ("V100M16", "V100 16GB"), ("V100M32", "V100 32GB"), ("NV ", "NVIDIA "), ("显存", " "), ("显卡", " "), ("加速卡", " "),
    ("模组", " "), ("涡轮", " "), ("版", " "),
];

/// Parts of names that show a chip's kind. Other chips are taken for GPUs.
const KINDS: &[(ChipKind, &str)] =
    &[(ChipKind::Npu, "NPU ASCEND 昇腾 ATLAS MLU 思元 寒武纪"), (ChipKind::Dcu, "DCU 海光"), (ChipKind::Tpu, "TPU")];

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

fn aliased(name: &str) -> String {
    ALIASES.iter().fold(name.to_owned(), |name, (from, to)| name.replace(from, to)).trim().to_owned()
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

    /// Finds an accelerator. A model that the dictionary lacks becomes the generic one of its kind, with a note.
    pub(crate) fn chip_or_generic(&self, text: &str, header: &str) -> Result<Match, String> {
        let why = match self.chip(text) {
            Ok(found) => return Ok(found),
            Err(why) => why,
        };
        let name = text.to_uppercase();
        let is_size = |word: &str| word.trim_end_matches(['G', 'B']).parse::<u8>().is_ok() && word.contains('G');
        let has_number = name.split([' ', '-']).any(|word| word.contains(char::is_numeric) && !is_size(word));
        let is_one = name.len() <= 60 && !name.contains(['+', '/', ',', '、', '或', '*', '×', '卡', '张', '块']);
        let is_known = || !self.named(&name, false).is_empty() || !self.named(&aliased(&name), false).is_empty();
        if !has_number || !is_one || !name.contains(char::is_alphabetic) || is_known() {
            return Err(format!("{why}; to replace it in every row, use --map 'OLD=NEW'"));
        }
        let words = format!("{name} {}", header.to_uppercase());
        let kind = KINDS.iter().find(|(_, parts)| parts.split(' ').any(|part| words.contains(part)));
        let kind = kind.map_or(ChipKind::Gpu, |(kind, _)| *kind);
        let model = cpi::dictionary::generic_model(kind);
        let note = format!(
            "{} is not in the dictionary, so it is offered as {model}; if it is in `causeway dict get chips`, use \
             --map 'OLD=CODE'",
            quote(text)
        );
        Ok(Match { model: ChipModel { model, kind }, note: Some(note) })
    }

    fn named(&self, text: &str, is_cpu: bool) -> Vec<&Chip> {
        let name = ChipName::new(text);
        self.0.iter().filter(|chip| (chip.kind == ChipKind::Cpu) == is_cpu && name.matches(chip)).collect()
    }

    fn find(&self, text: &str, is_cpu: bool) -> Result<Match, String> {
        // A CPU's own name ends with its frequency.
        let mut name = normalize(text.split('@').next().unwrap_or_default()).to_uppercase();
        let mut chips = self.named(&name, is_cpu);
        if chips.is_empty() && !is_cpu {
            name = aliased(&name);
            chips = self.named(&name, is_cpu);
        }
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

/// Separates the count, in thousandths, from a model: `8*A100`, `8x A100`, `8卡A100`, `A100 × 8`, `A100 (8卡)`.
pub(crate) fn split_count(text: &str) -> (&str, Option<u64>) {
    const COUNTERS: [char; 5] = ['卡', '张', '块', '颗', '片'];
    let leading = text.split_once(|c| "*×xX".contains(c) || COUNTERS.contains(&c));
    let leading = leading.map(|(count, model)| (model.trim_start_matches(['卡', '*', '×', ' ']), count));
    let counted = text.trim_end_matches(')');
    let worded = counted.rsplit_once([' ', '(']).filter(|_| counted.ends_with(COUNTERS));
    let trailing = text.rsplit_once(['*', '×']).or(text.rsplit_once(" x")).or(worded);
    // `H100x8`, but not `MLU370-X8`.
    let joined = text.rsplit_once('x').filter(|(model, _)| model.ends_with(|c: char| c.is_ascii_digit() || c == 'G'));
    let count = |(model, count): (&'_ str, &str)| {
        crate::values::milli(count).ok().filter(|milli| *milli <= 64_000 && !model.is_empty())
    };
    let found = [leading, trailing, joined].into_iter().flatten().find_map(|parts| Some((parts.0, count(parts)?)));
    found.map_or((text, None), |(model, milli)| (model.trim(), Some(milli)))
}

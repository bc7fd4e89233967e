//! Finds a chip or CPU in the dictionary by the name that people use for it.

use crate::quote;
use crate::values::normalize;
use cpi::dictionary::{Chip, Dictionary};
use cpi::resource::{ChipKind, ChipModel};

#[rustfmt::skip]
const TRANSLATIONS: &[(&str, &str)] = &[
    ("英伟达", " NVIDIA "), ("英特尔", " INTEL "), ("至强", " XEON "), ("铂金", " PLATINUM "), ("金牌", " GOLD "),
    ("霄龙", " EPYC "), ("华为", " HUAWEI "), ("昇腾", " ASCEND "), ("鲲鹏", " KUNPENG "), ("海光", " HYGON "),
    ("寒武纪", " CAMBRICON "), ("思元", " MLU"), ("昆仑芯", " KUNLUNXIN "), ("飞腾", " PHYTIUM "), ("壁仞", " BIREN "),
    ("沐曦", " METAX "), ("燧原", " ENFLAME "), ("摩尔线程", " MOORE THREADS "), ("PCI-E", "PCIE"),
];
const FILLER: &[&str] = &["R", "TM", "CPU", "GPU", "NPU", "PROCESSOR", "TESLA", "HBM2", "HBM2E", "HBM3"];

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
pub struct Models(Vec<Model>);

struct Model {
    chip: Chip,
    /// The words of its vendor and name.
    words: Vec<String>,
}

fn words(text: &str) -> Vec<String> {
    // A CPU's own name ends with its frequency.
    let text = normalize(text.split('@').next().unwrap_or_default()).to_uppercase();
    let text = TRANSLATIONS.iter().fold(text, |text, (from, to)| text.replace(from, to));
    // Join `80 GB`, but not `NVIDIA GB200`.
    let text = format!("{text} ").replace(" GB ", "GB ");
    let words = text.split(|c: char| !c.is_alphanumeric() && c != '+');
    words.filter(|word| !word.is_empty() && !FILLER.contains(word)).map(str::to_owned).collect()
}

/// The number in a word such as `80G` or `80GB`.
fn gigabytes(word: &str) -> Option<u64> {
    word.strip_suffix("GB").or(word.strip_suffix('G'))?.parse().ok()
}

impl Model {
    fn has(&self, word: &str) -> bool {
        if let Some(size) = gigabytes(word) {
            let stated = self.words.iter().find_map(|own| gigabytes(own));
            let known = self.chip.memory_bytes.into_iter().flat_map(|bytes| [bytes >> 30, bytes / 1_000_000_000]);
            return stated.into_iter().chain(known).any(|own| own == size);
        }
        self.words.iter().any(|own| own == word || word == "SXM" && own.starts_with(word))
            || self.words.windows(2).any(|pair| word.strip_prefix(pair[0].as_str()) == Some(pair[1].as_str()))
    }

    fn found(&self, note: Option<String>) -> Match {
        Match { model: ChipModel { model: self.chip.code.code.clone(), kind: self.chip.kind }, note }
    }
}

fn list(models: &[&Model]) -> String {
    let names = models.iter().take(6).map(|model| format!("{} ({})", model.chip.code.name, model.chip.code.code));
    names.collect::<Vec<_>>().join(", ")
}

impl Models {
    /// Indexes the models.
    pub fn new(dictionary: &Dictionary) -> Self {
        let latest = Dictionary::latest();
        let newer = latest.chips.iter().filter(|chip| dictionary.chips.get(&chip.code.code).is_none());
        let model =
            |chip: &Chip| Model { words: words(&format!("{} {}", chip.vendor, chip.code.name)), chip: chip.clone() };
        Self(dictionary.chips.iter().chain(newer).map(model).collect())
    }

    /// Finds an accelerator by its code or by a name such as `A100-80G` or `昇腾910B3`.
    pub fn chip(&self, text: &str) -> Result<Match, String> {
        self.find(text, false)
    }

    /// Finds a CPU by its code or by a name such as `EPYC 9654`.
    pub fn cpu(&self, text: &str) -> Result<Match, String> {
        self.find(text, true)
    }

    fn find(&self, text: &str, is_cpu: bool) -> Result<Match, String> {
        let asked = if text.len() > 200 { Vec::new() } else { words(text) };
        let all = || self.0.iter().filter(move |model| (model.chip.kind == ChipKind::Cpu) == is_cpu);
        let code = asked.concat();
        if let Some(model) = all().find(|model| model.chip.code.code == code) {
            return Ok(model.found(None));
        }
        // A vendor, a memory size or a form factor alone names no model.
        let is_number = |word: &&String| {
            word.contains(|c: char| c.is_ascii_digit()) && gigabytes(word).is_none() && !word.starts_with("SXM")
        };
        let number = asked.iter().find(is_number);
        let is_match = |model: &&Model| {
            asked.iter().all(|word| model.has(word)) && (number.is_some() || model.words.get(1) == asked.last())
        };
        let found: Vec<&Model> = all().filter(is_match).collect();
        let only = |test: &dyn Fn(&Model) -> bool| match found.iter().filter(|model| test(model)).collect::<Vec<_>>()[..]
        {
            [model] => Some(*model),
            _ => None,
        };
        if let Some(model) = only(&|_| true).or_else(|| only(&|model| model.words.last() == number)) {
            return Ok(model.found(None));
        }
        if asked.iter().any(|word| gigabytes(word).is_some())
            && let Some(model) = only(&|model| model.has("SXM"))
        {
            let note = format!("read {} as {}; name the form factor if it is another", quote(text), list(&[model]));
            return Ok(model.found(Some(note)));
        }
        if !found.is_empty() {
            return Err(format!("{} is ambiguous: write one of {}", quote(text), list(&found)));
        }
        let is_similar =
            |model: &&Model| number.is_some_and(|word| model.words.iter().any(|own| own.starts_with(word)));
        Err(match all().filter(is_similar).collect::<Vec<_>>()[..] {
            [] if is_cpu => format!("{} is not a CPU in the dictionary", quote(text)),
            [] => {
                format!("{} is not in `causeway dict get chips`: write GENGPU or GENNPU for other models", quote(text))
            }
            ref similar => format!("{} is not an exact model: did you mean {}?", quote(text), list(similar)),
        })
    }
}

//! Recognises chips by the names that people type and that tools print.
//!
//! A name matches a chip if it consists only of that chip's words (vendor, model, form factor, memory size) and
//! includes its model number. Case, order and punctuation do not matter. The words come from the dictionary, so chips
//! that a federation publishes are recognised too. Other spellings are listed here, because releases are immutable.

use super::{Chip, Dictionary};

/// Longer texts name no chip.
const NAME_BYTES_MAX: usize = 200;

#[rustfmt::skip]
const TRANSLATIONS: &[(&str, &str)] = &[
    ("英伟达", "NVIDIA"), ("英特尔", "INTEL"), ("至强", "XEON"), ("铂金", "PLATINUM"), ("金牌", "GOLD"), ("霄龙", "EPYC"),
    ("华为", "HUAWEI"), ("昇腾", "ASCEND"), ("鲲鹏", "KUNPENG"), ("海光", "HYGON"), ("寒武纪", "CAMBRICON"),
    ("思元", "MLU"), ("昆仑芯", "KUNLUNXIN"), ("飞腾", "PHYTIUM"), ("壁仞", "BIREN"), ("沐曦", "METAX"),
    ("燧原", "ENFLAME"), ("摩尔线程", "MOORETHREADS"), ("(R)", ""), ("(TM)", ""),
];

/// Words that may accompany any model.
const FILLER: &[&str] = &["CPU", "GPU", "NPU", "PROCESSOR", "TESLA", "HBM2", "HBM2E", "OAM"];

/// Words that a name must have if the model's has them: an `RTX 6000` is not an `RTX 6000 Ada`.
const DISTINGUISHING: &[&str] = &["ADA", "PRO", "K100_AI"];

/// The same by code, for a variant whose family name has always meant another model.
const REQUIRED_WORDS: &[(&str, &[&str])] =
    &[("NVH20E141", &["H203E"]), ("NVH800P80", &["PCIE"]), ("HWA910B41", &["910B41"])];

/// More model numbers, by code.
const MORE_NUMBERS: &[(&str, &[&str])] = &[
    ("HWA310P", &["310P1", "310P3"]),
    ("HWA910A", &["910PROA", "910PROB", "910PREMIUMA"]),
    ("HWA910B1", &["910B"]),
    ("HWA910B2", &["910B", "910B2C"]),
    ("HWA910B3", &["910B"]),
    ("HWA910B4", &["910B"]),
    ("HWA910C", &["9109362", "9109372", "9109381", "9109382", "9109391", "9109392"]),
    ("NVH100N94", &["H100L"]),
    ("ITGAUDI2", &["HL225"]),
    ("ITGAUDI3", &["HL325", "HL325L"]),
    ("GGTPUV5E", &["V5LITE"]),
    ("NVGRACE", &["GRACE"]),
    ("AWTRN1", &["TRAINIUM"]),
    ("AMMI250X", &["MI250XMI250"]),
    ("AMMI250", &["MI250XMI250"]),
];

/// More words that tools print, by code.
const MORE_WORDS: &[(&str, &[&str])] = &[
    ("NVGH200", &["96GB", "120GB", "144G", "480GB"]),
    ("NVRTXP6000", &["SERVER", "WORKSTATION", "EDITION"]),
    ("AMMI250X", &["MCM", "AC", "MBA"]),
    ("AMMI250", &["MCM", "AC", "MBA"]),
    ("AMMI300X", &["VF", "O"]),
    ("AMMI325X", &["VF"]),
    ("NVA800P80", &["LC"]),
    ("GGTPUV4", &["PODSLICE"]),
    ("GGTPUV5E", &["PODSLICE", "DEVICE"]),
    ("GGTPUV5P", &["SLICE"]),
    ("GGTPUV6E", &["SLICE"]),
];

/// PCI ids that the releases lack, from the PCI ID repository.
const MORE_PCI_IDS: &[(&str, &str)] = &[
    ("NVA100P40", "10de:20b1"),
    ("NVA100P80", "10de:20b5"),
    ("NVA40", "10de:2235"),
    ("NVL40", "10de:26b5"),
    ("NVH200N141", "10de:233b"),
    ("NVGH200", "10de:2342"),
    ("NVRTX3090", "10de:2204"),
    ("NVRTX5090", "10de:2b85"),
    ("NVRTXA5000", "10de:2231"),
    ("NVRTXA6000", "10de:2230"),
    ("NVRTX6000ADA", "10de:26b1"),
    ("NVGB200", "10de:2941"),
    ("NVGB300", "10de:31c2"),
    ("AMMI250X", "1002:740c"),
    ("AMMI250", "1002:740c"),
    ("AMMI325X", "1002:74a5"),
];

impl Dictionary {
    /// Every model that `text` can mean, in dictionary order. Empty if the dictionary lacks the chip.
    ///
    /// `text` is a code, a common name (`a100-80gb`, `Ascend910B`), a product name (`NVIDIA A100-SXM4-80GB`) or a PCI id
    /// (`10de:20b2`). A family name (`A100`), or a PCI id that several models share, gives all of its models.
    pub fn recognise_chip(&self, text: &str) -> Vec<&Chip> {
        if let Some(chip) = self.chips.get(text) {
            return vec![chip];
        }
        let name = ChipName::new(text);
        self.chips.iter().filter(|chip| name.matches(chip)).collect()
    }

    /// The models whose number occurs in `text`, to suggest when [`Self::recognise_chip`] finds none: `A100-SXM4-64GB`
    /// gives the other A100s. If there are none, the models whose code is one typing error away.
    pub fn similar_chips(&self, text: &str) -> Vec<&Chip> {
        let words = text.split(|c: char| !c.is_alphanumeric()).take(8);
        let family = words.map(|word| self.recognise_chip(word)).find(|chips| !chips.is_empty());
        family.unwrap_or_else(|| {
            let name = ChipName::new(text).0;
            let is_typo = |code: &str| name.len() >= 6 && strsim::damerau_levenshtein(&name, code) == 1;
            self.chips.iter().filter(|chip| is_typo(&chip.code.code)).collect()
        })
    }
}

impl Chip {
    /// Every PCI id of this model, as `vendor:device` in lower-case hexadecimal.
    pub fn pci_ids(&self) -> impl Iterator<Item = &str> {
        let more = MORE_PCI_IDS.iter().filter(|(code, _)| *code == self.code.code).map(|(_, id)| *id);
        self.pci_id.as_deref().into_iter().chain(more)
    }
}

/// A chip's name in capitals, without punctuation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ChipName(String);

impl ChipName {
    /// Normalises a name.
    pub fn new(text: &str) -> Self {
        let text = if text.len() <= NAME_BYTES_MAX { text.to_uppercase() } else { String::new() };
        Self(compact(&TRANSLATIONS.iter().fold(text, |text, (from, to)| text.replace(from, to))))
    }

    /// Whether the name can mean this chip.
    pub fn matches(&self, chip: &Chip) -> bool {
        self.0 == chip.code.code || self.is_pci_id_of(chip) || Vocabulary::of(chip).spells(&self.0)
    }

    /// Also accepts OpenStack's `CUSTOM_PCI_10DE_20B2`, and `0x20B210DE` as `nvidia-smi` prints it.
    fn is_pci_id_of(&self, chip: &Chip) -> bool {
        let name = self.0.trim_start_matches("CUSTOMPCI").replace("0X", "");
        chip.pci_ids().filter_map(|id| id.split_once(':')).any(|(vendor, device)| {
            name.eq_ignore_ascii_case(&format!("{vendor}{device}"))
                || name.eq_ignore_ascii_case(&format!("{device}{vendor}"))
        })
    }
}

fn compact(text: &str) -> String {
    text.chars().filter(|c| c.is_alphanumeric()).collect()
}

fn has_digit(word: &str) -> bool {
    word.contains(|c: char| c.is_ascii_digit())
}

/// The words of one chip.
struct Vocabulary {
    /// Model numbers. A name needs one of them.
    numbers: Vec<String>,
    /// Words that a name needs all of.
    required: Vec<String>,
    optional: Vec<String>,
}

impl Vocabulary {
    fn of(chip: &Chip) -> Self {
        let more = |table: &[(&str, &[&str])]| -> Vec<String> {
            let rows = table.iter().filter(|(code, _)| *code == chip.code.code);
            rows.flat_map(|(_, words)| words.iter().map(|word| (*word).to_owned())).collect()
        };
        let mut all = Self { numbers: more(MORE_NUMBERS), required: more(REQUIRED_WORDS), optional: more(MORE_WORDS) };
        all.optional.extend(FILLER.iter().map(|word| (*word).to_owned()));
        all.optional.extend(chip.vendor.to_uppercase().split(' ').map(compact));
        let name = chip.code.name.to_uppercase();
        let mut previous = String::new();
        for word in name.split(' ') {
            if DISTINGUISHING.contains(&word) {
                all.required.push(compact(word));
            }
            all.add(word, &previous);
            previous = compact(word);
        }
        // The PCIe card of the H100 has HBM2e, so `H100 80GB HBM3` is the SXM module.
        if !name.contains("PCIE") {
            all.optional.extend(["HBM3".to_owned(), "HBM3E".to_owned()]);
        }
        for size in chip.memory_bytes.into_iter().flat_map(|bytes| [bytes >> 30, bytes / 1_000_000_000]) {
            all.add(&format!("{size}GB"), "");
        }
        all
    }

    fn add(&mut self, word: &str, previous: &str) {
        let whole = compact(word);
        let is_number = |text: &str| text.bytes().all(|byte| byte.is_ascii_digit());
        if let Some(size) = whole.strip_suffix("GB").filter(|size| is_number(size)) {
            self.optional.extend([format!("{size}G"), format!("{size}GIB")]);
        } else if whole.starts_with("SXM") {
            self.optional.push("SXM".to_owned());
        } else if is_number(&whole) && whole.len() < 4 {
            // `Gaudi 2`: the number alone names nothing.
            self.numbers.push(format!("{previous}{whole}"));
        } else if has_digit(&whole) {
            // `MLU370-X8` is also called `MLU370`, but `BI-V100` is not a `V100`.
            self.numbers.extend(word.split(['-', '_']).next().filter(|first| has_digit(first)).map(compact));
            self.numbers.push(whole.clone());
        }
        self.optional.push(whole);
    }

    /// Whether `name` is a concatenation of these words that includes a model number.
    fn spells(&self, name: &str) -> bool {
        // For each offset that a sequence of words reaches: whether such a sequence includes a number.
        let mut reached: Vec<Option<bool>> = vec![None; name.len() + 1];
        reached[0] = Some(false);
        for start in 0..name.len() {
            let Some(has_number) = reached[start] else { continue };
            let words = self.numbers.iter().map(|word| (word, true));
            for (word, has_number) in words.chain(self.optional.iter().map(|word| (word, has_number))) {
                if !word.is_empty() && name.as_bytes()[start..].starts_with(word.as_bytes()) {
                    let end = start + word.len();
                    reached[end] = reached[end].max(Some(has_number));
                }
            }
        }
        reached[name.len()] == Some(true) && self.required.iter().all(|word| name.contains(word.as_str()))
    }
}

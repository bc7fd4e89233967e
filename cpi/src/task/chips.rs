//! The short form of a request for chips (`A100:8`), and the replacement of common names with dictionary codes.

use super::{ChipRequest, TaskDocument};
use crate::dictionary::Dictionary;
use crate::resource::ChipKind;
use crate::units::Decimal;

impl ChipRequest {
    /// Parses `MODEL:COUNT`, `MODEL` (one chip) or `COUNT` (GPUs of any model). The model may be a kind (`NPU:2`), and
    /// the count a fraction (`0.5`). Slurm's `gpu:a100:8`, `8xA100` and `A100x8` are accepted too. A memory size
    /// in place of the model (`80GB:8`, `NPU:64GB:8`) means any model with at least that much.
    ///
    /// # Errors
    /// A message for the user. Validation checks the model against the dictionary.
    pub fn parse(text: &str) -> Result<Self, String> {
        let text = text.trim();
        let shown: String = text.chars().take(40).collect();
        let invalid = || format!("{shown:?} is not a request for chips: write MODEL:COUNT, as in A100:8, or a count");
        let is_count = |part: &str| Decimal::parse(part.trim()).is_some();
        let kind_of = |name: &str| ChipKind::from_code(&name.trim().to_ascii_uppercase());
        let is_model = |name: &str| !Dictionary::latest().recognise_chip(name).is_empty();

        // A federation's own models are not known here, so their form distinguishes them from counts.
        let is_code = |name: &str| {
            let is_plain = name.bytes().all(|byte| byte.is_ascii_uppercase() || byte.is_ascii_digit());
            is_plain && name.len() >= 4 && name.starts_with(|c: char| c.is_ascii_uppercase())
        };
        let is_hex = |part: &str| part.len() == 4 && part.bytes().all(|byte| byte.is_ascii_hexdigit());
        let is_pci_id = |vendor: &str, device: &str| {
            is_hex(vendor)
                && is_hex(device)
                && vendor.starts_with(['1', '8'])
                && (device.starts_with('0') || !is_count(device))
        };

        let (name, count) = match (text.rsplit_once(':'), text.split_once(['x', '×', '*'])) {
            (None, _) if is_count(text) && text.len() == 4 && !text.contains('.') && is_model(text) => {
                return Err(format!("{shown} could be a count or a model: write {shown}:1 for one chip of that model"));
            }
            (None, _) if is_count(text) => ("GPU", text),
            // The device part of a PCI id, such as 10de:2330, is not a count.
            (Some((vendor, device)), _) if vendor.len() == 4 && device.len() == 4 && is_model(text) => (text, "1"),
            (Some((vendor, device)), _) if is_pci_id(vendor, device) => (text, "1"),
            (Some((name, count)), _) if is_count(count) => (name, count),
            (Some((kind, _)), _) if kind_of(kind).is_some() => (text, "1"),
            (Some(_), _) => return Err(invalid()),
            (None, Some((count, name))) if is_count(count) => (name, count),
            (None, Some((name, count))) if is_count(count) && (is_model(name) || is_code(name)) && !is_model(text) => {
                (name, count)
            }
            (None, _) => (text, "1"),
        };
        let prefixed = name.split_once(':').and_then(|(kind, model)| Some((kind_of(kind)?, model)));
        let name = prefixed.map_or(name, |(_, model)| model).trim();
        let milli = Decimal::parse(count.trim()).and_then(|count| count.times(1000)).ok_or_else(invalid)?;
        if !name.starts_with(char::is_alphanumeric) {
            return Err(invalid());
        }
        let kind = kind_of(name);
        let count = u32::try_from(milli / 1000).ok().filter(|_| milli.is_multiple_of(1000));
        Ok(Self {
            model: kind.is_none().then(|| name.to_owned()),
            kind: kind.or(prefixed.map(|(kind, _)| kind).filter(|_| gigabytes(name).is_some())),
            count,
            milli: count.is_none().then_some(milli),
        })
    }

    /// The least memory of each chip in GB, if `model` is a size.
    pub(super) fn memory_gigabytes(&self) -> Option<u64> {
        gigabytes(self.model.as_deref()?)
    }

    /// The codes of the models that `model` can mean, of the requested kind. Empty without a `model`. A size means the
    /// models with at least that much memory, by default GPUs.
    pub fn models<'a>(&self, dictionary: &'a Dictionary) -> Vec<&'a str> {
        if let Some(least) = self.memory_gigabytes() {
            // Vendors write GB for both binary and decimal sizes.
            let nominal = |bytes: u64| if bytes.is_multiple_of(1 << 30) { bytes >> 30 } else { bytes / 1_000_000_000 };
            let of_kind = dictionary.chips.iter().filter(|chip| chip.kind == self.kind.unwrap_or(ChipKind::Gpu));
            let enough = of_kind.filter(|chip| chip.memory_bytes.is_some_and(|bytes| nominal(bytes) >= least));
            return enough.map(|chip| chip.code.code.as_str()).collect();
        }
        let chips = self.model.iter().flat_map(|model| dictionary.recognise_chip(model));
        chips
            .filter(|chip| self.kind.is_none_or(|kind| kind == chip.kind))
            .map(|chip| chip.code.code.as_str())
            .collect()
    }
}

/// Parses `80GB`, `80 GiB` or `80G`.
fn gigabytes(text: &str) -> Option<u64> {
    let text = text.to_ascii_uppercase();
    ["GB", "GIB", "G"].into_iter().find_map(|unit| text.strip_suffix(unit))?.trim().parse().ok()
}

/// Replaces each chip name that means exactly one model with that model's code. Family names, such as `A100`, stay.
pub fn resolve_chips(task: &mut TaskDocument, dictionary: &Dictionary) {
    let spec = &mut task.spec;
    let variants = spec.variants.iter_mut().map(|variant| &mut variant.resources);
    for chips in std::iter::once(&mut spec.resources).chain(variants).filter_map(|resources| resources.chips.as_mut()) {
        if let [code] = chips.models(dictionary)[..] {
            chips.model = Some(code.to_owned());
        }
    }
}

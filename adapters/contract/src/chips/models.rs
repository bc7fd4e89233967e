//! Resolves the models that an operator names in a configuration or a flag.
//!
//! A configuration is loaded before the federation's dictionary is known, and a successor's code usually resembles its
//! predecessor's. So loading ([`check_model`]) and resolving ([`model_code`]) never refuse a text for a resemblance.
//! Commands that can ask a node report it with [`suspect_model`].

use super::codes;
use crate::dictionary;
use cpi::dictionary::{Chip, Dictionary};
use cpi::resource::ChipKind;

/// The dictionary code that an override's value means. Text in the form of a code is accepted as it is, because the
/// federation may have that model or add it later.
pub fn model_code(text: &str) -> Result<String, String> {
    code_in(&dictionary::active(), text)
}

/// Fails if `text` cannot name one accelerator, whatever a federation adds to the dictionary.
pub fn check_model(text: &str) -> Result<(), String> {
    check_in(&dictionary::active(), text)
}

/// A message if the dictionary lacks `text`, and it is a name or resembles a known code.
pub fn suspect_model(text: &str) -> Option<String> {
    suspect_in(&dictionary::active(), text)
}

/// The chips that a federation has added with `name` as their Kubernetes resource or Slurm GRES type. Empty if a built-in
/// chip has that name too: `nvidia.com/gpu` says nothing about the model.
pub fn added_with_platform_name<'a>(dictionary: &'a Dictionary, name: &str) -> Vec<&'a Chip> {
    let has_name = |chip: &&Chip| {
        let gres_type = chip.platforms.slurm_gres.as_deref().and_then(|gres| gres.split(':').nth(1));
        let resources = chip.platforms.kubernetes.iter().map(String::as_str);
        resources.chain(gres_type).any(|own| own.eq_ignore_ascii_case(name))
    };
    let chips: Vec<&Chip> = dictionary.chips.iter().filter(has_name).collect();

    let built_in = Dictionary::latest();
    let is_shared = chips.iter().any(|chip| built_in.chips.get(&chip.code.code).is_some());
    if is_shared { Vec::new() } else { chips }
}

fn code_in(dictionary: &Dictionary, text: &str) -> Result<String, String> {
    match &dictionary.recognise_chip(text)[..] {
        [chip] if chip.kind == ChipKind::Cpu => Err(format!("{text:?} is a processor, not an accelerator")),
        [chip] => Ok(chip.code.code.clone()),
        [] if is_code(text) => Ok(text.to_owned()),
        [] => Err(unknown(dictionary, text)),
        several => Err(format!("{text:?} can be {}; name one", codes(several.iter().copied()))),
    }
}

fn check_in(dictionary: &Dictionary, text: &str) -> Result<(), String> {
    // A chip is recognised by its model number, so a name without a digit can never match.
    let has_number = text.contains(|c: char| c.is_ascii_digit());
    if has_number && dictionary.recognise_chip(text).is_empty() {
        return Ok(());
    }

    code_in(dictionary, text).map(drop)
}

fn suspect_in(dictionary: &Dictionary, text: &str) -> Option<String> {
    if !dictionary.recognise_chip(text).is_empty() {
        return None;
    }

    let is_own_code = is_code(text) && dictionary.similar_chips(text).is_empty();
    (!is_own_code).then(|| unknown(dictionary, text))
}

fn is_code(text: &str) -> bool {
    text.len() >= 4 && text.bytes().all(|byte| byte.is_ascii_uppercase() || byte.is_ascii_digit())
}

fn unknown(dictionary: &Dictionary, text: &str) -> String {
    let similar = dictionary.similar_chips(text);
    if similar.is_empty() {
        format!("{text:?} is not in the dictionary; `causeway dict get chips` lists the models")
    } else {
        format!("{text:?} is not in the dictionary; did you mean {}?", codes(similar))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::dictionary::tests::with_chip;

    #[test]
    fn a_code_that_resembles_another_is_accepted_and_suspect_until_it_is_published() {
        let built_in = Dictionary::latest();
        assert_eq!(code_in(&built_in, "MTS5000").unwrap(), "MTS5000");
        assert!(suspect_in(&built_in, "MTS5000").unwrap().contains("did you mean MTS4000?"));
        assert_eq!(suspect_in(&built_in, "ZZQUASAR"), None);

        let published = with_chip(&built_in, "MTS5000", "MTT S5000");
        assert_eq!(suspect_in(&published, "MTS5000"), None);
    }

    #[test]
    fn an_added_chip_is_found_by_the_platform_names_that_only_it_has() {
        let mut document = with_chip(&Dictionary::latest(), "ACQ7000", "Acme Q7000").to_document();
        let platforms = &mut document.chips.last_mut().unwrap().platforms;
        platforms.kubernetes = vec!["acme.example/quasar".to_owned(), "nvidia.com/gpu".to_owned()];
        platforms.slurm_gres = Some("gpu:quasar".to_owned());
        let published = Dictionary::from_document(document).unwrap();

        let found = |name| codes(added_with_platform_name(&published, name));
        assert_eq!([found("acme.example/quasar"), found("quasar")], ["ACQ7000"; 2]);
        assert_eq!([found("nvidia.com/gpu"), found("gpu")], [""; 2]);
    }

    #[test]
    fn a_name_that_only_the_federation_has_passes_loading_and_resolves_later() {
        let built_in = Dictionary::latest();
        assert_eq!(check_in(&built_in, "Acme Q7000"), Ok(()));
        assert!(code_in(&built_in, "Acme Q7000").is_err());

        let published = with_chip(&built_in, "ACQ7000", "Acme Q7000");
        assert_eq!(code_in(&published, "Acme Q7000").unwrap(), "ACQ7000");

        for text in ["fast", "A100", "EPYC 9654"] {
            assert!(check_in(&built_in, text).is_err(), "{text}");
        }
    }
}

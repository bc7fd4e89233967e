//! The newest built-in release, its generic chip codes, and the upgrade of a federation's dictionary to it.
//!
//! A registry always starts with release 1, in every version of Causeway. Later releases are published through its log,
//! so a replica needs no built-in copy of them.

use super::{Chip, Dictionary, ReleaseDocument};
use crate::resource::ChipKind;
use jiff::civil::Date;
use serde::Deserialize;
use std::sync::{Arc, OnceLock};

/// What release 2 appends to release 1.
const RELEASE_2: &str = include_str!("../../data/release-2-additions.json");
/// The chips that a federation lacks if an earlier program published its release 2.
const LATER: &str = include_str!("../../data/later-additions.json");

#[derive(Deserialize)]
struct Additions {
    issued: Date,
    chips: Vec<Chip>,
}

impl Additions {
    fn parse(text: &str) -> Self {
        serde_json::from_str(text).expect("the additions are tested to load")
    }
}

impl Chip {
    /// Whether earlier programs lacked this model, so that their configurations declare it as a generic one.
    pub fn was_generic(&self) -> bool {
        static CHIPS: OnceLock<Vec<Chip>> = OnceLock::new();
        CHIPS.get_or_init(|| Additions::parse(LATER).chips).iter().any(|chip| chip.code.code == self.code.code)
    }
}

impl Dictionary {
    /// The newest release that is compiled into this program. A federation uses it only once it is published there.
    pub fn latest() -> Arc<Self> {
        static LATEST: OnceLock<Arc<Dictionary>> = OnceLock::new();
        let load = || {
            let document = Self::first().upgrade().expect("release 2 adds chips");
            Arc::new(Self::from_document(document).expect("release 2 is tested to load"))
        };
        LATEST.get_or_init(load).clone()
    }

    /// Returns the successor of this release that appends the built-in chips that it lacks, or `None` if it has them
    /// all. Existing entries are unchanged, including those that a federation published itself.
    pub fn upgrade(&self) -> Option<ReleaseDocument> {
        let (mut additions, later) = (Additions::parse(RELEASE_2), Additions::parse(LATER));
        additions.issued = later.issued;
        additions.chips.extend(later.chips);
        additions.chips.retain(|chip| self.chips.get(&chip.code.code).is_none());
        if additions.chips.is_empty() {
            return None;
        }
        let mut document = self.to_document();
        document.release = document.release.saturating_add(1);
        document.issued = document.issued.max(additions.issued);
        document.chips.append(&mut additions.chips);
        Some(document)
    }
}

/// The code for a chip whose model is unknown or not in the dictionary, such as `GENCPU`. It states no peaks. Release 1
/// does not have these codes.
pub fn generic_model(kind: ChipKind) -> String {
    format!("GEN{}", kind.code())
}

//! Separates the path in a task's placement from the conditions on its pool.

use crate::protocol::Selection;
use consensus_core::negotiation::Confinement;
use cpi::filter::{Condition, Filter, FilterField, Literal};
use cpi::identifier::Cpi;
use cpi::ids::MemberId;
use node_registry::chips::as_chip;

/// What a placement says about servers and chips.
#[derive(Debug, Default)]
pub(super) struct PathRequest {
    /// The clauses about the path, and a prefix that reaches into it.
    pub selection: Selection,
    /// The conjunction of the filter's other clauses.
    pub others: Option<String>,
    /// Whether it names chips, and not just a server.
    pub names_chips: bool,
    /// The chips that it names by their whole identifiers.
    pub identifiers: Vec<Cpi>,
    /// The provider, if the task was confined before.
    pub member: Option<MemberId>,
    /// Whether the prefix is about the path, and so is not for the pool's identifier to match.
    pub has_prefix: bool,
}

fn literals<'a>(condition: &Condition<'a>) -> Vec<Literal<'a>> {
    match condition {
        Condition::All(operands) | Condition::Any(operands) => operands.iter().flat_map(literals).collect(),
        Condition::Literal(literal) => vec![*literal],
    }
}

/// The chips of a clause `cpi = CHIP` or `cpi in (CHIP, ...)`.
fn listed_chips(literals: &[Literal<'_>]) -> Option<Vec<Cpi>> {
    let [literal] = literals else { return None };
    let texts = literal.one_of().filter(|_| literal.field() == FilterField::Cpi)?;
    texts.iter().map(|text| as_chip(text)).collect()
}

/// Selects chips by their keys, which outlast changes of their pool's attributes.
fn key_clause(chips: &[Cpi]) -> String {
    let keys: Vec<String> = chips.iter().map(|chip| format!("\"{}\"", chip.stable_key())).collect();
    format!("key in ({})", keys.join(", "))
}

fn conjunction(clauses: &[String]) -> Option<String> {
    (!clauses.is_empty()).then(|| clauses.join(" and "))
}

impl PathRequest {
    /// `None` unless the placement names a server or a chip. An invalid filter is left to validation.
    pub(super) fn of(filter: Option<&str>, prefix: Option<&str>) -> Option<Self> {
        if let Some((others, confinement)) = filter.and_then(Confinement::split) {
            return Some(Self::of_confined(others, &confinement));
        }

        let filter = filter.map(Filter::parse).transpose().ok()?;
        let clauses: Vec<&str> = filter.iter().flat_map(|filter| filter.clauses()).collect();
        let mut request = Self::default();
        let mut names_server = false;
        let mut selecting = Vec::new();
        let mut others = Vec::new();

        for clause in &clauses {
            let parsed = Filter::parse(clause).ok()?;
            let literals = literals(&parsed.condition());
            let uses = |fields: &[FilterField]| literals.iter().any(|literal| fields.contains(&literal.field()));

            // A filter's only clause may be a bare `or`.
            let text =
                if clauses.len() == 1 && literals.len() > 1 { format!("({clause})") } else { (*clause).to_owned() };
            names_server |= uses(&[FilterField::Address]);
            request.names_chips |= uses(&[FilterField::ChipUid]);

            if let Some(chips) = listed_chips(&literals) {
                selecting.push(key_clause(&chips));
                request.identifiers.extend(chips);
            } else if uses(&[
                FilterField::Address,
                FilterField::PathChipType,
                FilterField::PathChipModel,
                FilterField::ChipUid,
            ]) {
                selecting.push(text);
            } else {
                // These tell servers of the same name apart.
                if literals.iter().all(|literal| matches!(literal.field(), FilterField::Region | FilterField::Pool)) {
                    selecting.push(text.clone());
                }
                others.push(text);
            }
        }

        if let Some(prefix) = prefix.filter(|prefix| prefix.contains('/')) {
            request.has_prefix = true;
            match as_chip(prefix) {
                Some(chip) => {
                    selecting.push(key_clause(std::slice::from_ref(&chip)));
                    request.identifiers.push(chip);
                }
                None => request.selection.prefix = Some(prefix.to_owned()),
            }
        }

        request.names_chips |= !request.identifiers.is_empty();
        request.selection.filter = conjunction(&selecting);
        request.others = conjunction(&others);
        (names_server || request.names_chips || request.has_prefix).then_some(request)
    }

    /// A task that is submitted again asks again, because its worker's class or its pool's privacy may have changed.
    fn of_confined(others: Option<&str>, confinement: &Confinement) -> Self {
        let names_chips = !confinement.chips.is_empty();
        let mut clauses = vec![format!("address = {:?}", confinement.worker)];
        clauses.extend(names_chips.then(|| format!("chip_uid in ({})", confinement.chips.join(", "))));

        Self {
            selection: Selection { filter: conjunction(&clauses), prefix: None },
            others: others.map(str::to_owned),
            names_chips,
            member: Some(confinement.member),
            ..Self::default()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_path_is_separated_from_the_conditions_on_the_pool() {
        let request = PathRequest::of(Some("class = IC and chip_uid = S1 and region = dalian"), None).unwrap();

        assert_eq!(request.selection.filter.as_deref(), Some("chip_uid = S1 and region = dalian"));
        assert_eq!(request.others.as_deref(), Some("class = IC and region = dalian"));
        assert!(request.names_chips);
    }

    #[test]
    fn a_placement_without_a_server_or_a_chip_is_left_alone() {
        assert!(PathRequest::of(Some("class = IC or chip_type = GPU"), Some("cpi:1:PCAUSEWAY")).is_none());
    }

    #[test]
    fn a_whole_identifier_selects_by_its_key() {
        let pool = "cpi:1:PCAUSEWAY-GI6450-G210200-B01.IC-JB-U-U-U-NVH800S80_8.GP-INX8480P-112-2048G-30T-1";
        let chip = Cpi::seal(&format!("{pool}/NGPU3/GPU/NVH800S80/S1")).unwrap();
        let by_key = Some(format!("key in (\"{}\")", chip.stable_key()));

        assert_eq!(PathRequest::of(Some(&format!("cpi = \"{chip}\"")), None).unwrap().selection.filter, by_key);
        assert_eq!(PathRequest::of(None, Some(chip.as_str())).unwrap().selection.filter, by_key);
    }
}

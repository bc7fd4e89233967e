//! Reads cores, sizes and accelerators as both tools write them.

use crate::task::import::draft::{Draft, scalar};
use crate::task::import::kubernetes::Object;
use adapter_contract::dictionary;
use cpi::task::{ChipRequest, VARIANTS_MAX};
use cpi::text::Node;
use cpi::units::{ByteSize, CpuAmount};

/// Google's names of TPU slices, their chips' codes, and what the number in the name counts for each chip.
const TPUS: [(&str, &str, u32); 4] =
    [("v4", "GGTPUV4", 2), ("v5p", "GGTPUV5P", 2), ("v5litepod", "GGTPUV5E", 1), ("v6e", "GGTPUV6E", 1)];

pub(super) fn find_range(node: &Node) -> Option<&str> {
    let own = node.text().filter(|text| text.len() <= 40 && (text.contains("..") || text.ends_with('+')));
    own.or_else(|| node.entries().iter().find_map(|entry| find_range(&entry.value)))
}

/// The least value that `4`, `4+`, `4..8` or `..8` allows.
pub(super) fn least(text: &str) -> &str {
    let (low, high) = text.split_once("..").unwrap_or((text, ""));
    (if low.trim().is_empty() { high } else { low }).trim().trim_end_matches('+')
}

/// The text of a value, or one end of a range that is written as a map.
pub(super) fn bound(node: &Node) -> Option<&str> {
    node.get("min").or(node.get("max")).unwrap_or(node).text()
}

pub(super) fn cores(object: &mut Object<'_>, key: &str) -> Result<Option<CpuAmount>, String> {
    let Some(node) = object.take(key) else { return Ok(None) };

    // dstack may add an architecture, or write a map.
    let text = bound(node.get("count").unwrap_or(node)).unwrap_or_default();
    match text.split(':').find_map(|part| least(part).parse().ok()) {
        None if architecture(node).is_none() => Err(object.invalid(node, key, "a number of cores")),
        count => Ok(count),
    }
}

/// The architecture in dstack's `cpu`.
pub(super) fn architecture(cpu: &Node) -> Option<&str> {
    let mut parts = cpu.get("arch").unwrap_or(cpu).text()?.split(':').map(str::trim);
    parts.find(|part| ["x86", "arm"].contains(&part.to_ascii_lowercase().as_str()))
}

/// Both tools read a bare number, and GB, as GiB.
pub(super) fn size(object: &mut Object<'_>, key: &str) -> Result<Option<ByteSize>, String> {
    let Some(node) = object.take(key) else { return Ok(None) };

    let text = least(bound(node.get("size").unwrap_or(node)).unwrap_or_default()).to_ascii_uppercase();
    let text = text.trim_end_matches('B').trim_end_matches('I');
    let unit = if text.ends_with(|last: char| last.is_ascii_digit()) { "G" } else { "" };
    format!("{text}{unit}").parse().map(Some).map_err(|_| object.invalid(node, key, "a size such as 32GB"))
}

/// The codes of the models that a request such as `A100:8` or `40GB:1` allows.
pub(super) fn models(request: &str) -> Vec<String> {
    let Ok(chips) = ChipRequest::parse(request) else { return Vec::new() };
    let dictionary = dictionary::active();
    chips.models(&dictionary).into_iter().map(str::to_owned).collect()
}

fn is_known_chip(request: &str) -> bool {
    ChipRequest::parse(request).is_ok_and(|chips| chips.model.is_none()) || !models(request).is_empty()
}

/// The request for a slice such as `tpu-v6e-8`, if one server holds it.
fn tpu(request: &str) -> Option<String> {
    let name = request.split(':').next()?.trim_start_matches("tpu-");
    let (version, size) = name.split_once('-')?;
    let (_, code, units) = TPUS.iter().find(|(known, ..)| *known == version)?;

    let size = size.parse::<u32>().ok().filter(|size| (*units..=8).contains(size))?;
    Some(format!("{code}:{}", size / units))
}

/// The first known one of `requests`, such as `A100:8`, becomes the task's chips, and the others its variants.
pub(super) fn choose_chips(draft: &mut Draft, line: u64, requests: &[String]) {
    let mut known: Vec<String> = Vec::new();
    for request in requests.iter().take(64) {
        let request = tpu(request).unwrap_or_else(|| request.clone());
        if !is_known_chip(&request) {
            draft.note(line, &request, "not in the dictionary; `causeway dict get chips` lists the chips");
        } else if known.len() > VARIANTS_MAX {
            draft.note(line, &request, "dropped: a task has at most 8 variants");
        } else if !known.contains(&request) {
            known.push(request);
        }
    }

    // Without a known one, validation names the nearest.
    draft.chips = known.first().or(requests.first()).map(|request| ("gpus", scalar(request)));
    draft.other_chips = known.into_iter().skip(1).collect();
}

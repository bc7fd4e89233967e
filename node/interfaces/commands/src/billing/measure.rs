//! Shows a receipt's measure, and compares its figures with the built-in dictionary.

use crate::{Format, Output};
use adapter_contract::dictionary;
use consensus_billing::measure::Unit;
use consensus_billing::money::decimal;
use consensus_billing::receipt::SignedReceipt;
use node_api::billing::{FiguresView, MeasureView};
use serde::Deserialize as _;
use serde_json::{Value, json};

/// For tables, adds a receipt's measure as `measured`, and its basis as `measured_by`.
pub(super) fn describe(output: &Output, receipt: &mut Value) {
    if !matches!(output.format, Format::Table | Format::Wide) {
        return;
    }
    let Ok(measure) = MeasureView::deserialize(&receipt["measure"]) else { return };
    let unit =
        Unit::ALL.into_iter().find(|unit| unit.name() == measure.unit).map_or(&*measure.unit, |unit| unit.label());
    receipt["measured"] = json!(match (measure.quantity_micro, receipt["metered"]["core_ms"].as_u64()) {
        (Some(micro), _) => format!("{} {unit}", decimal(micro.into())),
        (None, Some(ms)) if receipt["metered"]["chip_milli"] == 0 => {
            format!(
                "{} core-hours of {}, which has no reference figure",
                decimal(i128::from(ms) * 10 / 36),
                measure.cpu.model
            )
        }
        (None, _) => format!("missing ({unit})"),
    });
    let MeasureView { method, dictionary_release, compute_class, cpu, chip, .. } = &measure;
    let mut notes = vec![format!("method {method}, class {compute_class}, dictionary release {dictionary_release}")];
    notes.extend(std::iter::once(cpu).chain(chip).map(figures));
    receipt["measured_by"] = json!(notes);
}

fn figures(of: &FiguresView) -> String {
    let all = [
        (of.cores.map(u64::from), "cores"),
        (of.fp64_gflops, "GFLOPS FP64"),
        (of.fp32_gflops, "GFLOPS FP32"),
        (of.fp16_gflops, "GFLOPS FP16"),
    ];
    let stated: Vec<String> = all.iter().filter_map(|(value, unit)| Some(format!("{} {unit}", (*value)?))).collect();
    format!("{}: {}", of.model, if stated.is_empty() { "no figures".to_owned() } else { stated.join(", ") })
}

/// Warns if the latest receipt states other figures than the active dictionary.
pub(super) fn check_figures(output: &Output, signed: &[SignedReceipt]) {
    let basis = signed.last().and_then(|signed| signed.receipt.basis.as_ref());
    if let Some(basis) = basis.filter(|basis| !basis.agrees_with(&dictionary::active())) {
        let source = if dictionary::published().is_some() { "active" } else { "built-in" };
        output.say(format!(
            "warning: the measure uses figures that the {source} dictionary does not have; compare them with release {} of \
             the federation's",
            basis.release
        ));
    }
}

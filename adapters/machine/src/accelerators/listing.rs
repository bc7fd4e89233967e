//! Parses the device lists that the vendors' tools print.

use adapter_contract::host::{Problem, Severity};
use serde_json::Value;

/// A device as a tool lists it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Listed {
    /// The product name.
    pub name: String,
    pub memory_bytes: Option<u64>,
    /// Stays the same across restarts: NVIDIA's UUID, Ascend's physical id, or AMD's PCI address.
    pub id: String,
    /// The number in the name of its device node. AMD's nodes are found by PCI address.
    pub number: Option<u32>,
    /// `id` and `number` are Ascend's logic id, because the listing lacks the physical one.
    pub is_logical: bool,
    /// It is in MIG mode, and cannot be used as a whole.
    pub is_partitioned: bool,
    /// NVIDIA's PCI address, in lower case with a domain of four digits.
    pub bus: String,
    /// Ascend's ids of the card, and of the chip on it.
    pub card: Option<(String, String)>,
    /// Why it needs a reset or a replacement.
    pub problem: Option<Problem>,
}

/// Parses `nvidia-smi -q`. Unlike `--query-gpu` it shows the minor number, which need not equal the index.
pub(super) fn nvidia(text: &str) -> Vec<Listed> {
    let mut devices: Vec<Listed> = Vec::new();
    let mut section = "";
    for line in text.lines() {
        if let Some(address) = line.strip_prefix("GPU ").map(str::trim) {
            let bus = address.get(address.len().saturating_sub(12)..).unwrap_or_default().to_ascii_lowercase();
            devices.push(Listed { bus, ..Listed::default() });
        }
        let Some(device) = devices.last_mut() else { continue };
        let Some((key, value)) = line.split_once(" : ") else {
            section = line.trim();
            continue;
        };
        let value = value.trim();
        if is_nvidia_fault(section, key.trim(), value) {
            let key = if key.trim() == "Pending" { "Remapped Rows Pending" } else { key.trim() };
            device.problem.take_if(|problem| problem.severity == Severity::Transient);
            device
                .problem
                .get_or_insert_with(|| Severity::Broken.because(format!("nvidia-smi reports {key}: {value}")));
        }
        if section == "Fabric" && is_fabric_unready(key.trim(), value) {
            let why = format!("its NVLink fabric is not ready ({}: {value}); check nvidia-fabricmanager", key.trim());
            device.problem.get_or_insert(Severity::Transient.because(why));
        }
        match (section, key.trim()) {
            (_, "Product Name") => value.clone_into(&mut device.name),
            (_, "GPU UUID") if value.starts_with("GPU-") => value.clone_into(&mut device.id),
            (_, "Minor Number") => device.number = value.parse().ok(),
            ("MIG Mode", "Current") => device.is_partitioned = value == "Enabled",
            ("FB Memory Usage", "Total") => {
                let mib = value.strip_suffix(" MiB").and_then(|mib| mib.parse::<u64>().ok());
                device.memory_bytes = mib.map(|mib| mib << 20);
            }
            _ => {}
        }
    }
    devices
}

/// Until Fabric Manager has registered a GPU behind an NVSwitch, CUDA fails with error 802. Other GPUs show `N/A`.
fn is_fabric_unready(key: &str, value: &str) -> bool {
    let value = value.to_ascii_lowercase().replace('_', " ");
    match key {
        "State" => value == "not started" || value == "in progress",
        "Status" => !value.is_empty() && !["success", "n/a", "not supported"].iter().any(|fine| value.contains(fine)),
        _ => false,
    }
}

/// Counts of ECC errors are no fault: the driver contains most, and asks for a reset if it cannot.
fn is_nvidia_fault(section: &str, key: &str, value: &str) -> bool {
    let has = |word: &str| value.to_ascii_lowercase().contains(word);
    match (section, key) {
        ("Remapped Rows", "Pending" | "Remapping Failure Occurred")
        | (_, "Pending Page Blacklist" | "Reset Required" | "SRAM Threshold Exceeded") => value == "Yes",
        (_, "GPU Recovery Action") => has("reset") || has("reboot"),
        _ => value == "GPU requires reset" || value == "GPU is lost",
    }
}

/// Parses `npu-smi info -t health -i CARD -c CHIP`. A chip with the status `Warning` still works.
pub(super) fn ascend_health(text: &str) -> Option<Problem> {
    let field = |name: &str| {
        let mut fields = text.lines().filter_map(|line| line.split_once(':'));
        fields.find(|(key, _)| key.trim().starts_with(name)).map(|(_, value)| value.trim())
    };
    let status = field("Health").filter(|status| matches!(*status, "Alarm" | "Critical"))?;
    let code = field("Error Code").map(|code| format!(", error code {code}")).unwrap_or_default();
    Some(Severity::Broken.because(format!("npu-smi reports {status}{code}")))
}

/// Parses `npu-smi info -m`, whose columns differ between products. A card's management chip has no logic id.
pub(super) fn ascend(text: &str) -> Vec<Listed> {
    let mut lines = text.lines().skip_while(|line| !line.contains("Chip Name"));
    // Each column's title ends with "ID", except for the last, "Chip Name".
    let titles: Vec<&str> = lines.next().unwrap_or_default().split_inclusive("ID").map(str::trim).collect();
    let column = |title: &str| titles.iter().position(|one| *one == title);
    let Some(number_at) = column("Chip Phy-ID").or_else(|| column("Chip Logic ID")) else { return Vec::new() };
    let devices = lines.filter_map(|line| {
        let cells: Vec<&str> = line.split_whitespace().collect();
        let number: u32 = cells.get(number_at)?.parse().ok()?;
        let name = cells.get(titles.len() - 1..)?.join(" ");
        let cell = |title: &str| Some(cells.get(column(title)?)?.to_string());
        let card = cell("NPU ID").zip(cell("Chip ID"));
        let is_logical = column("Chip Phy-ID").is_none();
        Some(Listed { name, id: number.to_string(), number: Some(number), is_logical, card, ..Listed::default() })
    });
    devices.collect()
}

/// Replaces Ascend's logic ids by physical ones. `nodes` are the numbers of the machine's device nodes, in order.
///
/// The driver gives out logic ids in the order of the physical ones. If a chip or a node is missing, the order is of no
/// use, but the card of a 910 with one chip has that chip's physical id.
pub(super) fn renumber_ascend(chips: &mut [Listed], nodes: &[u32]) {
    if !chips.iter().all(|chip| chip.is_logical) {
        return;
    }
    chips.sort_by_key(|chip| chip.number);
    let of_card = |chip: &Listed| {
        let (card, on_card) = chip.card.as_ref()?;
        card.parse::<u32>().ok().filter(|_| chip.name.contains("910") && on_card == "0")
    };
    let by_order = (nodes.len() == chips.len()).then(|| nodes.to_vec());
    let physical = by_order.or_else(|| chips.iter().map(of_card).collect::<Option<Vec<u32>>>());
    for (chip, number) in chips.iter_mut().zip(physical.unwrap_or_default()) {
        (chip.id, chip.number, chip.is_logical) = (number.to_string(), Some(number), false);
    }
}

/// The JSON document in `text`. AMD's tools may print warnings first.
fn json(text: &str) -> Value {
    let documents = text
        .match_indices(['{', '['])
        .take(16)
        .filter_map(|(start, _)| serde_json::Deserializer::from_str(&text[start..]).into_iter::<Value>().next()?.ok());
    documents.into_iter().next().unwrap_or_default()
}

/// Parses `amd-smi static --asic --bus --vram --json`. Newer releases wrap the list in `gpu_data`.
pub(super) fn amd(text: &str) -> Vec<Listed> {
    let document = json(text);
    let list = document.get("gpu_data").unwrap_or(&document).as_array().into_iter().flatten();
    let devices = list.map(|gpu| Listed {
        name: gpu["asic"]["market_name"].as_str().unwrap_or_default().to_owned(),
        memory_bytes: gpu["vram"]["size"]["value"].as_u64().map(|mib| mib << 20),
        id: gpu["bus"]["bdf"].as_str().unwrap_or_default().to_ascii_lowercase(),
        ..Listed::default()
    });
    devices.collect()
}

/// Parses `rocm-smi --showproductname --showbus --showmeminfo vram --json`. The keys' case differs between releases.
pub(super) fn rocm(text: &str) -> Vec<Listed> {
    let document = json(text);
    let cards = document.as_object().into_iter().flatten().filter(|(name, _)| name.starts_with("card"));
    let devices = cards.map(|(_, card)| {
        let field = |wanted: &str| {
            let found = card.as_object().into_iter().flatten().find(|(key, _)| key.eq_ignore_ascii_case(wanted));
            found.and_then(|(_, value)| value.as_str()).unwrap_or_default()
        };
        Listed {
            name: field("Card Series").to_owned(),
            memory_bytes: field("VRAM Total Memory (B)").parse().ok(),
            id: field("PCI Bus").to_ascii_lowercase(),
            ..Listed::default()
        }
    });
    devices.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nvidia_memory_is_the_frame_buffers_and_mig_mode_is_the_current_one() {
        let text = "Attached GPUs : 2\nGPU 00000000:07:00.0\n    Product Name   : NVIDIA A100-SXM4-80GB\n    MIG Mode\n\
            \x20       Current : Disabled\n        Pending : Enabled\n    Driver Model\n        Current : N/A\n\
            \x20   GPU UUID : GPU-a\n    Minor Number : 2\n    FB Memory Usage\n        Total : 81920 MiB\n\
            \x20   BAR1 Memory Usage\n        Total : 131072 MiB\n\nGPU 00000000:0F:00.0\n    MIG Mode\n        Current : Enabled\n";
        let first = Listed {
            name: "NVIDIA A100-SXM4-80GB".into(),
            memory_bytes: Some(80 << 30),
            id: "GPU-a".into(),
            number: Some(2),
            bus: "0000:07:00.0".into(),
            ..Listed::default()
        };
        assert_eq!(
            nvidia(text),
            [first, Listed { is_partitioned: true, bus: "0000:0f:00.0".into(), ..Listed::default() }]
        );
    }

    #[test]
    fn a_chip_is_faulty_if_it_needs_a_reset_and_not_for_contained_errors() {
        for (lines, is_faulty) in [
            ("Remapped Rows\n Uncorrectable Error : 4\n Pending : No\n Remapping Failure Occurred : No", false),
            ("Remapped Rows\n Uncorrectable Error : 4\n Pending : Yes", true),
            ("Remapped Rows\n Remapping Failure Occurred : Yes", true),
            ("Reset Required : Requested functionality has been deprecated\n GPU Recovery Action : None", false),
            ("GPU Recovery Action : Reset", true),
            ("Fan Speed : GPU requires reset", true),
        ] {
            assert_eq!(nvidia(&format!("GPU 00000000:07:00.0\n {lines}"))[0].problem.is_some(), is_faulty, "{lines}");
        }
        let health = |status: &str| ascend_health(&format!("\tHealth Status : {status}\n\tError Code : 80C98001\n"));
        assert_eq!((health("OK"), health("Warning")), (None, None));
        assert_eq!(health("Alarm").unwrap().detail, "npu-smi reports Alarm, error code 80C98001");
    }

    #[test]
    fn a_gpu_is_unavailable_until_its_fabric_is_registered() {
        for (state, status, expected) in [
            ("Completed", "Success", None),
            ("N/A", "N/A", None),
            ("Not Supported", "Success", None),
            ("Not Started", "N/A", Some(Severity::Transient)),
            ("In Progress", "N/A", Some(Severity::Transient)),
            ("Completed", "Insufficient Resources", Some(Severity::Transient)),
            ("In Progress", "N/A\n GPU Recovery Action : Reset", Some(Severity::Broken)),
        ] {
            let listed = nvidia(&format!("GPU 00000000:07:00.0\n Fabric\n  State : {state}\n  Status : {status}"));
            assert_eq!(listed[0].problem.as_ref().map(|problem| problem.severity), expected, "{state} {status}");
        }
    }

    #[test]
    fn ascend_chips_are_numbered_by_physical_id_where_it_is_shown() {
        let found =
            |text| ascend(text).into_iter().map(|chip| format!("{} {}", chip.id, chip.name)).collect::<Vec<_>>();
        let old = "\tNPU ID   Chip ID   Chip Logic ID   Chip Name\n\t4  0  1  Ascend 910B3\n\t4  1  -  Mcu\n";
        assert_eq!(found(old), ["1 Ascend 910B3"]);
        let new = "NPU ID Chip ID Chip Logic ID Chip Phy-ID Chip Name\n7 1 1 15 Ascend910\n7 2 - - Mcu\n";
        assert_eq!(found(new), ["15 Ascend910"]);
        assert!(found("dcmi module initialize failed").is_empty());
    }

    #[test]
    fn logic_ids_are_replaced_by_those_of_the_device_nodes() {
        let ids = |name: &str, nodes: &[u32]| {
            let table = format!("NPU ID Chip ID Chip Logic ID Chip Name\n3 0 0 {name}\n3 1 - Mcu\n4 0 1 {name}\n");
            let mut chips = ascend(&table);
            renumber_ascend(&mut chips, nodes);
            chips.into_iter().map(|chip| chip.id).collect::<Vec<_>>().join(",")
        };
        assert_eq!([ids("Ascend 910B3", &[3, 4]), ids("Ascend 910B3", &[2, 3, 4])], ["3,4", "3,4"]);
        assert_eq!([ids("Ascend 310P3", &[0, 1]), ids("Ascend 310P3", &[0, 1, 2])], ["0,1", "0,1"]);
    }

    #[test]
    fn both_amd_tools_give_the_same_device() {
        let gpu =
            r#"{"asic": {"market_name": "MI300X"}, "bus": {"bdf": "0000:c5:00.0"}, "vram": {"size": {"value": 1}}}"#;
        let card = r#"{"Card series": "MI300X", "PCI Bus": "0000:C5:00.0", "VRAM Total Memory (B)": "1048576"}"#;
        let listed = amd(&format!("[{gpu}]"));
        assert_eq!((listed[0].id.as_str(), listed[0].memory_bytes), ("0000:c5:00.0", Some(1 << 20)));
        assert_eq!(amd(&format!("[WARNING] low power\n{{\"gpu_data\": [{gpu}]}}")), listed);
        assert_eq!(rocm(&format!(r#"{{"card0": {card}, "system": {{}}}}"#)), listed);
    }
}

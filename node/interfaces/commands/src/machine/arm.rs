//! Names an Arm CPU, for which `/proc/cpuinfo` has only the numbers of its core design.

use super::field;
use std::path::Path;

/// The first SMBIOS processor record. Only root may read it.
const PROCESSOR_RECORD: &str = "sys/firmware/dmi/entries/4-0/raw";
/// Offsets of that record's version and part number.
const NAME_OFFSETS: [usize; 2] = [0x10, 0x22];
const SOC_ID: &str = "sys/devices/soc0/soc_id";
const GRACE_SOC_ID: &str = "jep106:036b:0241";

/// Core designs by implementer and part. Many models share one, so none of these names is that of a model.
const CORES: [(&str, &str, &str); 11] = [
    ("0x41", "0xd0c", "Arm Neoverse N1"),
    ("0x41", "0xd40", "Arm Neoverse V1"),
    ("0x41", "0xd49", "Arm Neoverse N2"),
    ("0x41", "0xd4f", "Arm Neoverse V2"),
    ("0x46", "0x001", "Fujitsu A64FX"),
    ("0x48", "0xd01", "Kunpeng 920"),
    ("0x48", "0xd02", "Kunpeng 920"),
    ("0x48", "0xd06", "Kunpeng 950"),
    ("0x70", "0x662", "Phytium FTC662"),
    ("0x70", "0x663", "Phytium FTC663"),
    ("0xc0", "0xac3", "AmpereOne"),
];

/// The CPU's name, from the files below `root`, or `None` if it is not an Arm CPU.
pub(super) fn cpu_name(root: &Path) -> Option<String> {
    let text = |path: &str| std::fs::read_to_string(root.join(path)).unwrap_or_default();
    let cpuinfo = text("proc/cpuinfo");
    let (implementer, part) = (field(&cpuinfo, "CPU implementer")?, field(&cpuinfo, "CPU part")?);
    if text(SOC_ID).trim() == GRACE_SOC_ID {
        return Some("NVIDIA Grace".to_owned());
    }
    let core = CORES.iter().find(|core| core.0 == implementer && core.1 == part).map(|core| core.2.to_owned());
    let core = core.unwrap_or_else(|| format!("Arm implementer {implementer} part {part}"));
    // The kernels of some distributions print the model. Upstream prints at most the architecture.
    let model = field(&cpuinfo, "model name").filter(|name| !name.starts_with("ARMv"));
    let firmware = std::fs::read(root.join(PROCESSOR_RECORD)).ok().and_then(|record| firmware_name(&record));
    Some(match firmware.or(model) {
        Some(name) => format!("{name} ({core})"),
        None => core,
    })
}

/// A record has its length in its second byte, and is followed by strings, to which its fields refer from 1.
fn firmware_name(record: &[u8]) -> Option<String> {
    let (fields, strings) = record.split_at_checked(usize::from(*record.get(1)?))?;
    let string = |offset: &usize| {
        let index = usize::from(*fields.get(*offset)?).checked_sub(1)?;
        str::from_utf8(strings.split(|byte| *byte == 0).nth(index)?).ok().map(str::trim)
    };
    let is_placeholder =
        |text: &str| ["", "Not Specified", "NotSet", "Unknown"].contains(&text) || text.starts_with("To ");
    let mut names: Vec<&str> = NAME_OFFSETS.iter().filter_map(string).filter(|text| !is_placeholder(text)).collect();
    names.dedup();
    (!names.is_empty()).then(|| names.join(" "))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::machine::Machine;
    use cpi::dictionary::Dictionary;

    fn record(version: &str, part_number: &str) -> Vec<u8> {
        let mut fields = vec![0_u8; 0x30];
        fields[..2].copy_from_slice(&[4, 0x30]);
        fields[0x10] = 2;
        fields[0x22] = 3;
        [fields, format!("CPU 0\0{version}\0{part_number}\0\0").into_bytes()].concat()
    }

    /// The name and the dictionary code of a machine with one more file.
    fn detect(implementer: &str, part: &str, path: &str, content: &[u8]) -> (String, String) {
        let root = tempfile::tempdir().unwrap();
        let cpuinfo = format!("processor\t: 0\nCPU implementer\t: {implementer}\nCPU part\t: {part}\n");
        for (path, content) in [("proc/cpuinfo", cpuinfo.as_bytes()), (path, content)] {
            let path = root.path().join(path);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, content).unwrap();
        }
        let cpu_name = cpu_name(root.path()).unwrap();
        let machine = Machine { cpu_name, cores: 1, memory_bytes: 1, disk_bytes: 1, disk_free_bytes: 1 };
        let code = machine.cpu_model(&Dictionary::latest());
        (machine.cpu_name, code)
    }

    #[test]
    fn the_firmware_names_the_model_and_a_similar_model_stays_generic() {
        for (implementer, part, version, part_number, code) in [
            ("0x48", "0xd01", "HUAWEI Kunpeng 920 7260", "To be filled by O.E.M.", "HWKP920"),
            ("0x48", "0xd01", "Kunpeng 920-6426", "Unknown", "HWKP920"),
            ("0x48", "0xd01", "HUAWEI Kunpeng 920 5250", "Unknown", "GENCPU"),
            ("0x41", "0xd0c", "Ampere(R) Altra(R) Processor", "Q80-30", "APQ8030"),
            ("0x41", "0xd0c", "Ampere(R) Altra(R) Processor", "Q64-22", "GENCPU"),
            ("0x41", "0xd40", "AWS Graviton3", "AWS Graviton3", "AWGRV3"),
            ("0x70", "0x663", "Phytium S2500", "Unknown", "PTS2500"),
        ] {
            let (name, found) = detect(implementer, part, PROCESSOR_RECORD, &record(version, part_number));
            assert!(name.starts_with(version) && found == code, "{name}: {found}");
        }
        assert_eq!(detect("0x41", "0xd4f", SOC_ID, b"jep106:036b:0241\n").1, "NVGRACE");
    }

    #[test]
    fn without_a_usable_record_the_core_is_named() {
        let (name, code) = detect("0x48", "0xd01", PROCESSOR_RECORD, &[4, 0x30, 0]);
        assert_eq!((name.as_str(), code.as_str()), ("Kunpeng 920", "GENCPU"));
        assert_eq!(detect("0x99", "0x001", PROCESSOR_RECORD, &[]).0, "Arm implementer 0x99 part 0x001");
        assert_eq!(cpu_name(tempfile::tempdir().unwrap().path()), None);
    }
}

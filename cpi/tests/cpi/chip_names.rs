//! Tests of recognising chips by the names that people type and tools print.

use cpi::dictionary::Dictionary;
use cpi::task::{ChipRequest, Format, parse_task, resolve_chips, validate_task};

fn codes(text: &str) -> String {
    let dictionary = Dictionary::latest();
    dictionary.recognise_chip(text).iter().map(|chip| chip.code.code.as_str()).collect::<Vec<_>>().join(" ")
}

#[test]
fn names_mean_all_of_their_models_and_no_others() {
    for (names, expected) in [
        ("A100|a100|nvidia a100|gpu:a100", "NVA100P40 NVA100S80 NVA100P80 NVA100S40"),
        ("a100-80gb|A100 80G|A100_80GB", "NVA100S80 NVA100P80"),
        ("NVIDIA A100-SXM4-80GB|A100-80GB-SXM|10de:20b2|0x20B210DE|CUSTOM_PCI_10DE_20B2|nva100s80", "NVA100S80"),
        ("NVIDIA A100 80GB PCIe|10de:20b5", "NVA100P80"),
        ("NVIDIA A100-SXM4-40GB|10de:20b0", "NVA100S40"),
        ("H100", "NVH100P80 NVH100S80 NVH100N94"),
        ("NVIDIA H100 NVL|H100L 94GB", "NVH100N94"),
        ("K100|dcu_k100", "HGK100"),
        ("K100_AI|DCU K100-AI", "HGK100AI"),
        ("NVIDIA-H100-80GB-HBM3|nvidia_h100_80gb_hbm3|H100-SXM", "NVH100S80"),
        ("H800|NVIDIA H800", "NVH800S80"),
        ("H200", "NVH200S141 NVH200N141"),
        ("H20", "NVH20"),
        ("NVIDIA H20-3e", "NVH20E141"),
        ("NVIDIA H800 PCIe", "NVH800P80"),
        ("NVIDIA GeForce RTX 4090 D|4090D", "NVRTX4090D"),
        ("Ascend 910B4", "HWA910B4"),
        ("Ascend 910B4-1", "HWA910B41"),
        ("Ascend950PR", "HWA950PR"),
        ("AMD Instinct MI308X OAM", "AMMI308X"),
        ("MI300X-O", "AMMI300X"),
        ("AMD INSTINCT MI250 (MCM) OAM AC MBA", "AMMI250"),
        ("V100", "NVV100S32 NVV100S16 NVV100P16 NVV100P32"),
        ("Tesla V100-SXM2-32GB", "NVV100S32"),
        ("Tesla V100-PCIE-16GB", "NVV100P16"),
        ("BI-V100|Tiangai 100", "IVBIV100"),
        ("T4|Tesla-T4", "NVT4"),
        ("L4", "NVL4"),
        ("L40", "NVL40"),
        ("A10", "NVA10"),
        ("RTX4090|4090|NVIDIA GeForce RTX 4090", "NVRTX4090"),
        ("Ascend910B|910b|昇腾 910B|19e5:d802", "HWA910B1 HWA910B3 HWA910B4 HWA910B2"),
        ("910B3|Ascend910B3", "HWA910B3"),
        ("910C|Ascend910_9382", "HWA910C"),
        ("Ascend910", "HWA910A"),
        ("MI300X|AMD_Instinct_MI300X_OAM", "AMMI300X"),
        ("MLU370|思元370", "CNMLU370X8"),
        ("Gaudi2", "ITGAUDI2"),
        ("tpu-v5e", "GGTPUV5E"),
        ("A10G|A100-SXM4-64GB|Tesla V100S-PCIE-32GB|RTX6000|AMD A100|P100", ""),
        ("|NVIDIA|GPU|80GB|100|SXM4|10de:ffff", ""),
    ] {
        for name in names.split('|') {
            assert_eq!(codes(name), expected, "{name}");
        }
    }
}

#[test]
fn every_model_is_recognised_by_its_own_name() {
    let dictionary = Dictionary::latest();
    for chip in dictionary.chips.iter().filter(|chip| chip.code.name.contains(|c: char| c.is_ascii_digit())) {
        for name in [chip.code.name.clone(), format!("{} {}", chip.vendor, chip.code.name)] {
            let found = dictionary.recognise_chip(&name);
            assert!(found.contains(&chip) && found.iter().all(|other| other.vendor == chip.vendor), "{name}");
        }
    }
}

#[test]
fn every_slurm_type_in_the_dictionary_names_its_model() {
    let dictionary = Dictionary::latest();
    for chip in dictionary.chips.iter() {
        let Some((_, name)) = chip.platforms.slurm_gres.as_deref().and_then(|gres| gres.split_once(':')) else {
            continue;
        };
        assert!(dictionary.recognise_reported(name).contains(&chip), "{name}");
    }
}

#[test]
fn a_vgpu_profile_names_its_card_and_its_share() {
    let dictionary = Dictionary::latest();
    let share = |profile| dictionary.vgpu_share(profile).map(|(chip, milli)| (chip.code.code.as_str(), milli));
    assert_eq!(share("grid_a100d-80c"), Some(("NVA100P80", 1000)));
    assert_eq!(share("GRID A100DX-3-40C"), Some(("NVA100S80", 500)));
    assert_eq!(share("NVIDIA-A10-4Q"), Some(("NVA10", 166)));
    assert_eq!(share("nvidia_rtx6000-ada-48q"), Some(("NVRTX6000ADA", 1000)));
    for unknown in ["grid_a100-80c", "grid_p40-8q", "grid_t4-0b", "grid_t4", "nvidia-222", "T4-16Q", ""] {
        assert_eq!(share(unknown), None, "{unknown}");
    }
}

#[test]
fn requests_have_a_short_form() {
    for (text, json) in [
        ("H800:8", r#"{"model":"H800","count":8}"#),
        (" A100 ", r#"{"model":"A100","count":1}"#),
        ("8xA100", r#"{"model":"A100","count":8}"#),
        ("A100 x 2", r#"{"model":"A100","count":2}"#),
        ("mlu370-x8", r#"{"model":"mlu370-x8","count":1}"#),
        ("rtx2080", r#"{"model":"rtx2080","count":1}"#),
        ("gpu:a100:2", r#"{"model":"a100","count":2}"#),
        ("gpu:a100", r#"{"model":"a100","count":1}"#),
        ("10de:2330", r#"{"model":"10de:2330","count":1}"#),
        ("L4:0.25", r#"{"model":"L4","milli":250}"#),
        ("8", r#"{"kind":"GPU","count":8}"#),
        ("0.5", r#"{"kind":"GPU","milli":500}"#),
        ("npu:2", r#"{"kind":"NPU","count":2}"#),
    ] {
        assert_eq!(serde_json::to_string(&ChipRequest::parse(text).unwrap()).unwrap(), json, "{text}");
    }
    for text in ["", ":8", "A100:", "A100:many", "A100:-1", "-1", "0.0001", "4090"] {
        assert!(ChipRequest::parse(text).is_err(), "{text}");
    }
}

#[test]
fn a_name_of_one_model_becomes_its_code_and_a_missing_chip_is_reported_as_such() {
    let dictionary = Dictionary::first();
    let check = |gpus: &str| {
        let text = format!("name: x\nrun: ls\nresources: {{ gpus: '{gpus}' }}");
        let mut task = parse_task(text.as_bytes(), Format::Yaml).unwrap();
        resolve_chips(&mut task, &dictionary);
        match validate_task(&task, &dictionary) {
            Ok(()) => task.resources.chips.clone().unwrap().model.unwrap(),
            Err(errors) => errors[0].to_string(),
        }
    };
    assert_eq!([check("h800:8"), check("V100"), check("H100")], ["NVH800S80", "NVV100S32", "H100"]);
    assert!(check("P100").ends_with("has no chip \"P100\""));
    assert!(check("V100-64GB").ends_with("did you mean NVV100S32?"));
    assert!(check("H100-CNX").ends_with("it has NVH100P80 (H100 PCIe 80GB), NVH100S80 (H100 SXM5 80GB)"));
    assert!(check("A40").ends_with("`causeway dict upgrade`"));
}

#[test]
fn a_memory_size_means_every_model_with_at_least_that_much() {
    let dictionary = Dictionary::latest();
    let models = |text: &str| ChipRequest::parse(text).unwrap().models(&dictionary);
    for text in ["80GB", "80 GiB:8", "8x80g", "gpu:80gb:2"] {
        let found = models(text);
        assert!(["NVA100S80", "NVH200S141", "AMMI300X"].iter().all(|code| found.contains(code)), "{text}: {found:?}");
        assert!(!found.contains(&"NVA100S40") && !found.contains(&"HWA910C"), "{text}: {found:?}");
    }
    assert!(models("NPU:64GB:8").contains(&"HWA910B3") && !models("NPU:64GB").contains(&"NVA100S80"));
    let check = |gpus: &str| {
        let text = format!("name: x\nrun: ls\nresources: {{ gpus: '{gpus}' }}");
        validate_task(&parse_task(text.as_bytes(), Format::Yaml).unwrap(), &dictionary)
    };
    assert!(check("80GB:8").is_ok());
    assert!(check("9000GB").unwrap_err()[0].to_string().contains("no GPU in the dictionary has 9000 GB"));
}

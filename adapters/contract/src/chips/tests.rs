//! Tests of the catalogue with names that platforms really report.

use super::*;
use cpi::resource::{ComputeClass, Firmness, PriceList, Quantity, ServerClass};

fn catalog(overrides: &[(&str, &str, &str)], declared: &[&str]) -> Result<ChipCatalog, String> {
    let mut names = ChipNames::new();
    for (pool, name, model) in overrides {
        names.entry((*pool).to_owned()).or_default().insert((*name).to_owned(), (*model).to_owned());
    }
    let class = |model: &&str| ServerClass {
        name: (*model).to_owned(),
        cpu_model: "GENCPU".to_owned(),
        chip: Some(ChipModel { model: (*model).to_owned(), kind: kind_of(model) }),
        per_server: Quantity::default(),
        servers: 1,
    };
    let pool = PoolSpec {
        name: "p".to_owned(),
        backend: "any".to_owned(),
        class: ComputeClass::Intelligent,
        identifiers: Vec::new(),
        classes: declared.iter().map(class).collect(),
        firmness: Firmness::Held,
        price: PriceList::default(),
        carbon_g_per_kwh: None,
        cordoned: false,
    };
    ChipCatalog::new(&names, &[pool])
}

fn kind_of(text: &str) -> ChipKind {
    if text.to_uppercase().starts_with('H') { ChipKind::Npu } else { ChipKind::Gpu }
}

fn recognise(catalog: &ChipCatalog, resource: &str, names: &[&str], memory_mib: Option<u64>) -> Recognised {
    let memory_bytes = memory_mib.map(|mib| mib << 20);
    catalog.recognise("p", &Accelerator { names, resource, kind: kind_of(resource), memory_bytes })
}

fn model(catalog: &ChipCatalog, resource: &str, names: &[&str]) -> String {
    recognise(catalog, resource, names, None).chip.model
}

#[test]
fn the_names_that_platforms_report_mean_one_model() {
    let catalog = ChipCatalog::default();
    for (names, expected) in [
        ("Tesla-V100-SXM2-32GB|tesla_v100-sxm2-32gb|grid_v100dx-32c|10de:1db5", "NVV100S32"),
        ("Tesla-V100-PCIE-16GB|GV100GL [Tesla V100 PCIe 16GB]", "NVV100P16"),
        ("Tesla-T4|Tesla-T4-SHARED|tesla_t4|t4|GRID T4-16Q", "NVT4"),
        ("NVIDIA-A10|nvidia_a10-24q", "NVA10"),
        ("NVIDIA-A16|nvidia_a16-16q", "NVA16"),
        ("NVIDIA-A100-PCIE-40GB|a100_pcie_40gb|10de:20f1|10de:20b1|grid_a100-40c", "NVA100P40"),
        ("NVIDIA-A100-SXM4-40GB|nvidia_a100-sxm4-40gb", "NVA100S40"),
        ("NVIDIA-A100-80GB-PCIe|nvidia_a100_80gb_pcie|grid_a100d-80c", "NVA100P80"),
        ("NVIDIA-A100-SXM4-80GB-MIG-1g.10gb|NVIDIA-A100-SXM4-80GB-MIG-1g.10gb-SHARED", "NVA100S80"),
        ("CUSTOM_PCI_10DE_20B2|CUSTOM_GPU_NVA100S80", "NVA100S80"),
        ("NVIDIA-A800-SXM4-80GB", "NVA800S80"),
        ("NVIDIA-A800-80GB-PCIe", "NVA800P80"),
        ("NVIDIA-H100-PCIe|h100_pcie|nvidia_h100-80c", "NVH100P80"),
        ("NVIDIA-H100-80GB-HBM3|nvidia_h100_80gb_hbm3|nvidia_h100xm-80c", "NVH100S80"),
        ("NVIDIA-H100-NVL|GH100 [H100L 94GB]", "NVH100N94"),
        ("NVIDIA-H800|H800", "NVH800S80"),
        ("NVIDIA-H20", "NVH20"),
        ("NVIDIA-H200|nvidia_h200|NVIDIA-H200-SHARED", "NVH200S141"),
        ("NVIDIA-H200-NVL", "NVH200N141"),
        ("NVIDIA-B200", "NVB200"),
        ("NVIDIA-GH200-480GB|nvidia_gh200_120gb", "NVGH200"),
        ("NVIDIA-L20", "NVL20"),
        ("NVIDIA-L40S|nvidia_l40s-48q", "NVL40S"),
        ("NVIDIA-GeForce-RTX-4090|rtx_4090", "NVRTX4090"),
        ("AMD_Instinct_MI250X|1002:7408", "AMMI250X"),
        ("AMD_Instinct_MI300X_OAM|AMD_Instinct_MI300X_VF", "AMMI300X"),
        ("910B2|Ascend910B2|huawei.com/Ascend910B2", "HWA910B2"),
        ("910B3|ascend910b3", "HWA910B3"),
        ("910_9392|Ascend910_9382|ascend910c", "HWA910C"),
        ("310P3|huawei.com/Ascend310P", "HWA310P"),
        ("dcu_k100", "HGK100"),
        ("HL-225|1da3:1020", "ITGAUDI2"),
        ("tpu-v5-lite-podslice", "GGTPUV5E"),
        ("xilinx.com/fpga-xilinx_u250|amd.com/xilinx_u250_gen3x16_xdma_shell_4_1-0|alveo_u250", "XLU250"),
        ("xilinx.com/fpga-xilinx_u280_xdma_201920_3-1579649056", "XLU280"),
    ] {
        for name in names.split('|') {
            let found = recognise(&catalog, "gpu", &[name], None);
            assert_eq!((found.chip.model.as_str(), found.note), (expected, None), "{name}");
        }
    }
}

#[test]
fn an_unknown_or_ambiguous_accelerator_is_generic_and_comes_with_the_line_to_add() {
    let catalog = ChipCatalog::default();
    for (resource, name, expected, line) in [
        ("nvidia.com/gpu", "NVIDIA-A10G", "GENGPU", "\"NVIDIA-A10G\" = \"MODEL\""),
        ("nvidia.com/gpu", "GRID-A100-4C", "GENGPU", "names no known model"),
        ("gpu", "a100", "GENGPU", "can be NVA100P40 or NVA100S80"),
        ("gpu", "", "GENGPU", "chip_names = { \"gpu\" = \"MODEL\" }"),
        ("gpu", "EPYC 9654", "GENGPU", "names no known model"),
        ("gpu", "910B", "GENNPU", "can be HWA910B1"),
        ("huawei.com/Ascend910", "", "GENNPU", "\"huawei.com/Ascend910\" = \"MODEL\""),
    ] {
        let found = recognise(&catalog, resource, &[name], None);
        assert_eq!(found.chip.model, expected, "{name}");
        assert!(found.note.as_deref().unwrap().contains(line), "{found:?}");
    }
}

#[test]
fn a_family_is_narrowed_by_other_names_memory_and_declared_classes() {
    let plain = ChipCatalog::default();
    assert_eq!(model(&plain, "gpu", &["a100", "10de:20b0"]), "NVA100S40");
    assert_eq!(model(&plain, "huawei.com/Ascend910B3", &[]), "HWA910B3");
    assert_eq!(recognise(&plain, "gpu", &["h100"], Some(95_830)).chip.model, "NVH100N94");
    let declared = catalog(&[], &["NVA100S80", "HWA910B3"]).unwrap();
    assert_eq!(model(&declared, "gpu", &["a100"]), "NVA100S80");
    assert_eq!(model(&declared, "nvidia.com/gpu", &[]), "NVA100S80");
    assert_eq!(model(&declared, "huawei.com/Ascend910", &[]), "HWA910B3");
    assert_eq!(model(&catalog(&[], &["OWNCHIP"]).unwrap(), "gpu", &["ownchip"]), "OWNCHIP");
}

#[test]
fn a_model_that_was_unknown_stays_generic_where_a_pool_declares_it_so() {
    let generic = catalog(&[], &["GENGPU"]).unwrap();
    assert_eq!(model(&ChipCatalog::default(), "gpu", &["NVIDIA-H20-3e"]), "NVH20E141");
    assert_eq!(model(&generic, "gpu", &["NVIDIA-H20-3e"]), "GENGPU");
    assert_eq!(model(&generic, "gpu", &["NVIDIA-H20"]), "NVH20");
}

#[test]
fn a_declared_class_does_not_overrule_what_the_platform_reports() {
    let declared = catalog(&[], &["NVA100S80"]).unwrap();
    assert_eq!(model(&declared, "gpu", &["t4"]), "NVT4");
    assert_eq!(model(&declared, "gpu", &["NVIDIA-A10G"]), "GENGPU");
    assert_eq!(model(&declared, "amd.com/gpu", &[]), "GENGPU");
    for names in [&["a100"][..], &[]] {
        assert_eq!(recognise(&declared, "gpu", names, Some(40_960)).chip.model, "GENGPU");
    }
}

#[test]
fn overrides_of_the_pool_come_before_those_of_all_pools_and_the_dictionary() {
    let lines =
        [("*", "T4", "L4"), ("*", "big", "A30"), ("p", "BIG", "A40"), ("p", "gpu", "H100 SXM"), ("q", "a10", "L4")];
    let catalog = catalog(&lines, &["NVH100P80"]).unwrap();
    for (names, expected) in
        [(&["t4"][..], "NVL4"), (&["big"], "NVA40"), (&[], "NVH100S80"), (&["h100"], "NVH100S80"), (&["a10"], "NVA10")]
    {
        assert_eq!(model(&catalog, "gpu", names), expected, "{names:?}");
    }
}

#[test]
fn an_override_must_name_one_accelerator() {
    for (name, model, expected) in [
        ("gpu", "A100", "name one"),
        ("gpu", "V100-64GB", "did you mean NVV100S32 or "),
        ("gpu", "EPYC 9654", "is a processor"),
        ("gpu", "fast", "is not in the dictionary"),
        ("*", "T4", "is not a name"),
    ] {
        let error = catalog(&[("p", name, model)], &[]).unwrap_err();
        assert!(error.contains(expected), "{error}");
    }
    assert_eq!([model_code("GENGPU").unwrap(), model_code("OWNCHIP").unwrap()], ["GENGPU", "OWNCHIP"]);
}

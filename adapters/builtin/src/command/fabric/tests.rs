//! The precedence of the fabric's settings, and the warnings.

use super::*;
use adapter_contract::Fabric;
use adapter_machine::RdmaPort;

fn variables(pairs: &[(&str, &str)]) -> Variables {
    let common = [(OWN_ADDRESS_VARIABLE, "192.0.2.0"), ("CAUSEWAY_CHIPS", "8")];
    common.iter().chain(pairs).map(|(name, value)| (name.to_string(), value.as_bytes().to_vec())).collect()
}

/// The first interface has the rank's address.
fn links(names: &[&str]) -> Links {
    let addresses = (0_u8..).zip(names).map(|(index, name)| (name.to_string(), IpAddr::from([192, 0, 2, index])));
    let port = |(device, is_active): (&str, bool)| RdmaPort { device: device.into(), number: "1".into(), is_active };
    Links { addresses: addresses.collect(), ports: [("mlx5_1", false), ("mlx5_10", true)].map(port).into() }
}

fn write(root: &Path, path: &str, content: &str) {
    std::fs::create_dir_all(root.join(path).parent().unwrap()).unwrap();
    std::fs::write(root.join(path), content).unwrap();
}

#[test]
fn a_pools_settings_replace_the_common_ones_and_the_images() {
    let table = serde_json::json!({
        "interfaces": ["absent0"],
        "rdma_devices": ["mlx5_0", "mlx5_1:1"],
        "env": { "NCCL_IB_TC": 1, "LD_LIBRARY_PATH": "/site:$LD_LIBRARY_PATH" },
        "pools": { "a": { "interfaces": ["lo"], "env": { "NCCL_IB_TC": 106 } } },
    });
    let fabric = serde_json::from_value::<Fabric>(table).unwrap().of_pool("a");
    let mut all = variables(&[(NCCL_INTERFACES, "^docker0"), ("LD_LIBRARY_PATH", "/image")]);
    all.extend(fabric.job_variables().into_iter().map(|(name, value)| (name, value.into_bytes())));
    add_pool(&mut all);

    let names = [NCCL_INTERFACES, HCCL_INTERFACES, GLOO_INTERFACES, "NCCL_IB_HCA", "NCCL_IB_TC", "LD_LIBRARY_PATH"];
    let values = names.map(|name| text(&all, name).unwrap());
    assert_eq!(values, ["=lo", "=lo", "lo", "=mlx5_0,mlx5_1:1", "106", "/site:/image"]);
    assert!(all.keys().all(|name| !name.starts_with(FABRIC_PREFIX)));
}

#[test]
fn an_interface_is_guessed_only_if_the_site_has_chosen_none() {
    let root = tempfile::tempdir().unwrap();
    for (file, interfaces, expected) in [
        ("#NCCL_SOCKET_IFNAME=bond0\n", ["mgmt0", "bond0"], Some("=mgmt0")),
        ("NCCL_SOCKET_IFNAME=bond0\n", ["mgmt0", "bond0"], None),
        ("", ["mgmt0", "ib0"], None),
        ("", ["ib1", "ib0"], Some("=ib1")),
    ] {
        write(root.path(), "etc/nccl.conf", file);
        let mut all = variables(&[]);
        add_guesses(&mut all, &links(&interfaces), root.path());

        assert_eq!(text(&all, NCCL_INTERFACES), expected, "{file} {interfaces:?}");
        assert_eq!(text(&all, HCCL_INTERFACES).unwrap(), format!("={}", interfaces[0]));
    }

    let mut chosen = variables(&[(CHOSEN_ADDRESS_VARIABLE, "1")]);
    add_guesses(&mut chosen, &links(&["bond0", "ib0"]), root.path());
    assert_eq!(text(&chosen, NCCL_INTERFACES), Some("=bond0"));
}

#[test]
fn each_cause_of_tcp_is_named_until_it_is_repaired() {
    let root = tempfile::tempdir().unwrap();
    let found = |pairs: &[(&str, &str)]| warnings::find(&variables(pairs), &links(&["eth0"]), root.path()).concat();
    assert_eq!(found(&[]), "", "these chips do not use NCCL");

    write(root.path(), "dev/nvidiactl", "");
    for (cause, repair) in [
        ("/dev/infiniband", "dev/infiniband/uverbs0"),
        ("libibverbs is missing", "usr/lib64/libibverbs.so.1"),
        ("libmlx5 is missing", "usr/lib64/libmlx5.so.1"),
    ] {
        assert!(found(&[]).contains(cause), "{cause}");
        write(root.path(), repair, "");
    }

    for (name, value, is_warned) in [
        ("NCCL_IB_DISABLE", "0", false),
        ("NCCL_IB_DISABLE", "1", true),
        ("NCCL_NET", "Socket", true),
        ("NCCL_IB_HCA", "mlx5_1", false),
        ("NCCL_IB_HCA", "=mlx5_1", true),
        ("NCCL_IB_HCA", "^=mlx5_1", false),
        ("NCCL_IB_HCA", "mlx5_10:2", true),
        (INTERFACES_VARIABLE, "ib*", true),
    ] {
        assert_eq!(!found(&[(name, value)]).is_empty(), is_warned, "{name}={value}");
    }

    for line in ["export NCCL_ALGO=Ring", "NCCL_ALGO = Ring", "NCCL_ALGO=\"Ring\"", "NCCL_ALGO=Ring\r"] {
        write(root.path(), "etc/nccl.conf", &format!("# a = b\n{line}\n"));
        assert!(found(&[]).contains("misread line 2"), "{line}");
    }
}

//! Files that other tools write: CDI specifications and hourly series.

use adapter_builtin::local::cdi_device_names;
use node_cli::spot::points_of;

const KIND: &str = "vendor.example/gpu";

const SPEC: &str = r#"kind: vendor.example/gpu
containerEdits:
  env: [MODE=void]
  mounts: [{ hostPath: /usr/lib/a.so, containerPath: /lib/a.so }]
devices:
- { name: "0", containerEdits: { deviceNodes: [{ path: /dev/gpu0 }] } }
- { name: GPU-a, containerEdits: { deviceNodes: [{ path: /dev/gpu0 }] } }
- { name: all, containerEdits: { deviceNodes: [{ path: /dev/gpu0 }, { path: /dev/gpu1 }] } }
"#;

pub(super) const SEEDS: &[(u8, &str)] = &[
    (b'y', SPEC),
    (b'j', r#"{"kind":"vendor.example/gpu","devices":[{"name":"0","containerEdits":{"env":["A=1"]}},{"name":"1"}]}"#),
    (b's', "time,chip_price,carbon\n2027-01-31T09:00+08:00,12.5,\n2027-01-31T02:00Z,,310.6\n"),
];

/// A device is selected once, however often it is named, and `all` is not a device. An error is one line.
pub(super) fn cdi(file: &str, bytes: &[u8]) -> bool {
    let folder = tempfile::tempdir().expect("a temporary folder");
    std::fs::write(folder.path().join(file), bytes).expect("the folder is writable");
    let select = |names: &[String]| cdi_device_names(names, &[folder.path().to_owned()]);
    let devices = match select(&[KIND.to_owned()]) {
        Ok(devices) => devices,
        Err(why) => {
            assert!(!why.contains('\n'), "{why}");
            return false;
        }
    };
    assert!(devices.is_sorted_by(|a, b| a < b) && devices.iter().all(|name| name != "all"), "{devices:?}");
    let names: Vec<String> = devices.iter().map(|name| format!("{KIND}={name}")).chain([KIND.to_owned()]).collect();
    assert_eq!(select(&names), Ok(devices));
    true
}

/// Every point has a time that the node can read, and a byte order mark changes nothing.
pub(super) fn series(text: &str) -> bool {
    let text = text.trim_start_matches('\u{feff}');
    let Ok(points) = points_of(text) else { return false };
    assert!(points.iter().all(|point| point.time.parse::<jiff::Timestamp>().is_ok()), "{points:?}");
    assert_eq!(points_of(&format!("\u{feff}{text}")), Ok(points));
    true
}

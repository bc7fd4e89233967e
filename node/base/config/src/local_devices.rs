//! The reference of `[adapters.local.devices]`. Its type is declared with the `local` backend, because workers share it.

use crate::section::{KeyDoc, SectionDoc};

pub(crate) const REFERENCE: SectionDoc = SectionDoc {
    doc: &[" The devices that runs get. See docs/operate/accelerators.md."],
    keys: &[
        KeyDoc {
            name: "required",
            doc: &[" If true, declared chips are offered only if this machine has devices of their model."],
        },
        KeyDoc {
            name: "rdma",
            doc: &[r#" Whether runs with chips and `network = "host"` get the InfiniBand and RoCE devices."#],
        },
        KeyDoc { name: "cdi_dirs", doc: &[" Directories of CDI specifications. A later one takes precedence."] },
        KeyDoc {
            name: "chips",
            doc: &[r#" Chips that are not detected, as in `[{ model = "MLU370", cdi = ["cambricon.com/mlu"] }]`."#],
        },
        KeyDoc {
            name: "check_command",
            doc: &[
                r#" Checks this machine after a boot and after a suspect failure, as in `["dcgmi", "diag", "-r", "1"]`."#,
            ],
        },
        KeyDoc { name: "check_timeout_ms", doc: &[" Milliseconds after which that check has failed."] },
        KeyDoc {
            name: "check_interval_ms",
            doc: &[" Milliseconds after which the idle machine repeats that check, which yields to runs. 0: never."],
        },
        KeyDoc {
            name: "fabric",
            doc: &[
                " The interfaces, adapters, variables and files for NCCL and HCCL. See docs/operate/accelerators.md.",
            ],
        },
    ],
};

#[cfg(test)]
mod tests {
    use crate::Detail;
    use crate::tests::load_file as load;

    #[test]
    fn devices_are_checked_and_survive_printing_and_backups() {
        let text = "[adapters.local.devices]\nrequired = false\n[[adapters.local.devices.chips]]\nmodel = 'MLU370'\n\
            nodes = { 0 = ['/dev/a'] }\nenv = { A = '{ids}' }\n";
        let loaded = load(text).unwrap();
        assert!(!loaded.config.adapters.local.devices.required);
        for text in [crate::print(&loaded, Detail::Plain), loaded.config.to_toml()] {
            assert_eq!(load(&text).unwrap().config, loaded.config);
        }
        for (from, to, cause) in
            [("nodes", "nods", "unknown field: found `nods`"), ("/dev/a", "a", "not an absolute path")]
        {
            let error = load(&text.replace(from, to)).unwrap_err().to_string();
            assert!(error.contains(cause), "{error}");
        }
    }
}

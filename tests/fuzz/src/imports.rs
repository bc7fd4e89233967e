//! Files that operators and users import.
//!
//! | letter | the rest of the input |
//! |---|---|
//! | `f` | a CSV or xlsx file of pools |
//! | `x` | the XML parts of a workbook, which the target zips |
//! | `j` | an sbatch script, a Kubernetes, PyTorch or Volcano job, or a file of SkyPilot or dstack |
//! | `t` | a tariff |

use crate::{SEPARATOR, Target, parts, tagged};
use consensus_billing::money::MICRO_MAX;
use consensus_billing::tariff::Tariff;
use cpi::dictionary::Dictionary;
use node_cli::task::import;
use node_import::{Import, PROBLEMS_MAX, Problem};
use std::collections::BTreeMap;
use std::io::{Cursor, Write as _};
use zip::CompressionMethod;

pub(crate) const TARGET: Target = Target {
    name: "imports",
    seeds,
    words: "\n==\n|host|partner|firmness|carbon|compute_class|memory_price|(GB)|(元)|合计|8*|×|1,024|1.024|1e9|GiB|€|\
            (total)|/卡/月|万元|单位|单价|price|32条|2颗|112C/224T|per server|$|\
            <row r=\"2\">|</row>|<c r=\"B2\">|</c>|<v>|</v>| t=\"s\"| t=\"b\"| t=\"e\"| t=\"d\"| t=\"str\"| s=\"1\"|\
            <f>|XFD1048576|ZZZZZZZ|&#x|&amp;|_x000D_|<![CDATA[|<r><t>|<rPh>| state=\"hidden\"|\n#SBATCH |--nodes=|\
            --gpus=|--gpus-per-task=|--cpus-per-gpu=|--mem-per-gpu=|--ntasks-per-node=|--signal=B:USR1@|--tmp=|\
            --constraint=|--container-image=|--no-requeue|hetjob|$SLURM_MEM_PER_CPU|$SLURM_ARRAY_TASK_STEP|\
            $SLURM_JOB_NAME|#!/usr/bin/env python|envFrom|fieldRef|workingDir|initContainers|imagePullSecrets|\
            PyTorchJob|pytorchReplicaSpecs|Master|Worker|subdomain|shards-0.|--ntasks-per-gpu=|END_OF_JOB|\
            dev-environment|any_of|image_id|workdir|nodes: |${{|$SKYPILOT_NODE_IPS|[$USD]|&quot;GB&quot;|#,##0.00|\
            terminationGracePeriodSeconds|ephemeral-storage|$(|\u{feff}|\u{85}|\u{2028}|\u{a0}|\r\n",
    check: |input| match input {
        [b'f', file @ ..] => pools_as_saved(file),
        [b'x', xml @ ..] => pools(&workbook(xml, CompressionMethod::Stored)).is_ok(),
        [b'j', text @ ..] => cpi::text::decode(text).is_ok_and(|text| job(&text)),
        [b't', text @ ..] => str::from_utf8(text).is_ok_and(tariff),
        _ => false,
    },
};

const TYPED: &str = "算力资源清单;;\r\n\r\n序号;资源池;台数;CPU核数;内存（GB）;存储;GPU型号;卡数;卡时单价(元)\r\n\
                     1;GPU;1 200台;2*32;５１２Ｇ;7,68T;A100-80G;8卡;12,50\r\n2; cpu ;３;128核;1,024;-;无;0;\r\n合计;;1203\r\n";

const SCRIPT: &str = r#"#!/bin/bash -l
#SBATCH -J "my sweep" -N 2 -n4 -c 4
#SBATCH --mem-per-cpu=2GB --gres=gpu:a100:2,lscratch:10
#SBATCH --time=1-4:00 --array=1-9:2%3 --export=ALL,MODE=no
module load cuda
srun --label echo $SLURM_ARRAY_TASK_COUNT $SLURM_GPUS $SLURM_JOB_NAME
"#;

const JOB: &str = r#"apiVersion: batch/v1
kind: Job
metadata: { name: shards }
spec:
  completions: 5
  parallelism: 2
  completionMode: Indexed
  backoffLimit: 1
  activeDeadlineSeconds: 600
  template:
    spec:
      nodeSelector: { nvidia.com/gpu.product: NVIDIA-H100-80GB-HBM3 }
      containers:
      - name: main
        image: python:3.12
        command: [printf, "%s"]
        args: ["$(OUT) $(JOB_COMPLETION_INDEX)", "$(TOKEN)"]
        env:
        - { name: OUT, value: "007" }
        - { name: TOKEN, valueFrom: { secretKeyRef: { name: hub, key: token } } }
        resources:
          requests: { cpu: 500m, memory: 1Gi }
          limits: { memory: 16G, nvidia.com/gpu: 2 }
"#;

const PYTORCH: &str = "kind: PyTorchJob
spec:
  nprocPerNode: '8'
  pytorchReplicaSpecs:
    Master: { template: { spec: { containers: [{ image: a, command: [printenv, RANK] }] } } }
    Worker: { replicas: 3, template: { spec: { containers: [{ image: a, command: [printenv, RANK] }] } } }
";

const VOLCANO: &str = r#"apiVersion: batch.volcano.sh/v1alpha1
kind: Job
spec:
  minAvailable: 4
  maxRetry: 2
  plugins: { env: [], pytorch: ["--master=chief", "--worker=worker", "--port=2222"] }
  tasks:
  - { name: worker, replicas: 3, template: { spec: { containers: [{ image: a, command: [printenv, RANK] }] } } }
  - { name: chief, replicas: 1, template: { spec: { containers: [{ image: a, command: [printenv, RANK] }] } } }
"#;

const SKYPILOT: &str = "num_nodes: 2
resources:
  accelerators: {A100:8, H100:4}
  memory: 32+
  use_spot: true
envs: { SIZE: 3.10, HF_TOKEN: x }
file_mounts: { /data: s3://corpus/2026 }
setup: echo set up
run: echo $SKYPILOT_NODE_RANK $SIZE
";

const SKYPILOT_SERVICE: &str = "name: My_Model
service:
  readiness_probe: { path: /v1/models, initial_delay_seconds: 1800 }
  replica_policy: { min_replicas: 0, max_replicas: 3, base_ondemand_fallback_replicas: 1 }
resources: { ports: 8080, use_spot: true }
run: serve
";

const DSTACK: &str = r#"type: service
env: [HF_TOKEN, MODEL=a=b]
commands:
  - echo $MODEL $DSTACK_GPUS_NUM
port: 80:8000
model: Qwen/Qwen3-8B
replicas: 1..4
resources: { gpu: "24GB..:2", disk: 100GB.. }
"#;

const TARIFF: &str = r#"name = "a"
pool = "main"
currency = "CNY"
time_zone = "Europe/Berlin"
first_day = 2027-01-01
last_day = 2027-12-31
price = { cpu_core_hour = 0.1, memory_gib_hour = 0, chip_hour = "28.00" }
rate = [{ name = "peak", days = ["mon", "Tuesday"], from = 09:00:00, to = "12:00", chip_hour = 40 }]
discount_percent = { dalian = 12.5 }
rebate = [{ above_per_month = 1000, percent = 10 }, { above_per_month = 100, percent = 5 }]
"#;

/// The parts of a workbook with their usual content, in the order in which an input replaces them.
const WORKBOOK: [(&str, &str); 6] = [
    (
        "xl/worksheets/sheet1.xml",
        r#"<worksheet><dimension ref="A1:D3"/><sheetData><row r="1"><c r="A1" t="s"><v>0</v></c><c t="s"><v>1</v></c>
<c t="inlineStr"><is><t>cores</t></is></c><c t="str"><f>A9</f><v>memory (GB)</v></c></row>
<row r="2"><c r="A2" t="s"><v>2</v></c><c r="B2"><v>4</v></c><c s="0"><v>64</v></c><c t="n"><v>512</v></c></row>
<row><c r="B3"><v>2</v></c><c><v>16.5</v></c><c><v>1e2</v></c></row></sheetData>
<mergeCells count="1"><mergeCell ref="A2:A3"/></mergeCells></worksheet>"#,
    ),
    (
        "xl/sharedStrings.xml",
        r#"<sst count="3" uniqueCount="3"><si><t>pool</t></si><si><r><t>serv</t></r><r><t>ers</t></r></si>
<si><t xml:space="preserve">gpu </t></si></sst>"#,
    ),
    (
        "xl/styles.xml",
        r#"<styleSheet><numFmts count="1"><numFmt numFmtId="164" formatCode="[h]:mm"/></numFmts>
<cellXfs count="2"><xf numFmtId="0"/><xf numFmtId="164"/></cellXfs></styleSheet>"#,
    ),
    (
        "xl/workbook.xml",
        r#"<workbook xmlns:r="http://schemas.openxmlformats.org/officeDocument/2006/relationships">
<workbookPr date1904="1"/><sheets><sheet name="S" r:id="r1"/></sheets>
<definedNames><definedName name="n">S!A1</definedName></definedNames></workbook>"#,
    ),
    (
        "xl/_rels/workbook.xml.rels",
        r#"<Relationships><Relationship Id="r1" Target="worksheets/sheet1.xml"
Type="http://schemas.openxmlformats.org/officeDocument/2006/relationships/worksheet"/></Relationships>"#,
    ),
    (
        "_rels/.rels",
        r#"<Relationships><Relationship Id="r1" Target="xl/workbook.xml"
Type="http://schemas.openxmlformats.org/officeDocument/2006/relationships/officeDocument"/></Relationships>"#,
    ),
];

fn seeds() -> Vec<Vec<u8>> {
    let xml = |count: usize| WORKBOOK.map(|(_, xml)| xml.as_bytes())[..count].join(SEPARATOR);
    let mut seeds = vec![tagged(b'f', workbook(&xml(1), CompressionMethod::Deflated)), tagged(b't', TARIFF)];
    seeds.extend([node_import::TEMPLATE, TYPED].map(|csv| tagged(b'f', csv)));
    seeds.extend([1, 2, 3, WORKBOOK.len()].map(|count| tagged(b'x', xml(count))));
    seeds.extend([SCRIPT, JOB, include_str!("../../../examples/sbatch/pi.sbatch")].map(|text| tagged(b'j', text)));
    seeds.extend([PYTORCH, VOLCANO, SKYPILOT, SKYPILOT_SERVICE, DSTACK].map(|text| tagged(b'j', text)));
    seeds
}

fn workbook(xml: &[u8], method: CompressionMethod) -> Vec<u8> {
    let (mut archive, mut given) = (zip::ZipWriter::new(Cursor::new(Vec::new())), parts(xml));
    for (name, usual) in WORKBOOK {
        archive.start_file(name, zip::write::SimpleFileOptions::default().compression_method(method)).expect("new");
        archive.write_all(given.next().unwrap_or(usual.as_bytes())).expect("in memory");
    }
    archive.finish().expect("in memory").into_inner()
}

/// A file gives complete pools, or a bounded list of problems. No message passes control characters to a terminal.
fn pools(file: &[u8]) -> Result<Import, Vec<Problem>> {
    let result = node_import::read(file, None, &Dictionary::latest());
    let messages: Vec<&String> = match &result {
        Ok(import) => import.notes.iter().collect(),
        Err(problems) => problems.iter().flat_map(|problem| [&problem.place, &problem.message]).collect(),
    };
    assert_eq!(messages.iter().find(|message| message.contains(char::is_control)), None);
    match &result {
        Ok(import) => {
            assert!((1..=import.rows).contains(&import.pools.len()), "{import:?}");
            assert!(import.pools.is_sorted_by(|one, next| one.name < next.name), "{import:?}");
            for pool in &import.pools {
                assert_eq!(node_import::values::name(&pool.name).as_ref(), Ok(&pool.name));
                assert!(!pool.classes.is_empty(), "{pool:?}");
                for class in &pool.classes {
                    let each = class.per_server;
                    assert!(class.servers > 0 && each.cpu_milli > 0 && each.memory_bytes > 0, "{class:?}");
                    assert_eq!(class.chip.is_some(), each.chip_milli > 0, "{class:?}");
                }
            }
        }
        Err(problems) => assert!((1..=PROBLEMS_MAX).contains(&problems.len())),
    }
    result
}

/// Text gives the same result if it is saved as UTF-16 with CRLF.
fn pools_as_saved(file: &[u8]) -> bool {
    let result = pools(file);
    let is_plain = |text: &&str| !text.starts_with("PK") && !text.contains(['\0', '\r', '\u{feff}']);
    if let Some(text) = str::from_utf8(file).ok().filter(is_plain) {
        let saved = format!("\u{feff}{}", text.replace('\n', "\r\n"));
        assert_eq!(pools(&saved.encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<_>>()), result);
    }
    result.is_ok()
}

/// The imported document is YAML without control characters, in which the job's text stays text.
fn job(text: &str) -> bool {
    let Ok(draft) = import::convert(text, "file") else { return false };
    let yaml = draft.to_yaml();
    assert!(!yaml.contains(|c: char| c.is_control() && c != '\n' && c != '\t'), "{yaml:?}");
    if let Err(error) = cpi::text::parse_yaml(&yaml) {
        panic!("{error:?}\n{yaml}");
    }
    // A draft that exceeds a limit fails validation; the user must edit it.
    let Ok(task) = import::check(&yaml) else { return false };
    assert_eq!(task.name, draft.name, "{yaml}");
    assert_eq!(task.env, draft.env.iter().cloned().collect::<BTreeMap<_, _>>(), "{yaml}");
    let command = draft.script.as_deref().map_or(draft.command.clone(), cpi::task::script_command);
    assert_eq!(task.command, command, "{yaml}");
    true
}

/// A tariff has a rate from its first instant on, and no discount or rebate exceeds the amount.
fn tariff(text: &str) -> bool {
    let Ok(tariff) = Tariff::parse(text, &jiff::tz::TimeZone::UTC) else { return false };
    let starts: Vec<_> = tariff.rates_in(&tariff.span).map(|(at, _)| at).collect();
    assert!(starts.first() == Some(&tariff.span.start) && starts.is_sorted_by(|a, b| a < b), "{starts:?}");
    for micro in [1, 1_000_000_000, MICRO_MAX] {
        assert!(tariff.rebate(micro) <= micro);
        assert!(tariff.discounts.keys().all(|partner| tariff.discounted(micro, partner) <= micro));
    }
    true
}

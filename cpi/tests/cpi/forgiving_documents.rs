//! Tests of task documents as people write and save them: short forms, anchors, encodings and the wording of errors.

use cpi::dictionary::Dictionary;
use cpi::task::job::TaskArray;
use cpi::task::{Format, ParsedTask, TaskDocument, parse_document, parse_task, script_of, validate_task};
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use serde_json::{Value, json};

const FINETUNE: &str = r#"name: finetune
image: pytorch/pytorch:2.5.1-cuda12.4-cudnn9-runtime
workdir: .
run: |
  pip install -r requirements.txt
  torchrun --nproc-per-node 8 train.py --out checkpoints
resources: { gpus: "H800:8", cpu: 32, memory: 256G }
inputs: [{ path: data, from: "s3://corpus/2026/" }]
outputs: [checkpoints/, "*.json"]
secrets: [HF_TOKEN]
checkpoint: { path: checkpoints, every: 30m }
max_runtime: 1-00:00:00
"#;

fn parse(text: &str) -> ParsedTask {
    ParsedTask::parse(text.as_bytes(), Format::Yaml).unwrap_or_else(|error| panic!("{text}\n{error}"))
}

/// The canonical form of a valid task with these further lines.
fn canonical(lines: &str) -> Value {
    let task = parse(&format!("name: x\ncommand: [ls]\n{lines}\n")).document;
    validate_task(&task, &Dictionary::first()).unwrap_or_else(|errors| panic!("{lines}\n{errors:?}"));
    json!(task)
}

/// The error message for an invalid document.
fn refusal(text: &str, format: Format) -> String {
    match ParsedTask::parse(text.as_bytes(), format) {
        Err(error) => error.to_string(),
        Ok(parsed) => {
            let errors = validate_task(&parsed.document, &Dictionary::first()).expect_err(text);
            let (field, at) = parsed.places.locate(&errors[0].field);
            format!("line {}: {field}: {}", at.map_or(0, |at| at.line), errors[0].message)
        }
    }
}

#[test]
fn a_fine_tuning_job_is_read_as_written() {
    let task = parse(FINETUNE).document;
    validate_task(&task, &Dictionary::first()).unwrap();
    let script = "pip install -r requirements.txt\ntorchrun --nproc-per-node 8 train.py --out checkpoints\n";
    assert_eq!(script_of(&task.command), Some(script));
    let task = json!(task);
    let chips = json!({ "model": "H800", "count": 8 });
    assert_eq!(task["resources"], json!({ "chips": chips, "cpu": 32, "memory": 256u64 << 30, "storage": 1 << 30 }));
    assert_eq!(task["inputs"], json!([{ "path": "data", "from": "s3://corpus/2026/" }]));
    assert_eq!(task["outputs"], json!([{ "path": "checkpoints/" }, { "path": "*.json" }]));
    assert_eq!(task["checkpoint"], json!({ "path": "checkpoints", "every": 1800 }));
    assert_eq!(json!([task["workdir"], task["secrets"], task["max_runtime"]]), json!([".", ["HF_TOKEN"], 86_400]));
    assert!(parse_document(FINETUNE.as_bytes(), Format::Yaml).is_err(), "options are never dropped");
}

#[test]
fn a_script_stops_at_its_first_failing_line_with_or_without_bash() {
    let run = |script: &str, path: &str| {
        let command = cpi::task::script_command(script);
        let output = std::process::Command::new(&command[0]).args(&command[1..]).env("PATH", path).output().unwrap();
        (output.status.code().unwrap(), String::from_utf8(output.stdout).unwrap())
    };
    for path in ["/usr/bin:/bin", "/nonexistent"] {
        assert_eq!(run("echo \"it's $#\"\n(exit 3)\necho no", path), (3, "it's 0\n".to_owned()));
        assert_eq!(run("echo \"ps $#$CAUSEWAY_SCRIPT\"\n(exit 3)\necho no", path), (3, "ps 0\n".to_owned()));
    }
    assert_eq!(run("[[ a == a ]] && echo bash\nfalse | cat\necho no", "/usr/bin:/bin"), (1, "bash\n".to_owned()));

    let search = "grep -c queue-broker /proc/$$/cmdline || echo absent";
    assert_eq!(run(search, "/usr/bin:/bin"), (0, "0\nabsent\n".to_owned()));
    assert_eq!(script_of(&cpi::task::script_command(search)), Some(search));
}

#[test]
fn short_forms_mean_the_same_as_long_ones() {
    for (short, long) in [
        ("resources: { gpus: 8 }", "resources: { chips: { kind: GPU, count: 8 } }"),
        ("resources: { gpus: 0.5 }", "resources: { chips: { kind: gpu, milli: 500 } }"),
        ("resources: { accelerators: { A100: 4 } }", "resources: { chips: { model: A100, count: '4' } }"),
        ("resources: { gpus: 0, cpu: 1.0, storage: 0x40000000 }", "resources:\ninputs:\nenv:\n---"),
        ("resources: { memory: 1e9, cpu: .5 }", "resources: { memory: 1gb, cpu: 500m }"),
        ("objective: !cost\ndurability: { local: null }", "objective: cost\ndurability: local"),
        ("array: 0-999%10", "array: { indices: 0-999, concurrency: 10 }"),
        ("array: [1, 3, 5-7]", "array: { indices: '1,3,5-7' }"),
        ("after: prepare\nsecrets: A", "after: [prepare]\nsecrets: { A: }"),
        ("checkpoint: ./ckpt/", "checkpoint: { path: ckpt, every: 30 min }"),
        ("env: [A=b=c, B=, { name: C, value: 007 }]", "env: { A: b=c, B: '', C: '007' }"),
        ("outputs: [./a, ./b//]", "outputs: [{ path: a }, { path: b/, optional: no }]"),
        ("outputs: { path: ./a/, to: 'S3://b/k/' }", "outputs: [{ path: a/, to: 's3://b/k/' }]"),
        (
            "x-a: &a { cpu: 2, memory: 1G }\nx-b: &b { cpu: 3, gpus: 1 }\nresources: { memory: 2G, <<: [*a, *b] }",
            "resources: { cpu: 2, memory: 2G, gpus: 1 }",
        ),
    ] {
        assert_eq!(canonical(short), canonical(long), "{short}");
    }
    let env = canonical("env: { A: yes, B: 3.10, C: 1e-4, D: 12:30, E: !!str null }");
    assert_eq!(env["env"], json!({ "A": "yes", "B": "3.10", "C": "1e-4", "D": "12:30", "E": "null" }));
}

#[test]
fn an_input_has_a_default_path() {
    for (from, path) in [
        ("train.py", "train.py"),
        ("./src/util.py", "src/util.py"),
        ("data/", "data"),
        ("./", "."),
        ("../shared/vocab.txt", "vocab.txt"),
        ("/srv/sets/imagenet/", "imagenet"),
        ("~/a.csv", "a.csv"),
        ("src/**/*.py", "src"),
        ("*.py", "."),
        ("s3://bucket/sets/a.tar", "a.tar"),
        ("s3://bucket/2026/", "2026"),
        ("https://example.org/a.zip?token=b/c", "a.zip"),
        ("task:prepare/out/", "out"),
        ("task:prepare/", "."),
    ] {
        assert_eq!(canonical(&format!("inputs: ['{from}']"))["inputs"], json!([{ "path": path, "from": from }]));
    }
    canonical("inputs: ['*.py', '*.txt', src/, src/extra.py]");
}

#[test]
fn array_indices_are_bounded() {
    let indices = |text: &str| TaskArray::parse(text).and_then(|array| array.indices());
    assert_eq!(indices("9, 0-6:3,3%2"), Ok(vec![0, 3, 6, 9]));
    assert_eq!(indices("1-100000").unwrap().len(), 100_000);
    for text in ["", "0-100000", "1-100000,0", "0-4294967295", "5-1", "0-9:0", "a", "1,", "0-9%"] {
        assert!(indices(text).is_err(), "{text}");
    }
}

#[test]
fn saved_forms_of_a_file_give_the_same_task() {
    let text = FINETUNE.replace("finetune", "微调 # 注释");
    let utf16 = |text: &str, unit: fn(u16) -> [u8; 2]| text.encode_utf16().flat_map(unit).collect::<Vec<u8>>();
    let json = serde_json::to_string_pretty(&parse(&text).document).unwrap();
    for bytes in [
        format!("\u{feff}{text}").into_bytes(),
        text.replace('\n', "\r\n").into_bytes(),
        text.replace('\n', "\r").into_bytes(),
        format!("---\n{text}---\n# end\n\u{1a}").into_bytes(),
        text.replace(' ', "\u{a0}").into_bytes(),
        text.replace(", ", ",\u{3000}").into_bytes(),
        utf16(&format!("\u{feff}{text}"), u16::to_be_bytes),
        utf16(&text, u16::to_le_bytes),
        encoding_rs::GBK.encode(&text).0.into_owned(),
        json.replace("  ", "\t").into_bytes(),
    ] {
        assert_eq!(parse_task(&bytes, Format::Yaml), Ok(parse(&text).document), "{}", bytes.escape_ascii());
    }
    let latin = cpi::text::decode(b"name: x\n# r\xe9sultat\n").unwrap_err();
    assert_eq!(latin.line, 2, "Windows-1252 is not misread as Chinese");
}

#[test]
fn what_is_valid_but_probably_not_meant_gets_a_warning() {
    for (line, words) in [
        ("resources: { storage: 100 }", "100 means 100 bytes"),
        ("outputs: [a.txt，b.txt]", "full-width comma"),
        ("image: “python”", "typographic quotes"),
        ("run: pip\u{a0}install", "non-breaking"),
    ] {
        let warnings = parse(&format!("name: x\n{line}\n")).warnings;
        assert!(matches!(&warnings[..], [one] if one.starts_with("line 2: ") && one.contains(words)), "{warnings:?}");
    }
    assert_eq!(parse(FINETUNE).warnings, [""; 0]);
}

#[test]
fn errors_name_the_line_and_what_to_write() {
    let mut wrong = Vec::new();
    for (lines, line, words) in [
        ("resources: { gpu: 1 }", 3, "did you mean `gpus`? It is the short form of `chips`"),
        ("gpu: 1", 3, "did you mean `resources.gpus`?"),
        ("memory: 1G", 3, "did you mean `resources.memory`?"),
        ("resources:\n  image: a", 4, "at the top level"),
        ("resources: { limits: { cpu: 1 } }", 3, "directly under `resources`"),
        ("user: root", 3, "this needs an `image`"),
        ("user: ann", 3, "write one of root"),
        ("cmd: [a]", 3, "did you mean `command`?"),
        ("args: [a]", 3, "put the arguments in `command`"),
        ("setup: a", 3, "did you mean `environment.setup`?"),
        ("time: 1", 3, "did you mean `max_runtime`?"),
        ("maxRuntime: 1", 3, "did you mean `max_runtime`?"),
        ("num_nodes: 2", 3, "did you mean `ranks`?"),
        ("envs: {}", 3, "did you mean `env`?"),
        ("file_mounts: {}", 3, "did you mean `inputs`?"),
        ("type: task", 3, "here; every task is a batch job"),
        ("run: ls", 3, "either this or `command`"),
        ("max_runtime: 4:00", 3, "hours and minutes or minutes and seconds"),
        ("resources: { memory: 512m }", 3, "M or MiB"),
        ("resources:\n  memory: 4096", 4, "resources.memory: at least 1 MiB; this is 4096 bytes"),
        ("resources:\n  gpus: P100", 4, "resources.gpus: the dictionary"),
        ("array: 10", 3, "write 0-9 for 10 elements"),
        ("env:\n  HUB_TOKEN:\n\nranks: 1", 4, "`HUB_TOKEN`: the variable has no value"),
        ("ranks: two", 3, "`ranks` expects a whole number"),
        ("priority: -1", 3, "out of range"),
        ("outputs: a, b", 3, "`outputs` expects a list"),
        ("outputs: [*.json]", 3, "put a pattern in quotes"),
        ("outputs:\n  - optional: true", 4, "`path` is required in outputs[0]"),
        ("outputs:\n  - { path: a, to: 's3://b/' }\n  - /abs", 5, "outputs[1]: must be relative"),
        ("outputs: [{ path: a, to: 'https://b/' }]", 3, "outputs[0].to: an s3:// URL"),
        ("inputs:\n  - https://me:hunter2@host/a\n  - b", 4, "inputs[0]: a URL must not contain credentials"),
        ("inputs: ['s3://key:hunter2/x@bucket/a']", 3, "must not contain credentials"),
        ("inputs: ['gs://bucket/a']", 3, "only s3://"),
        ("secrets: [TOKEN=hunter2]", 3, "only the secret's name"),
        ("secrets: { TOKEN: hunter2 }", 3, "list only names"),
        ("secrets: A\nenv: [A=1]", 3, "secrets: `env` sets a variable of the same name"),
        ("grace_period: 2h", 3, "at most 1h"),
        ("checkpoint: a/b\nvolumes: [{ name: a, size: 1G, path: a }]", 4, "overlaps \"a/b\""),
        ("volumes: [cache]", 3, "NAME:PATH"),
        ("volumes: ['a:x', 'b:x/y']", 3, "overlaps"),
        ("volumes: [{ name: a, size: 1G, path: a, home: true }]", 3, "for a lasting volume"),
        ("inputs: ['hf://a/b/model.gguf']", 3, "`include`"),
        ("inputs: [{ from: 's3://b/k', include: x }]", 3, "hf:// or modelscope://"),
        ("inputs: ['hf://a/b']\noutputs: [b/x]", 3, "read-only"),
        ("resources:\n\tcpu: 1", 4, "indented with a tab"),
        ("image：a\nranks: 1", 3, "full-width or typographic character ："),
        ("resources: { cpu: 1，memory: 1G }", 3, "full-width or typographic character ，"),
        ("image: \"a\nranks: 1", 3, "a quote is not closed"),
        ("---\nname: y", 4, "a second document"),
    ] {
        let message = refusal(&format!("name: x\ncommand: [ls]\n{lines}\n"), Format::Yaml);
        if !message.starts_with(&format!("line {line}: ")) || !message.contains(words) || message.contains("hunter2") {
            wrong.push(format!("{lines:?}: {message}"));
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
    assert!(refusal("name: x\nflavour: a", Format::Yaml).ends_with("`flavour` here"));
    let command = refusal("name: x\ncommand: ls -l", Format::Yaml);
    assert!(command.contains(r#"`command: ["ls", "-l"]`"#) && command.contains("`run`"), "{command}");
    assert!(refusal("apiVersion: batch/v1\nkind: Job", Format::Yaml).contains("task import"));
    let json =
        |value: &str| refusal(&format!("{{\"name\": \"x\",\n \"run\": \"ls\",\n \"ranks\": {value}}}"), Format::Json);
    assert_eq!(json("[1]"), "line 3: `ranks` expects a whole number, as in `ranks: 2`");
    assert_eq!(json("0"), "line 3: ranks: 1 to 256");
    assert!(json("1,").starts_with("line 3: invalid JSON") && json("1,").contains("trailing commas"));
}

#[test]
fn aliases_cannot_multiply_a_document() {
    let mut laughs = "x-0: &a0 [lol]\n".to_owned();
    for level in 1..30 {
        laughs += &format!("x-{level}: &a{level} [{}]\n", format!("*a{}, ", level - 1).repeat(9));
    }
    assert!(refusal(&laughs, Format::Yaml).contains("aliases repeat too much"));
    let long = format!("x-a: &a {}\ncommand: [{}]", "a".repeat(60_000), "*a,".repeat(10_000));
    assert!(refusal(&long, Format::Yaml).contains("aliases repeat too much"));
}

#[test]
fn the_canonical_form_is_read_back_unchanged() {
    const TEXTS: &[&str] = &[
        "a", "./", "/", "..", "*", "b c", "no", "null", "1e3", "\"", "\\", "\n", "\r", "\u{a0}", "：", "𝄞", "#", ": ",
        "s3://", "https://", "task:", "\u{feff}", "\u{7f}",
    ];
    for seed in 0..500 {
        let mut rng = rand_chacha::ChaCha8Rng::seed_from_u64(seed);
        let number = rng.random_range(1..100_000u64);
        let mut text = || (0..rng.random_range(1..4)).map(|_| *TEXTS.choose(&mut rng).unwrap()).collect::<String>();
        let digest = cpi::ids::ContentDigest::of(&seed.to_le_bytes());
        let mut written = json!({
            "run": format!("ls {}", text()),
            "env": [format!("A={}", text())],
            "workdir": text(),
            "resources": { "gpus": format!("A100:{}.5", number % 8), "memory": format!("{number}.1G"), "cpu": "1500m" },
            "inputs": [text(), { "from": text(), "path": text() }, { "path": text(), "digest": digest },
                { "path": text(), "digest": digest, "size_bytes": number, "folder": true }],
            "outputs": [{ "path": text(), "to": text() }, text()],
            "checkpoint": { "path": text(), "every": format!("{number}ms") },
            "array": format!("0-{number}:7%3"),
            "after": [text()],
            "secrets": [text()],
            "grace_period": format!("0:0:{number}"),
        });
        written.as_object_mut().unwrap().retain(|_, _| rng.random_bool(0.7));
        written["name"] = json!("x");
        let task = parse_task(written.to_string().as_bytes(), Format::Json).unwrap();
        let bytes = serde_json::to_vec(&task).unwrap();
        assert_eq!(serde_json::from_slice::<TaskDocument>(&bytes).unwrap(), task, "seed {seed}");
        for format in [Format::Json, Format::Yaml] {
            assert_eq!(parse_task(&bytes, format).unwrap(), task, "seed {seed}");
        }
        if let Err(errors) = validate_task(&task, &Dictionary::first()) {
            assert!(errors.iter().all(|error| !error.field.is_empty()), "seed {seed}");
        }
    }
}

#[test]
fn on_exit_any_lists_every_code() {
    let task = cpi::task::parse_task(b"name: a\nrun: ls\nretry: { on_exit: any }", Format::Yaml).unwrap();
    assert!(task.spec.retry.on_exit.into_iter().eq(1..=255));
}

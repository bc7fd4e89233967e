//! Tests the choice of bases, the keys of builds, and the documents that follow from them.

use super::bases::{self, Base};
use super::builds::{Build, BuildResult};
use super::recipe::{Recipe, SETTINGS_VARIABLE, key_in};
use super::{attachment, awaited_build, spending, submission_time};
use consensus_core::negotiation::{ListPrice, Need, RunTime, SuitableClass};
use cpi::dictionary::Dictionary;
use cpi::ids::{ContentDigest, TaskId};
use cpi::resource::{ChipKind, ChipModel, GIB, Quantity};
use cpi::task::job::{ARRAY_INDEX_VARIABLE, Architecture, FolderInput, JobFeatures};
use cpi::task::{Budget, Format, TaskDocument, parse_task, validate_task};
use serde_json::json;

/// A task as a client submits it, with these requirements.
fn task(requirements: &str, fields: &str) -> TaskDocument {
    let path = ".causeway-requirements/requirements.txt";
    let digest = ContentDigest::of(requirements.as_bytes());
    let text = format!(
        "name: t\nrun: x\nenvironment: {path}\ninputs: [{{ path: {path}, digest: '{digest}', size_bytes: 1 }}]\n{fields}"
    );
    parse_task(text.as_bytes(), Format::Yaml).unwrap()
}

fn class(region: &str, chip: &str, default_image: Option<&str>) -> SuitableClass {
    SuitableClass {
        region: region.parse().unwrap(),
        default_image: default_image.map(str::to_owned),
        architecture: Architecture::X86_64,
        cuda: None,
        chip: Some(ChipModel { model: chip.to_owned(), kind: ChipKind::Gpu }),
        per_server: Quantity { cpu_milli: 64_000, memory_bytes: 4 * GIB, storage_bytes: 500 * GIB, chip_milli: 8000 },
        rank: Some(0),
    }
}

fn running_build() -> Build {
    let dataset = "env-1".to_owned();
    Build {
        dataset,
        task: TaskId([1; 16]),
        starter: None,
        lineage: None,
        regions: Vec::new(),
        result: None,
        used_ms: 0,
    }
}

fn key(task: &TaskDocument, base: &Base) -> String {
    Recipe::of(task).unwrap().key(base)
}

#[test]
fn only_what_changes_the_result_changes_the_key() {
    let base = Base::default();
    let plain = key(&task("six", ""), &base);

    for fields in ["env: { LR: '0.1' }", "resources: { gpus: 8 }", "array: 0-9", "placement: { regions: dalian }"] {
        assert_eq!(key(&task("six", fields), &base), plain, "{fields}");
    }
    for fields in ["env: { PIP_INDEX_URL: x }", "placement: { residency: CN }"] {
        assert_ne!(key(&task("six", fields), &base), plain, "{fields}");
    }

    assert_ne!(key(&task("six==1.16", ""), &base), plain);
    assert_ne!(key(&task("six", ""), &Base { image: Some("a".to_owned()), ..Base::default() }), plain);
    assert_ne!(key(&task("six", ""), &Base { architecture: Architecture::Aarch64, ..Base::default() }), plain);
}

#[test]
fn a_build_is_a_valid_task_without_chips_that_fits_its_servers() {
    let user = task("six", "resources: { gpus: 'H800:8' }\nranks: 8\nenv: { LR: '1', UV_TORCH_BACKEND: cpu }");
    let builders = vec![class("dalian", "A", None), class("beijing", "A", None)];
    let base = bases::of(&user, builders[..1].to_vec()).unwrap().remove(0);

    let recipe = Recipe::of(&user).unwrap();
    let mut build = recipe.smallest_task(&base).unwrap();
    recipe.fit_to(&mut build, &base, builders);

    validate_task(&build, &Dictionary::first()).unwrap();
    assert_eq!(key_in(&build.name), Some(recipe.key(&base).as_str()));
    assert_eq!((build.resources.chips.as_ref(), build.ranks), (None, 1));
    assert_eq!((build.resources.cpu.milli, build.resources.memory.0), (2000, 2 * GIB));
    assert_eq!(build.inputs[0].path, "requirements.txt");
    assert_eq!(Vec::from_iter(build.env.keys()), [SETTINGS_VARIABLE, "UV_TORCH_BACKEND"]);
    assert_eq!(json!(build.placement.regions), json!(["dalian"]));
    assert!(build.features().contains(JobFeatures::BUILDS.with(JobFeatures::PYTHON).with(JobFeatures::X86_64)));
}

/// Like [`task`], with another name for the environment's file.
fn task_with(name: &str, fields: &str) -> TaskDocument {
    let mut task = task("", fields);
    let path = format!(".causeway-requirements/{name}");
    task.inputs[0].path.clone_from(&path);
    task.job.environment.as_mut().unwrap().file = Some(path);
    task
}

#[test]
fn the_build_gets_the_code_but_an_edit_keeps_the_key() {
    let base = Base::default();
    let with_code = |code: &str| {
        let mut task = task("-e .", "");
        let digest = ContentDigest::of(code.as_bytes());
        task.job.folders.push(FolderInput { path: ".".to_owned(), digest, size_bytes: 1 });
        task
    };
    assert_eq!(key(&with_code("first"), &base), key(&with_code("edited"), &base));

    let build = Recipe::of(&with_code("first")).unwrap().smallest_task(&base).unwrap();
    assert_eq!(build.job.folders[0].path, ".causeway-code");
}

#[test]
fn extras_change_the_key_and_stay_only_in_the_written_document() {
    let plain = task_with("poetry.lock", "");
    let mut written = plain.clone();
    written.job.environment.as_mut().unwrap().extras.push("train".to_owned());
    assert_ne!(key(&written, &Base::default()), key(&plain, &Base::default()));

    let mut spec = written.clone();
    attachment::await_build(&mut spec, &Base::default(), &running_build());
    let environment = json!(spec.job.environment);
    assert!(environment["extras"].is_null() && environment["file"].is_null(), "{environment}");

    attachment::detach(&mut spec);
    assert_eq!(spec, written);
}

#[test]
fn conda_builds_for_the_oldest_driver_and_its_need_limits_placement() {
    let mut user = task_with("environment.yml", "resources: { gpus: 1 }");
    let newer = SuitableClass { cuda: Some(13), ..class("a", "NVH800S80", None) };
    let base_of = |classes| bases::of(&user, classes).unwrap().remove(0);

    let new = base_of(vec![newer.clone()]);
    let mixed = base_of(vec![newer, class("b", "NVH800S80", None)]);
    assert_eq!([new.cuda, mixed.cuda], [Some(13), Some(12)]);
    assert_ne!(key(&user, &new), key(&user, &mixed));

    let dataset = serde_json::from_value(json!({ "path": ".causeway-environment", "from": "data:env-1@1" })).unwrap();
    attachment::await_build(&mut user, &new, &running_build());
    attachment::attach(&mut user, &BuildResult { cuda: Some(13), ..BuildResult::default() }, dataset).unwrap();
    assert!(user.features().contains(JobFeatures::CUDA_12.with(JobFeatures::CUDA_13)));
}

#[test]
fn each_maker_of_chips_has_a_build_of_its_own() {
    let user = task("torch", "resources: { gpus: 1 }");
    let found = bases::of(&user, vec![class("a", "NVH800S80", None), class("a", "AMMI300X", None)]).unwrap();

    assert_eq!((found[0].cuda, found[1].amd_architecture), (Some(12), Some("gfx942")));
    assert_ne!(key(&user, &found[0]), key(&user, &found[1]));
    assert_ne!(key(&user, &found[0]), key(&user, &Base::default()));
}

#[test]
fn a_task_runs_only_on_chips_that_its_packages_can_use() {
    let classes = [class("a", "AMMI300X", None), class("a", "NVH800S80", None)];
    let fits = |gpus: &str, result: &BuildResult| {
        let mut user = task("torch", &format!("resources: {{ gpus: '{gpus}' }}"));
        let base = bases::of(&user, classes[..1].to_vec()).unwrap().remove(0);
        let dataset = serde_json::from_value(json!({ "path": ".causeway-environment", "from": "data:e@1" })).unwrap();

        attachment::await_build(&mut user, &base, &running_build());
        attachment::attach(&mut user, result, dataset).map_err(|error| error.to_string())?;
        let need = Need::of_document(&user, &Dictionary::latest());
        Ok::<_, String>(classes.each_ref().map(|class| need.variants[0].on(class.chip.as_ref()).is_some()))
    };
    let cuda = BuildResult { cuda: Some(12), ..BuildResult::default() };
    let both = BuildResult { has_rocm: true, ..cuda.clone() };

    assert_eq!(fits("1", &cuda), Ok([false, true]));
    assert_eq!(fits("80GB:1", &cuda), Ok([false, true]));
    assert_eq!(fits("1", &both), Ok([true, false]));
    assert_eq!(fits("1", &BuildResult::default()), Ok([true, false]));
    assert!(fits("MI300X:1", &cuda).unwrap_err().contains("NVIDIA's CUDA"));
}

#[test]
fn builds_that_differ_only_in_packages_share_a_lineage() {
    let lineage = |task: TaskDocument| Recipe::of(&task).unwrap().lineage("vision", &Base::default());

    assert_eq!(lineage(task("six", "")), lineage(task("idna", "")));
    assert_ne!(lineage(task("six", "")), Recipe::of(&task("six", "")).unwrap().lineage("speech", &Base::default()));
    assert_ne!(lineage(task("six", "")), lineage(task("six", "env: { PIP_INDEX_URL: x }")));

    let conda = lineage(task_with("environment.yml", ""));
    assert_ne!(conda, lineage(task("six", "")));
}

#[test]
fn a_file_that_was_not_uploaded_is_named() {
    let task = parse_task(b"name: t\nrun: x\nenvironment: requirements.txt", Format::Yaml).unwrap();
    let error = Recipe::of(&task).err().unwrap().to_string();
    assert!(error.contains("\"requirements.txt\""), "{error}");
}

#[test]
fn a_default_image_stays_with_its_chips() {
    let classes = vec![class("a", "NV", Some("cuda")), class("b", "AMD", Some("rocm")), class("c", "NV", Some("cuda"))];

    let found = bases::of(&task("six", "resources: { gpus: 8 }"), classes.clone()).unwrap();
    let summary = |base: &Base| json!([base.image, base.only_chip.as_ref().map(|chip| &chip.model), base.regions]);
    let expected = [json!(["cuda", "NV", ["a", "c"]]), json!(["rocm", "AMD", ["b"]])];
    assert_eq!(found.iter().map(summary).collect::<Vec<_>>(), expected);

    let own = bases::of(&task("six", "resources: { gpus: 8 }\nimage: mine"), classes.clone()).unwrap();
    assert_eq!(
        own.iter().map(summary).collect::<Vec<_>>(),
        [json!(["mine", null, ["a", "c"]]), json!(["mine", null, ["b"]])]
    );

    assert!(bases::of(&task("six", "resources: { compute: 1 PFLOPS FP16 }"), classes).is_err());
}

#[test]
fn a_task_gets_the_builds_image_and_can_be_detached_again() {
    let written = task("six", "resources: { gpus: 8 }\nafter: prepare");
    let classes = vec![class("a", "NVH800S80", Some("cuda")), class("b", "AMD", Some("rocm"))];
    let base = bases::of(&written, classes).unwrap().remove(0);
    let build = running_build();

    let mut spec = written.clone();
    attachment::await_build(&mut spec, &base, &build);
    assert_eq!((awaited_build(&spec.job), spec.job.after.len()), (Some(build.task), 2));

    let result = BuildResult { image: Some("cuda@sha256:1".to_owned()), ..BuildResult::default() };
    let dataset = serde_json::from_value(json!({ "path": ".causeway-environment", "from": "data:env-1@1" })).unwrap();
    attachment::attach(&mut spec, &result, dataset).unwrap();
    validate_task(&spec, &Dictionary::first()).unwrap();
    assert_eq!((spec.image.as_deref(), awaited_build(&spec.job)), (Some("cuda@sha256:1"), None));
    assert_eq!(spec.job.after, ["prepare"]);

    attachment::detach(&mut spec);
    assert_eq!(spec, written);
}

#[test]
fn a_task_that_waited_for_its_build_keeps_its_submission_time() {
    let id = TaskId((1234_u128 << 80).to_be_bytes());
    let build = running_build();

    let mut spec = task("six", "");
    attachment::await_build(&mut spec, &Base::default(), &build);
    assert_eq!(submission_time(id, &spec).map(|time| time.0), Some(1234));

    spec.env.insert(ARRAY_INDEX_VARIABLE.to_owned(), "3".to_owned());
    assert_eq!(submission_time(id, &spec), None);
}

#[test]
fn a_build_runs_only_as_long_as_the_budget_pays() {
    let prices = [("CNY", 72_000_000), ("CNY", 36_000_000), ("EUR", 0)];
    let prices = prices.map(|(code, hour_micro)| ListPrice::offered(code, hour_micro, 0));
    let seconds = |amount_minor, currency: &str| {
        let budget = Budget { amount_minor, currency: currency.to_owned() };
        let mut build = Recipe::of(&task("six", "")).unwrap().smallest_task(&Base::default()).unwrap();
        spending::limit_to(&mut build, &budget, &prices).ok()?;

        assert_eq!(build.budget, Some(budget));
        Some(build.max_runtime.ms / 1000)
    };

    // Stopping takes 8 s.
    assert_eq!(seconds(300, "CNY"), Some(292));
    assert_eq!(seconds(20, "CNY"), None);
    assert_eq!(seconds(100_000, "CNY"), Some(7200));
    assert_eq!(seconds(1, "EUR"), Some(7200));
}

#[test]
fn a_task_of_one_region_shares_a_build_that_runs_there() {
    let user = task("six", "placement: { regions: dalian }");
    let base = bases::of(&user, vec![class("dalian", "A", None)]).unwrap().remove(0);
    let regions = vec!["beijing".parse().unwrap(), "dalian".parse().unwrap()];
    let build = Build { regions, ..running_build() };

    assert!(!build.suits(&base, None));
    for (region, expected) in build.regions.iter().zip([false, true]) {
        let result = BuildResult { region: Some(region.clone()), ..BuildResult::default() };
        assert_eq!(build.suits(&base, Some(region)), expected);
        assert_eq!(result.suits(&user), expected);
    }
}

#[test]
fn a_build_leaves_the_task_enough_of_the_budget_for_a_run() {
    // A run takes 100 s with its stop, and needs the money for 16 s to start.
    let time = RunTime::of(&task("six", "max_runtime: 92s"));
    let share = |amount_minor: u64, fen_a_second: [u64; 2]| {
        let prices = fen_a_second.map(|fen| ListPrice::offered("CNY", fen * 36_000_000, 0));
        spending::share_of(&Budget { amount_minor, currency: "CNY".to_owned() }, time, &prices).amount_minor
    };

    assert_eq!(share(300, [1, 2]), 200);
    assert_eq!(share(300, [0, 2]), 268);
    assert_eq!(share(300, [1, 50]), 200);
    assert_eq!(share(90, [1, 2]), 0);
}

#[test]
fn a_build_counts_only_towards_the_budget_of_its_starter() {
    let id = |ms: u128, rest: u128| TaskId(((ms << 80) + rest).to_be_bytes());
    let build = Build { starter: Some(id(5, 0)), ..running_build() };

    assert!(build.is_paid_by(id(5, 0), false));
    assert!(build.is_paid_by(id(5, 3), true));
    assert!(!build.is_paid_by(id(5, 3), false));
    assert!(!build.is_paid_by(id(6, 3), true));
}

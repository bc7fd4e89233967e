//! Loads a restored data folder with the code that a start uses, and checks what a start would read only later.

use super::report::Report;
use crate::app::placement::owner_of;
use crate::cli::registry::verified_members;
use adapter_contract::vault::Vault;
use anyhow::Context as _;
use consensus_store::Records;
use cpi::ids::MemberId;
use node_access::Access;
use node_api::audit::AuditDamage;
use node_api::auth::ApiKey;
use node_artifacts::{ArtifactStore, Engine};
use node_audit::{OfflineOptions, verify_offline};
use node_config::Config;
use node_identity::Identity;
use node_membership::join::Membership;
use node_scheduling::StoredPolicy;
use node_secrets::Secrets;
use node_storage::check_all_rows;
use node_tasks::records::TaskRecords;
use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

/// The opened copy of a node.
pub(super) struct RestoredCopy {
    pub me: MemberId,
    pub regions: BTreeMap<MemberId, String>,
    pub records: Records,
    pub store: ArtifactStore,
    /// Read-only.
    pub engine: Option<Arc<Engine>>,
}

/// Fails if nothing more can be checked. Other faults become the report's problems. Blocking.
pub(super) fn load(config: &Config, report: &mut Report) -> anyhow::Result<RestoredCopy> {
    let membership = Membership::load(&config.data.dir)?;
    Identity::load(&config.keys_dir())?;
    ApiKey::open_or_create(&config.api_key_file())?;

    let (vault_file, vault_key) = config.vault_files();
    let vault = Arc::new(Vault::open(&vault_file, &vault_key)?);
    report.credentials = vault.names().len();

    let regions = check_registry(config, report);
    let records = Records::open(&config.records_dir()).context("opening the records")?;
    report.rows = check_all_rows(&records).context("reading the records")?;
    check_features(config, &records, &vault, report);
    check_audit_log(config, report);

    let store = ArtifactStore::open(config.artifacts_dir(), &config.artifacts_key_file(), 0)?;
    let owner = owner_of(membership.federation, membership.member);
    let engine = Engine::open_read_only(&config.artifacts_dir(), &config.storage, &owner, vault)
        .context("opening the storage engine")?;
    if let Some(engine) = &engine {
        store.set_engine(engine.clone());
    }

    Ok(RestoredCopy { me: membership.member, regions, records, store, engine })
}

/// Returns the members' regions.
fn check_registry(config: &Config, report: &mut Report) -> BTreeMap<MemberId, String> {
    match verified_members(&config.data.dir) {
        Ok(members) => members.into_iter().map(|member| (member.member, member.place.region.to_string())).collect(),
        Err(error) => {
            report.problems.push(format!("the registry is damaged: {error}"));
            BTreeMap::new()
        }
    }
}

/// Runs the loaders that check more than single rows, and counts what they find.
fn check_features(config: &Config, records: &Records, vault: &Arc<Vault>, report: &mut Report) {
    if let Some(access) = report.loaded("users", Access::open(config.region.name.as_str(), Some(records.clone()))) {
        report.projects = access.project_count();
        report.users = access.user_count();
    }
    report.loaded("the scheduling policy", StoredPolicy::load(records, config));

    let tasks = TaskRecords::new(records.clone());
    report.loaded("the open tasks", tasks.restore());

    let mut count = 0;
    let counted = tasks.each_summary(|_, _| count += 1);
    report.loaded("the tasks", counted);
    report.tasks = count;

    let secrets = Secrets::new(records.clone(), Arc::clone(vault));
    for (project, name) in secrets.all_names() {
        match secrets.value(&project, &name) {
            Ok(_) => report.secrets += 1,
            Err(_) => report.problems.push(format!("secret {name} of project {project} cannot be decrypted")),
        }
    }
}

fn check_audit_log(config: &Config, report: &mut Report) {
    let verified = match verify_offline(&config.data.dir, &OfflineOptions::default()) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return,
        verified => verified,
    };
    let Some(log) = report.loaded("the audit log", verified) else { return };

    report.audit_records = log.records;
    for problem in log.problems {
        let message = format!("the audit log: {}", problem.message);
        match problem.kind {
            // A young log has no checkpoint yet, and the gap of an earlier restore stays for good.
            AuditDamage::Unsigned | AuditDamage::LostInRestore => report.warnings.push(message),
            _ => report.problems.push(message),
        }
    }
}

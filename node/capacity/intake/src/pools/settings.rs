//! A pool's settings. They lie outside its definition, so the pool of a registered plugin can have them too.

use super::{check, proposal};
use crate::Intake;
use crate::service::conflict;
use crate::state::State;
use cpi::task::job::Architecture;
use node_api::pool_definitions::{PoolDefinitionView, PoolLifeCycle, PoolSource};
use node_api::prices::{PoolSettings, PoolSoftwareChange};
use node_api::problem::{ApiError, Code, FieldError};
use node_http::caller::Caller;

impl Intake {
    pub(crate) async fn set_settings(
        &self,
        caller: &Caller,
        name: &str,
        settings: PoolSettings,
    ) -> Result<PoolDefinitionView, ApiError> {
        let mut draft = self.draft().await;
        self.check_settable(&draft.state, caller, name, "Set `require_chips` there.")?;

        if settings.require_chips {
            draft.state.require_chips.insert(name.to_owned());
        } else {
            draft.state.require_chips.remove(name);
        }

        self.commit(draft).await?;
        self.pool(caller, name).map(|pool| self.with_values(pool))
    }

    pub(crate) async fn change_software(
        &self,
        caller: &Caller,
        name: &str,
        change: PoolSoftwareChange,
    ) -> Result<PoolDefinitionView, ApiError> {
        let mut draft = self.draft().await;
        self.check_settable(&draft.state, caller, name, "Set `default_image`, `architecture` or `no_builds` there.")?;
        let wrong = |field: &str, message: &str| ApiError::field(FieldError::new(field, message));

        let settings = draft.state.software.entry(name.to_owned()).or_default();
        if let Some(image) = change.default_image {
            settings.default_image = Some(image).filter(|image| !image.is_empty());
        }
        if !settings.has_valid_image() {
            return Err(wrong(
                "default_image",
                "an image reference of at most 512 printable characters without spaces",
            ));
        }

        settings.architecture = match change.architecture.as_deref() {
            None => settings.architecture,
            Some("auto") => None,
            Some("x86_64") => Some(Architecture::X86_64),
            Some("aarch64") => Some(Architecture::Aarch64),
            Some(_) => return Err(wrong("architecture", "x86_64, aarch64 or auto")),
        };
        settings.no_builds = change.no_builds.unwrap_or(settings.no_builds);

        self.commit(draft).await?;
        self.pool(caller, name).map(|pool| self.with_values(pool))
    }

    /// `hint` is for a pool of the configuration file.
    fn check_settable(&self, state: &State, caller: &Caller, name: &str, hint: &'static str) -> Result<(), ApiError> {
        let pool = self.pool(caller, name)?;
        check::may_manage(state, caller, &pool.definition, false)?;

        if pool.source == PoolSource::Config {
            return Err(conflict(format!("pool {name} is defined in the configuration file")).hint(hint));
        }
        if pool.state == PoolLifeCycle::Retired {
            return Err(conflict(format!("pool {name} is retired")));
        }
        if proposal::needs_review(state, caller) {
            let detail = "your changes need a review, and a pool's settings cannot wait for one; ask the sponsor";
            return Err(ApiError::new(Code::Denied, detail));
        }
        Ok(())
    }

    pub(super) fn settings_notes(&self, pool: &str) -> impl Iterator<Item = String> + use<> {
        let plugins = &self.parts.plugins;
        let software = plugins.software_settings(pool);

        let notes = [
            plugins.requires_chips(pool).then(|| "its servers with chips take only tasks with chips".to_owned()),
            software.default_image.map(|image| format!("tasks without an image run in {image}")),
            software.architecture.map(|architecture| format!("its servers are {}", architecture.as_str())),
            software.no_builds.then(|| "it builds no environments".to_owned()),
        ];
        notes.into_iter().flatten()
    }
}

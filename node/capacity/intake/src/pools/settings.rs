//! A pool's settings. They lie outside its definition, so the pool of a registered plugin can have them too.

use super::{check, proposal};
use crate::Intake;
use crate::service::conflict;
use node_api::pool_definitions::{PoolDefinitionView, PoolLifeCycle, PoolSource};
use node_api::prices::PoolSettings;
use node_api::problem::{ApiError, Code};
use node_http::caller::Caller;

impl Intake {
    pub(crate) async fn set_settings(
        &self,
        caller: &Caller,
        name: &str,
        settings: PoolSettings,
    ) -> Result<PoolDefinitionView, ApiError> {
        let mut draft = self.draft().await;
        let pool = self.pool(caller, name)?;
        check::may_manage(&draft.state, caller, &pool.definition, false)?;
        if pool.source == PoolSource::Config {
            return Err(conflict(format!("pool {name} is defined in the configuration file"))
                .hint("Set `require_chips` there."));
        }
        if pool.state == PoolLifeCycle::Retired {
            return Err(conflict(format!("pool {name} is retired")));
        }
        if proposal::needs_review(&draft.state, caller) {
            let detail = "your changes need a review, and a pool's settings cannot wait for one; ask the sponsor";
            return Err(ApiError::new(Code::Denied, detail));
        }
        if settings.require_chips {
            draft.state.require_chips.insert(name.to_owned());
        } else {
            draft.state.require_chips.remove(name);
        }
        self.commit(draft).await?;
        self.pool(caller, name).map(|pool| self.with_values(pool))
    }

    pub(super) fn settings_note(&self, pool: &str) -> Option<String> {
        self.parts.plugins.requires_chips(pool).then(|| "its servers with chips take only tasks with chips".to_owned())
    }
}

//! Reads, validates and stores templates.

use super::check_revision;
use crate::lead_time::WorkingHours;
use crate::service::Orders;
use crate::store::TEMPLATE_ROWS;
use crate::templates::{Template, Templates, name};
use crate::text::{self, require};
use node_access::Access;
use node_api::orders::{ANY, OrderKind, TemplateLayer, TemplateSettings};
use node_api::problem::{ApiError, FieldError};
use node_http::caller::Caller;

const TEMPLATES_MAX: usize = 10_000;
/// The most checklist items, reminders or recipients.
const ITEMS_MAX: usize = 30;
const SECONDS_MAX: u64 = 366 * 86_400;

/// Checks the pool's name and parses the kind. The pool need not exist yet.
fn scope(pool: &str, kind: &str) -> Result<Option<OrderKind>, ApiError> {
    let is_name =
        (1..=64).contains(&pool.len()) && pool.chars().all(|c| c.is_ascii_alphanumeric() || "-_.".contains(c));
    if !is_name && pool != ANY {
        return Err(ApiError::parameter("pool", "expected a pool's name or `*`"));
    }
    let found = OrderKind::ALL.iter().copied().find(|one| one.name() == kind);
    if found.is_none() && kind != ANY {
        return Err(ApiError::parameter("kind", "expected `task`, `machine`, `tear_down` or `*`"));
    }
    Ok(found)
}

fn checked(mut settings: TemplateSettings) -> Result<TemplateSettings, ApiError> {
    if let Some(instructions) = settings.instructions.as_mut().filter(|text| !text.is_empty()) {
        *instructions = text::lines("instructions", instructions, 8_000)?;
    }
    if let Some(checklist) = &mut settings.checklist {
        require(checklist.len() <= ITEMS_MAX, "checklist", "at most 30 items")?;
        *checklist = checklist.iter().map(|item| text::line("checklist", item)).collect::<Result<_, _>>()?;
    }
    for (field, durations) in [
        ("lead_time_s", settings.lead_time_s.as_slice()),
        ("deadline_s", settings.deadline_s.as_slice()),
        ("escalation_s", settings.escalation_s.as_slice()),
        ("reminders_s", settings.reminders_s.as_deref().unwrap_or_default()),
    ] {
        require(durations.len() <= ITEMS_MAX, field, "at most 30 times")?;
        require(durations.iter().all(|seconds| (1..=SECONDS_MAX).contains(seconds)), field, "1 second to 366 days")?;
    }
    for (field, addresses) in [("notify", &settings.notify), ("supervisors", &settings.supervisors)] {
        let addresses = addresses.as_deref().unwrap_or_default();
        require(addresses.len() <= ITEMS_MAX, field, "at most 30 addresses")?;
        for address in addresses {
            require(node_mail::is_address(address), field, &format!("a mail address, not {address:.80?}"))?;
        }
    }
    let [hours, zone] = [&settings.working_hours, &settings.time_zone].map(|text| text.as_deref().unwrap_or_default());
    let parsed = WorkingHours::parse(hours, zone, settings.holidays.as_deref().unwrap_or_default());
    parsed.map_err(|error| ApiError::field(FieldError::new(error.field, error.to_string())))?;
    Ok(settings)
}

impl Orders {
    /// The templates that set something, sorted by pool and kind.
    pub(crate) fn template_layers(&self) -> Vec<TemplateLayer> {
        let templates = self.templates();
        let used = templates.stored.iter().filter(|(_, template)| template.settings != TemplateSettings::default());
        let scopes = used.filter_map(|(name, _)| name.split_once('/'));
        scopes.filter_map(|(pool, kind)| Some(templates.layer(pool, scope(pool, kind).ok()?))).collect()
    }

    pub(crate) fn template_layer(&self, pool: &str, kind: &str) -> Result<TemplateLayer, ApiError> {
        Ok(self.templates().layer(pool, scope(pool, kind)?))
    }

    /// Replaces a template. Orders that are open keep their instructions and times.
    pub(crate) async fn set_template(
        &self,
        (access, caller): (&Access, &Caller),
        (pool, kind): (&str, &str),
        settings: TemplateSettings,
        revision: Option<u64>,
    ) -> Result<TemplateLayer, ApiError> {
        let (kind, settings) = (scope(pool, kind)?, checked(settings)?);
        let (mut draft, name) = (self.draft().await, name(pool, kind));
        let old = self.templates().layer(pool, kind);
        check_revision(&format!("template {name}"), old.revision, revision)?;
        if old.settings == settings {
            return Ok(old);
        }
        if let Some(user) = settings.assignee.as_ref().filter(|user| !user.is_empty()) {
            self.check_assignee(access, caller, user, (self.parts.stored_pools)().partners.get(pool))?;
        }
        let (mut templates, template) =
            (Templates::clone(&self.templates()), Template { revision: old.revision + 1, settings });
        TEMPLATE_ROWS.put(&mut draft.batch, &name, &template);
        templates.stored.insert(name, template);
        require(templates.stored.len() <= TEMPLATES_MAX, "pool", "at most 10000 templates in a region")?;
        let layer = templates.layer(pool, kind);
        draft.templates = Some(templates);
        self.commit(draft).await?;
        Ok(layer)
    }
}

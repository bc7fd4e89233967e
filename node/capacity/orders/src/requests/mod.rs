//! Users' requests: who sees which order, and how a request becomes an input of the state machine.

mod secrets;
mod templates;

use crate::order::{Actor, Input, Order};
use crate::service::{Draft, Orders, now};
use crate::store::{ATTACHMENTS, attachment_key};
use crate::text::{self, require};
use cpi::ids::ContentDigest;
use node_access::Access;
use node_api::access::{Permission, Rights};
use node_api::orders::{ATTACHMENT_BYTES_MAX, OrderAction, OrderActionRequest, OrderKind, OrderState, OrderView};
use node_api::page::{Page, PageRequest};
use node_api::problem::{ApiError, Code, FieldError};
use node_http::audited;
use node_http::caller::Caller;
use std::sync::Arc;

const COMMENT_CHARS_MAX: usize = 2_000;

/// Which orders to list.
#[derive(Debug, serde::Deserialize, utoipa::IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
pub(crate) struct OrderQuery {
    /// Items in the page, 1 to 1000. Default 50.
    #[param(minimum = 1, maximum = 1000, default = 50)]
    limit: Option<usize>,
    /// `next_page_token` of the previous page.
    page_token: Option<String>,
    /// Only those that have not ended, or with `false` only those that have.
    open: Option<bool>,
    /// Only those in this state.
    #[param(inline)]
    state: Option<OrderState>,
    /// Only those of this kind.
    #[param(inline)]
    kind: Option<OrderKind>,
    /// Only those of this pool.
    pool: Option<String>,
    /// Only those of this partner.
    partner: Option<String>,
    /// Only those that are assigned to this user.
    assignee: Option<String>,
    /// Only those for the task or machine with this id.
    subject: Option<String>,
}

fn supervises(rights: &Rights) -> bool {
    rights.region.has(Permission::Supply) && rights.region.has(Permission::Pools)
}

fn check_revision(what: &str, current: u64, expected: Option<u64>) -> Result<(), ApiError> {
    let Some(expected) = expected.filter(|expected| *expected != current) else { return Ok(()) };
    let detail = format!("{what} is at revision {current}, not {expected}: it has changed since you read it");
    Err(ApiError::new(Code::Conflict, detail))
}

/// Whether `caller` may see the task or machine that an order is for.
fn sees_subject(caller: &Caller, order: &Order) -> bool {
    let is_task = matches!(order.key(), crate::OrderKey::Task(_) | crate::OrderKey::TaskTearDown(_));
    let permission = if is_task { Permission::View } else { Permission::Machines };
    order.view.project.as_deref().is_some_and(|project| caller.may(permission, project))
}

impl Orders {
    /// Whether `user`, who has `rights`, is on the staff of `partner`.
    fn is_staff(&self, user: &str, rights: &Rights, partner: Option<&String>) -> bool {
        rights.region.has(Permission::Supply)
            && partner.is_some()
            && (self.parts.stored_pools)().staff.get(user) == partner
    }

    pub(crate) fn actor<'a>(&self, caller: &'a Caller, order: &Order) -> Actor<'a> {
        let (user, view, supervises) = (caller.user(), &order.view, supervises(caller.rights()));
        Actor {
            user,
            supervises,
            works: supervises || self.is_staff(user, caller.rights(), view.partner.as_ref()),
            owns_machine: view.requester.as_deref() == Some(user) && sees_subject(caller, order),
        }
    }

    fn is_visible(&self, caller: &Caller, order: &Order) -> bool {
        self.actor(caller, order).works || sees_subject(caller, order)
    }

    /// An order that `caller` may not see is reported like one that does not exist.
    fn find(&self, caller: &Caller, id: &str) -> Result<Arc<Order>, ApiError> {
        let missing = || ApiError::not_found(format!("order {id:?}"));
        let order = self.by_id(&id.trim().to_ascii_lowercase()).ok_or_else(missing)?;
        if self.is_visible(caller, &order) { Ok(order) } else { Err(audited::hidden(missing())) }
    }

    /// Removes from `view` what `caller` may not see, and adds what it may do.
    fn redact(&self, caller: &Caller, order: &Order, mut view: OrderView) -> OrderView {
        let actor = self.actor(caller, order);
        view.actions = order.actions(actor);
        if !actor.supervises && !sees_subject(caller, order) {
            (view.requester, view.project) = (None, None);
        }
        if !actor.works {
            (view.assignee, view.instructions, view.details) = Default::default();
            (view.checklist, view.comments, view.attachments, view.history) = Default::default();
        }
        view
    }

    pub(crate) fn view(&self, caller: &Caller, id: &str) -> Result<OrderView, ApiError> {
        let order = self.find(caller, id)?;
        Ok(self.redact(caller, &order, order.view.clone()))
    }

    /// Lists orders, newest first.
    pub(crate) fn list(&self, caller: &Caller, query: OrderQuery) -> Result<Page<OrderView>, ApiError> {
        let OrderQuery { limit, page_token, open, state, kind, pool, partner, assignee, subject } = query;
        let name = format!("orders {:?}", (open, state, kind, &pool, &partner, &assignee, &subject));
        let page = PageRequest::new(limit, page_token.as_deref(), &name)?;
        let mut orders = self.all();
        orders.retain(|order| {
            let view = &order.view;
            open.is_none_or(|open| open != view.state.has_ended())
                && state.is_none_or(|state| state == view.state)
                && kind.is_none_or(|kind| kind == view.kind)
                && pool.as_ref().is_none_or(|pool| *pool == view.pool)
                && (partner.is_none() || partner == view.partner)
                && (assignee.is_none() || assignee == view.assignee && self.actor(caller, order).works)
                && subject.as_ref().is_none_or(|subject| subject.eq_ignore_ascii_case(&view.subject))
                && self.is_visible(caller, order)
        });
        let key = |order: &Arc<Order>| {
            format!("{:016x}{}", !order.view.times.opened_at.as_millisecond().cast_unsigned(), order.view.id)
        };
        orders.sort_by_cached_key(key);
        let Page { items, next_page_token, total } = page.cut(orders, key);
        let items = items.iter().map(|order| self.redact(caller, order, order.summary())).collect();
        Ok(Page { items, next_page_token, total })
    }

    /// Starts a change, and returns a copy of the order for it.
    async fn edit(&self, caller: &Caller, id: &str) -> Result<(Draft, Order), ApiError> {
        let draft = self.draft().await;
        Ok((draft, Order::clone(&*self.find(caller, id)?)))
    }

    async fn save(&self, caller: &Caller, mut draft: Draft, order: Order) -> Result<OrderView, ApiError> {
        let view = self.redact(caller, &order, order.view.clone());
        draft.orders.push(order);
        self.commit(draft).await?;
        Ok(view)
    }

    /// Fails unless `user` may work on the orders of `partner`. Staff may choose only their colleagues.
    fn check_assignee(
        &self,
        access: &Access,
        caller: &Caller,
        user: &str,
        partner: Option<&String>,
    ) -> Result<(), ApiError> {
        let rights = if user == caller.user() { caller.rights().clone() } else { access.rights_of_user(user) };
        let is_valid = self.is_staff(user, &rights, partner) || supervises(&rights) && supervises(caller.rights());
        require(is_valid, "assignee", "an enabled user on the staff of the pool's partner, or an operator")
    }

    pub(crate) async fn act(
        &self,
        access: &Access,
        caller: &Caller,
        id: &str,
        request: OrderActionRequest,
    ) -> Result<OrderView, ApiError> {
        let OrderActionRequest { action, revision, reason, assignee, due_at, item, scripted } = request;
        audited::note("action", action);
        let (draft, mut order) = self.edit(caller, id).await?;
        check_revision(&format!("order {id}"), order.view.revision, revision)?;
        let missing =
            |field: &str| ApiError::field(FieldError::new(field, format!("is needed for `{}`", action.name())));
        let reason = || text::line("reason", reason.as_deref().ok_or_else(|| missing("reason"))?);
        let input = match action {
            OrderAction::Approve => Input::Approve,
            OrderAction::Assign => {
                let assignee = assignee.ok_or_else(|| missing("assignee"))?;
                self.check_assignee(access, caller, &assignee, order.view.partner.as_ref())?;
                Input::Assign(assignee)
            }
            OrderAction::Unassign => Input::Unassign,
            OrderAction::Claim => Input::Claim,
            OrderAction::Check | OrderAction::Uncheck => {
                Input::Check { item: item.ok_or_else(|| missing("item"))?, is_checked: action == OrderAction::Check }
            }
            OrderAction::Complete => Input::Complete,
            OrderAction::Extend => {
                Input::Extend { due_at: due_at.ok_or_else(|| missing("due_at"))?, reason: reason()? }
            }
            OrderAction::Reject => Input::Reject(reason()?),
            OrderAction::Cancel => Input::Cancel(reason()?),
            _ => {
                return Err(ApiError::field(FieldError::new(
                    "action",
                    format!("`{}` has a route of its own", action.name()),
                )));
            }
        };
        let before = order.view.revision;
        order.apply(self.actor(caller, &order), input, now())?;
        order.view.scripted |= scripted && order.view.revision > before;
        self.save(caller, draft, order).await
    }

    pub(crate) async fn comment(&self, caller: &Caller, id: &str, text: &str) -> Result<OrderView, ApiError> {
        let (draft, mut order) = self.edit(caller, id).await?;
        let input = Input::Comment(text::lines("text", text, COMMENT_CHARS_MAX)?);
        order.apply(self.actor(caller, &order), input, now())?;
        self.save(caller, draft, order).await
    }

    pub(crate) async fn attach(
        &self,
        caller: &Caller,
        id: &str,
        name: &str,
        content: &[u8],
    ) -> Result<OrderView, ApiError> {
        let digest = ContentDigest::of(content).to_string();
        let (mut draft, mut order) = self.edit(caller, id).await?;
        let file_name = text::line("file_name", name)?;
        require(!file_name.contains(['/', '\\']), "file_name", "a name without a folder")?;
        require((1..=ATTACHMENT_BYTES_MAX).contains(&content.len()), "content", "1 byte to 4 MiB")?;
        let (input, before) =
            (Input::Attach { file_name, size_bytes: content.len() as u64, digest }, order.view.revision);
        order.apply(self.actor(caller, &order), input, now())?;
        if let Some(added) = order.view.attachments.last().filter(|added| added.id > before) {
            ATTACHMENTS.put(&mut draft.batch, &attachment_key(&order.view.id, added.id), &content.to_vec());
        }
        self.save(caller, draft, order).await
    }

    /// Returns an attachment's number and file name.
    fn find_attachment(&self, caller: &Caller, order: &Order, number: &str) -> Result<(u64, String), ApiError> {
        order.permits(self.actor(caller, order), OrderAction::Attach)?;
        let found = order.view.attachments.iter().find(|one| one.id.to_string() == number);
        let found =
            found.ok_or_else(|| ApiError::not_found(format!("attachment {number:?} of order {}", order.view.id)))?;
        Ok((found.id, found.file_name.clone()))
    }

    /// Returns an attachment's file name and content.
    pub(crate) fn attachment(&self, caller: &Caller, id: &str, number: &str) -> Result<(String, Vec<u8>), ApiError> {
        let order = self.find(caller, id)?;
        let (number, file_name) = self.find_attachment(caller, &order, number)?;
        let content = ATTACHMENTS.get(&self.parts.records, &attachment_key(&order.view.id, number));
        let content = content.map_err(|error| ApiError::new(Code::Unavailable, error.to_string()))?;
        Ok((file_name, content.ok_or_else(|| ApiError::not_found(format!("attachment {number}")))?))
    }

    pub(crate) async fn detach(&self, caller: &Caller, id: &str, number: &str) -> Result<OrderView, ApiError> {
        let (mut draft, mut order) = self.edit(caller, id).await?;
        let (number, _) = self.find_attachment(caller, &order, number)?;
        order.apply(self.actor(caller, &order), Input::Detach(number), now())?;
        ATTACHMENTS.delete(&mut draft.batch, &attachment_key(&order.view.id, number));
        self.save(caller, draft, order).await
    }
}

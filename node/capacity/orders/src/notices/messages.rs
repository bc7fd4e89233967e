//! The recipients and the text of each event's notice. Notices never include secrets, comments or the requester.

use jiff::tz::TimeZone;
use node_api::alerts::NewAlert;
use node_api::orders::{OrderEventKind as Event, OrderKind, OrderNotice, OrderState, OrderTemplate, OrderView};
use node_mail::Mail;

/// The mail for an event, if it gets one. `contacts` are those of the pool's partner.
pub(super) fn mail(notice: &OrderNotice, template: &OrderTemplate, contacts: Vec<String>) -> Option<Mail> {
    let OrderNotice { region, event, order } = notice;
    let supervisors = &template.supervisors;
    let workers = [&template.notify, &contacts].into_iter().find(|list| !list.is_empty()).unwrap_or(supervisors);
    let is_unapproved = order.state == OrderState::AwaitingApproval
        || order.state.has_ended() && template.needs_approval && order.times.approved_at.is_none();
    let responsible = if is_unapproved { supervisors } else { workers };
    let everyone = || [&responsible[..], supervisors].concat();
    let (headline, to) = match event.event {
        Event::Opened if is_unapproved => ("needs approval", responsible.clone()),
        Event::Opened | Event::Approved => ("is open", responsible.clone()),
        Event::Assigned => ("was assigned", responsible.clone()),
        Event::Extended => ("has a new deadline", responsible.clone()),
        Event::Reminded => ("is still waiting", responsible.clone()),
        Event::Cancelled => ("was cancelled", responsible.clone()),
        Event::Rejected => ("was rejected", supervisors.clone()),
        Event::Commented => ("has a new comment", everyone()),
        Event::Escalated => ("was escalated", everyone()),
        Event::Overdue => ("is overdue", everyone()),
        _ => return None,
    };
    let OrderView { id, pool, class, servers, need, .. } = order;
    let mut body = format!("Work order {id} in {region} {headline}.\n\n");
    let mut field = |name: &str, value: &str| body.push_str(&format!("{:<10} {value}\n", format!("{name}:")));
    field("Kind", &order.kind.words());
    field("State", &order.state.words());
    field("Pool", &format!("{pool}, class {class}"));
    let [cores, chips] = [need.cpu_milli, need.chip_milli].map(|milli| milli as f64 / 1_000.0);
    let [memory, storage] = [need.memory_bytes, need.storage_bytes].map(|bytes| bytes as f64 / f64::from(1 << 30));
    field(
        "Needs",
        &format!("{servers} x {cores} cores, {memory:.1} GiB memory, {storage:.1} GiB storage, {chips} chips"),
    );
    let zone = jiff::fmt::temporal::DateTimeParser::new().parse_time_zone(&template.time_zone).unwrap_or(TimeZone::UTC);
    field("Deadline", &order.due_at.to_zoned_datetime(zone).strftime("%Y-%m-%d %H:%M %:z").to_string());
    for (name, value) in [("Assignee", &order.assignee), ("By", &event.user), ("Detail", &event.detail)] {
        if let Some(value) = value {
            field(name, value);
        }
    }
    if matches!(event.event, Event::Opened | Event::Approved) && !order.instructions.is_empty() {
        body.push_str(&format!("\n{}\n", order.instructions));
    }
    body.push_str(&format!("\n  causeway order show {id}\n"));
    match order.state {
        OrderState::AwaitingApproval => body.push_str(&format!("  causeway order approve {id}\n")),
        OrderState::Open | OrderState::Assigned => body.push_str(&format!("  causeway order claim {id}\n")),
        _ => {}
    }
    Some(Mail { to, subject: format!("[{region}] Work order {id} ({}, {pool}) {headline}", order.kind.words()), body })
}

/// The alert for an event, if it gets one.
pub(super) fn alert(notice: &OrderNotice) -> Option<NewAlert> {
    let OrderView { id, pool, .. } = &notice.order;
    let (kind, what, next_step) = match notice.event.event {
        Event::Escalated => (
            "order_escalated",
            format!("is still {}", notice.order.state.words()),
            format!("Run `causeway order show {id}`, then remind its assignee, or extend or cancel it."),
        ),
        Event::Overdue if notice.order.kind == OrderKind::TearDown => {
            ("order_overdue", "is overdue".to_owned(), "Have the machine torn down; it may still hold data.".to_owned())
        }
        Event::Overdue => (
            "order_overdue",
            "is overdue and has ended".to_owned(),
            format!("If this recurs, raise the pool's lead time and deadline, or run `causeway pool cordon {pool}`."),
        ),
        _ => return None,
    };
    let summary = format!("the {} order {id} of pool {pool} {what}", notice.order.kind.words());
    Some(NewAlert { kind, subject: id.clone(), summary, next_step, ..NewAlert::default() })
}

//! Declares the open bookings that this region has bought or sold, and ends those of former members.

use super::Bookings;
use super::buying::Bought;
use super::selling::current;
use crate::inbox::now;
use crate::rows::detached;
use async_trait::async_trait;
use consensus_base::time::Now;
use consensus_core::negotiation::{Booking, Negotiator};
use cpi::ids::MemberId;
use node_api::access::Owner;
use node_api::problem::ApiError;
use node_dependencies::{Dependant, Effect, Id, Kind, Object, Source, unreadable};
use std::collections::BTreeMap;

fn declare_servers(object: &mut Object, sale: &Booking, machine: &Negotiator, now: Now) {
    object.uses_class(&sale.pool, &sale.class, Effect::Ends);
    for server in &sale.servers {
        object.uses(Id::server(&sale.pool, &sale.class, *server), Effect::Stalls);
    }

    let provider = machine.provider();
    let effect = if provider.spare_servers(now, sale).is_empty() { Effect::Stalls } else { Effect::Moves };
    for worker in provider.workers_of(sale) {
        object.uses(Kind::Worker.named(worker), effect);
    }
}

#[async_trait]
impl Source for Bookings {
    async fn objects(&self) -> Result<Vec<Object>, ApiError> {
        let me = self.accounts.me;
        let members = self.accounts.members.clone();
        let this_region = Kind::Member.named(members.region(me));
        let mut objects = BTreeMap::new();

        for row in self.bought.lock().await.values().filter(|row| row.is_open()) {
            let mut object = Object::owned(Kind::Booking, Owner { user: &row.user, project: &row.project }, &row.name);
            object.alias = Some(row.order.id.to_string());
            if row.provider != me {
                object.uses(Kind::Member.named(members.region(row.provider)), Effect::Ends);
                object.uses(this_region.clone(), Effect::Ends);
            }
            objects.insert(row.order.id, object);
        }

        let sales = current(&*self.sold.lock().await);
        self.negotiate(move |machine, now| {
            for sale in sales {
                let guest = || Object::guest(Kind::Booking, members.region(sale.buyer), sale.id);
                let object = objects.entry(sale.id).or_insert_with(guest);
                declare_servers(object, &sale, machine, now);
                if sale.buyer != me {
                    object.uses(this_region.clone(), Effect::Ends);
                }
            }
            objects.into_values().collect()
        })
        .await
    }

    async fn release(&self, dependant: &Dependant, _: &str) -> Result<(), ApiError> {
        let Id { project, name, .. } = dependant.object.id.clone();
        let this = self.clone();
        detached(async move {
            match project {
                Some(project) => this.cancel(&project, &name, None).await.map(drop),
                None => this.end_sale(name.parse().map_err(unreadable)?).await.map(drop),
            }
        })
        .await
    }

    async fn forget_members(&self, gone: &[MemberId]) -> Result<(), ApiError> {
        let mut sales = current(&*self.sold.lock().await);
        sales.retain(|sale| gone.contains(&sale.buyer));
        for sale in sales {
            self.end_sale(sale.id).await?;
        }

        let mut rows = self.bought.lock().await;
        let open: Vec<Bought> =
            rows.values().filter(|row| row.is_open() && gone.contains(&row.provider)).cloned().collect();
        for mut row in open {
            match &mut row.booking {
                Some(booking) => booking.cancel(row.cancelled_at.unwrap_or_else(now)),
                None => row.is_billed = true,
            }
            row.pending = None;
            row.problem = Some("it ended with the membership of one of its regions".to_owned());
            row.is_alert_due = !row.is_cancelled;
            row.is_cancelled = true;

            self.store_purchase(&mut rows, row).await?;
            self.publish_purchases(&rows).await?;
        }
        Ok(())
    }
}

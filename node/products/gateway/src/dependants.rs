//! Declares the keys of services, as `SERVICE/KEY`. The user who created a key knows it, so it ends with that user.

use crate::{Gateway, service_id};
use async_trait::async_trait;
use node_api::problem::ApiError;
use node_dependencies::{Dependant, Effect, Kind, Object, Source};

#[async_trait]
impl Source for Gateway {
    async fn objects(&self) -> Result<Vec<Object>, ApiError> {
        let mut objects = Vec::new();
        for (service, key) in self.0.keys.all()? {
            let (project, service) = service.split_once('/').unwrap_or_default();
            let id = Kind::ServiceKey.in_project(project, format!("{service}/{}", key.name));

            let mut object = Object::part(id, Kind::Service.in_project(project, service));
            object.uses(Kind::User.named(&key.created_by), Effect::Ends);
            object.user = Some(key.created_by);
            objects.push(object);
        }
        Ok(objects)
    }

    async fn release(&self, dependant: &Dependant, _: &str) -> Result<(), ApiError> {
        let (project, name) = dependant.object.id.key();
        let (service, key) = name.split_once('/').unwrap_or_default();
        self.0.keys.revoke(&service_id(&project, service), key).await
    }
}

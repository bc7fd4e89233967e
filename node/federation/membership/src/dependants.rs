//! Declares the members of the federation, on which everything depends that spans two regions.

use crate::known::KnownMembers;
use async_trait::async_trait;
use node_api::problem::ApiError;
use node_dependencies::{Kind, Object, Source};

#[async_trait]
impl Source for KnownMembers {
    async fn objects(&self) -> Result<Vec<Object>, ApiError> {
        let mut objects = Vec::new();
        for (member, known) in self.load().iter() {
            let mut object = Object::new(Kind::Member.named(&known.place.region));
            object.alias = Some(member.to_string());
            objects.push(object);
        }
        Ok(objects)
    }
}

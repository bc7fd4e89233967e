//! Pins the calls between members: each endpoint's name, and its requests and responses.

use serde::{Serialize, de::DeserializeOwned};

/// Defines a test of the given `node_mesh::Endpoint` constants, whose messages must be JSON.
#[macro_export]
macro_rules! calls {
    ($($endpoint:ident),+) => {
        #[test]
        fn golden_calls() {
            fn check<Q, R>(endpoint: node_mesh::Endpoint<Q, R>)
            where
                Q: serde::Serialize + serde::de::DeserializeOwned,
                R: serde::Serialize + serde::de::DeserializeOwned,
            {
                $crate::call::<Q, R>(endpoint.name());
            }

            $(check($endpoint);)+
        }
    };
}

/// Checks one endpoint for [`calls!`]. It is recorded under its name on the wire, so a changed name has no record.
pub fn call<Q: Serialize + DeserializeOwned, R: Serialize + DeserializeOwned>(name: &str) {
    crate::json::<Q>(&format!("calls/{name}-request"));
    crate::json::<R>(&format!("calls/{name}-response"));
}

//! Encoding and decoding of identifiers, shared by the routes and the offline CLI verbs.

use crate::error::body_shape_error;
use crate::identifiers::description_schema;
use crate::problem::ApiError;
use cpi::dictionary::Dictionary;
use cpi::identifier::CpiError;
use cpi::identifier::CpiFields;
use serde::Serialize;
use utoipa::ToSchema;

/// A decoded identifier.
#[derive(Debug, Serialize, ToSchema)]
pub struct Decoded {
    /// The canonical text.
    pub cpi: String,
    /// The stable key.
    pub key: String,
    /// The fields by name, as `:encode` takes them.
    #[schema(schema_with = fields_schema)]
    pub fields: CpiFields,
    /// The fields, expanded with the dictionary.
    #[schema(schema_with = description_schema)]
    pub description: cpi::resolve::Description,
}

impl Decoded {
    /// Decodes an identifier. The error names the invalid field.
    pub fn of(text: &str, dictionary: &Dictionary) -> Result<Self, CpiError> {
        let cpi = dictionary.decode(text, None)?;
        let description = cpi::resolve::describe(&cpi, dictionary)?;
        let fields = CpiFields::from(&cpi);
        Ok(Self { cpi: cpi.as_str().to_owned(), key: cpi.stable_key().to_string(), fields, description })
    }
}

fn fields_schema() -> utoipa::openapi::RefOr<utoipa::openapi::Schema> {
    utoipa::openapi::Ref::from_schema_name("CpiFields").into()
}

/// An encoded identifier.
#[derive(Debug, Serialize, ToSchema)]
pub struct Encoded {
    /// The canonical text.
    pub cpi: String,
    /// The stable key.
    pub key: String,
}

impl Encoded {
    /// Encodes an identifier. `fields` is either the whole response of `:decode` or its `fields` object.
    pub fn of(mut fields: serde_json::Value, dictionary: &Dictionary) -> Result<Self, ApiError> {
        if fields["fields"].is_object() {
            fields = fields["fields"].take();
        }
        let fields: CpiFields = serde_json::from_value(fields).map_err(|error| body_shape_error(&error.to_string()))?;
        let cpi = fields.build()?;
        dictionary.check(&cpi, None)?;
        Ok(Self { cpi: cpi.as_str().to_owned(), key: cpi.stable_key().to_string() })
    }
}

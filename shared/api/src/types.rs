//! The parameters, request bodies and responses of Tricord's own APIs. Their comments appear in the OpenAPI
//! document.

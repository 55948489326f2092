//! Who sends a request, and whether their role allows it.

pub(crate) mod api_secret;
pub mod bearer;
pub(crate) mod cookie;
pub(crate) mod roles;

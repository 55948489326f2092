//! The calls about the caller itself.

use super::{Answer, Client, ClientError, IdempotencyKey, request::Body};
use crate::{
    paths,
    session::{Session, SignInLink},
};

impl Client {
    /// Asks who this client is to the cluster.
    pub async fn session(&self) -> Result<Answer<Session>, ClientError> {
        self.get(paths::SESSION).await
    }

    /// Creates a link that signs one browser in with this client's rights.
    pub async fn create_sign_in_link(&self) -> Result<Answer<SignInLink>, ClientError> {
        self.post(paths::SIGN_IN_LINKS.to_owned(), Body::Empty, &IdempotencyKey::random()).await
    }
}

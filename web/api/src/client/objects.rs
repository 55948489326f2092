//! The calls for [objects](crate::object). Changes have no timeout, because they may ask the servers that an object names.

use super::{Answer, Client, ClientError, IdempotencyKey};
use crate::{
    object::{Object, ObjectBatch, ObjectChanges, ObjectKind, ObjectQuery},
    paths,
};
use reqwest::Method;

impl Client {
    /// Lists the kinds, with the caller's rights.
    pub async fn object_kinds(&self) -> Result<Answer<Vec<ObjectKind>>, ClientError> {
        self.get(paths::OBJECT_KINDS).await
    }

    /// Lists the objects of a kind, by name.
    pub async fn objects(&self, kind: &str) -> Result<Answer<Vec<Object>>, ClientError> {
        self.get(paths::objects(kind)).await
    }

    /// Creates, changes and deletes objects of a kind. The answer has the refusals of single ones.
    pub async fn change_objects(
        &self,
        kind: &str,
        batch: &ObjectBatch,
        query: ObjectQuery,
    ) -> Result<Answer<ObjectChanges>, ClientError> {
        let path = paths::queried(&paths::objects(kind), &query);
        self.without_timeout(self.write(Method::POST, path, self.json(batch)?, &IdempotencyKey::random())).await
    }
}

//! The calls for the catalog, refreshes of templates, and tasks.

use super::{
    Answer, Client, ClientError, IdempotencyKey, answer,
    request::{Body, Request},
};
use crate::{
    catalog::{CatalogCheck, CatalogDownload, CatalogEntry, CatalogEntrySet, CheckQuery},
    headers, paths,
    task::{Task, TaskList, TasksQuery},
    template::{Refreshed, Template, TemplateSettings, TemplateVersion},
};
use reqwest::Method;
use serde::{Serialize, de::DeserializeOwned};
use waifud_model::{ids::TaskId, name::TemplateName, node::Arch};

impl Client {
    pub async fn catalog(&self) -> Result<Answer<Vec<CatalogEntry>>, ClientError> {
        self.get(paths::CATALOG).await
    }

    /// Adds or replaces an entry of the cluster's own catalog.
    pub async fn set_catalog_entry(
        &self,
        name: &TemplateName,
        entry: &CatalogEntrySet,
    ) -> Result<Answer<CatalogEntry>, ClientError> {
        self.put_json(paths::template(paths::CATALOG_ENTRY, name), entry).await
    }

    /// Deletes the cluster's own entries with this name.
    pub async fn delete_catalog_entry(&self, name: &TemplateName) -> Result<Answer<()>, ClientError> {
        self.remove(paths::template(paths::CATALOG_ENTRY, name)).await
    }

    /// Lets a node ask the server of an entry for its checksum and the beginning of its image.
    pub async fn check_catalog_entry(
        &self,
        name: &TemplateName,
        arch: Option<Arch>,
    ) -> Result<Answer<CatalogCheck>, ClientError> {
        let path = paths::queried(&paths::template(paths::CATALOG_CHECK, name), &CheckQuery { arch });
        self.without_timeout(Request::get(path)).await
    }

    /// Adds the present image of a catalog entry to a template, however long the download takes.
    pub async fn add_from_catalog(
        &self,
        name: &TemplateName,
        add: &CatalogDownload,
    ) -> Result<Answer<TemplateVersion>, ClientError> {
        let path = paths::template(paths::TEMPLATE_FROM_CATALOG, name);
        self.without_timeout(self.write(Method::POST, path, self.json(add)?, &IdempotencyKey::random())).await
    }

    /// Adds a version if the published image has changed, however long the download takes.
    pub async fn refresh_template(&self, name: &TemplateName) -> Result<Answer<Refreshed>, ClientError> {
        let path = paths::template(paths::TEMPLATE_REFRESH, name);
        self.without_timeout(self.write(Method::POST, path, Body::Empty, &IdempotencyKey::random())).await
    }

    /// Replaces the settings of a template. Unused versions that it no longer keeps are deleted.
    pub async fn configure_template(
        &self,
        name: &TemplateName,
        settings: &TemplateSettings,
    ) -> Result<Answer<Template>, ClientError> {
        self.put_json(paths::template(paths::TEMPLATE_SETTINGS, name), settings).await
    }

    /// Lists the running tasks.
    pub async fn tasks(&self) -> Result<Answer<Vec<Task>>, ClientError> {
        self.get(paths::TASKS).await
    }

    /// Lists the tasks that a query selects, and the nodes that did not answer.
    pub async fn find_tasks(&self, query: TasksQuery) -> Result<Answer<TaskList>, ClientError> {
        let path = paths::queried(paths::TASKS, &query);
        let request = Request { answer_timeout: Some(self.inner.config.answer_timeout), ..Request::get(path) };
        let (endpoint, response) = self.send(&request).await?;
        let names = response.headers().get(headers::SILENT).and_then(|names| names.to_str().ok()).unwrap_or_default();
        let silent = names.split(',').filter_map(|name| name.parse().ok()).collect();
        let answer: Answer<Vec<Task>> = answer::json(&endpoint, response).await?;
        Ok(answer.map(|tasks| TaskList { tasks, silent }))
    }

    /// Gets a running task.
    pub async fn task(&self, id: TaskId) -> Result<Answer<Task>, ClientError> {
        self.get(paths::task(id)).await
    }

    pub async fn cancel_task(&self, id: TaskId) -> Result<Answer<()>, ClientError> {
        self.remove(paths::task(id)).await
    }

    pub(super) async fn put_json<T: DeserializeOwned>(
        &self,
        path: String,
        body: &impl Serialize,
    ) -> Result<Answer<T>, ClientError> {
        self.answered(self.write(Method::PUT, path, self.json(body)?, &IdempotencyKey::random())).await
    }

    pub(super) async fn without_timeout<T: DeserializeOwned>(
        &self,
        request: Request,
    ) -> Result<Answer<T>, ClientError> {
        self.answered(Request { answer_timeout: None, ..request }).await
    }
}

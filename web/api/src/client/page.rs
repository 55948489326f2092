//! The calls that read a list page by page, for clients that cannot hold or show all of it.

use super::{Answer, Client, ClientError, answer, request::Request};
use crate::{
    filter::Filter,
    headers,
    page::{Listed, Page, PageQuery},
    paths,
    vm::{Vm, VmListQuery},
};
use serde::Serialize;
use waifud_model::name::VmName;

impl Client {
    /// Gets a page of the list of `T`: templates, nodes, tokens, peers or VMs.
    ///
    /// As every call: see [`ClientError`]; and [`ClientError::Protocol`] if the start of the next page could not be
    /// parsed.
    pub async fn page<T: Listed>(&self, query: &PageQuery<T::Cursor>) -> Result<Answer<Page<T>>, ClientError> {
        self.part(query).await
    }

    /// Gets a page of the VMs that match.
    pub async fn vms_page(&self, filter: &Filter, query: &PageQuery<VmName>) -> Result<Answer<Page<Vm>>, ClientError> {
        let filter = (!filter.is_empty()).then(|| filter.to_string());
        self.part(&VmListQuery { filter, limit: query.limit, after: query.after.clone() }).await
    }

    async fn part<T: Listed>(&self, query: &impl Serialize) -> Result<Answer<Page<T>>, ClientError> {
        let request = Request {
            answer_timeout: Some(self.inner.config.answer_timeout),
            ..Request::get(paths::queried(T::PATH, query))
        };
        let (endpoint, response) = self.send(&request).await?;
        let next = match response.headers().get(headers::NEXT) {
            None => None,
            Some(value) => {
                let read = value.to_str().ok().and_then(|text| text.parse().ok());
                let what = || format!("its {} could not be parsed: {value:?}", headers::NEXT);
                Some(read.ok_or_else(|| ClientError::Protocol { endpoint: endpoint.clone(), what: what() })?)
            }
        };
        let answer: Answer<Vec<T>> = answer::json(&endpoint, response).await?;
        Ok(answer.map(|items| Page { items, next }))
    }
}

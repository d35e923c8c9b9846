use async_trait::async_trait;
use hyper::{Method, StatusCode};
use lock_core::{Name, Result, backend::ServerInfo};
use lock_document::{Change, Document, Outcome, Snapshot, Store, Version, Watch};
use serde::Deserialize;

use crate::{
    api::{Answer, Api},
    lease::{Lease, Write},
    prefix::Prefix,
    server_info,
    watch::Events,
};

/// The Leases of one namespace, as a store of documents.
#[derive(Debug)]
pub(crate) struct Leases {
    pub(crate) api: Api,
    pub(crate) prefix: Prefix,
}

/// After how many seconds the server ends a watch, also that of a client that has vanished.
const WATCH_SECONDS: u32 = 300;

/// How many Leases one request lists.
const PAGE: u32 = 250;

#[derive(Deserialize)]
struct Page {
    metadata: PageMetadata,
    items: Vec<Lease>,
}

#[derive(Deserialize)]
struct PageMetadata {
    /// Empty on the last page. It consists of characters that a URL can have.
    #[serde(default, rename = "continue")]
    next: String,
}

impl Leases {
    fn path(&self, name: &Name) -> String {
        format!("{}/{}", self.api.leases(), self.prefix.lease(name))
    }

    async fn write(&self, method: Method, path: String, write: Write, verb: &'static str) -> Result<Outcome> {
        let path = format!("{path}?fieldManager={}", write.manager);
        let answer = self.api.request_as(verb, method, &path, Some(&write.body)).await?;
        if answer.status == StatusCode::CONFLICT || answer.lacks("leases") {
            return Ok(Outcome::Conflict);
        }
        self.api.parse(&answer, verb).map(Lease::into_written)
    }
}

#[async_trait]
impl Store for Leases {
    async fn ready(&self) -> Result<()> {
        match &self.api.pool {
            Some(pool) => pool.ready().await,
            None => Ok(()),
        }
    }

    async fn read(&self, name: &Name) -> Result<Option<Snapshot>> {
        // Without a `resourceVersion`, the answer does not come from a stale cache.
        let answer = self.api.request_as("get", Method::GET, &self.path(name), None).await?;
        if answer.lacks("leases") {
            return Ok(None);
        }
        self.api.parse::<Lease>(&answer, "get")?.into_snapshot(answer.date).map(Some)
    }

    async fn create(&self, name: &Name, document: &Document) -> Result<Outcome> {
        let write = Write::create(&self.prefix.lease(name), document);
        self.write(Method::POST, self.api.leases(), write, "create").await
    }

    async fn replace(
        &self,
        name: &Name,
        version: &Version,
        document: &Document,
        change: Change,
    ) -> Result<Outcome> {
        self.write(Method::PATCH, self.path(name), Write::patch(version, document, change), "patch").await
    }

    async fn watch(&self, name: &Name) -> Result<Option<Box<dyn Watch>>> {
        // Without a `resourceVersion`, it begins with the present state, and is never too old.
        let (leases, lease) = (self.api.leases(), self.prefix.lease(name));
        let path = format!(
            "{leases}?watch=true&timeoutSeconds={WATCH_SECONDS}&fieldSelector=metadata.name%3D{lease}"
        );
        let response = self.api.send(Method::GET, &path, None).await?;
        if !response.status().is_success() {
            return Err(self.api.refusal(&Answer::read(response).await?, "watch"));
        }
        self.api.allowed.lock().insert("watch");
        Ok(Some(Box::new(Events::new(response.into_body()))))
    }

    async fn list(&self, prefix: &str) -> Result<Vec<Snapshot>> {
        let (mut found, mut next) = (Vec::new(), String::new());
        loop {
            let path = format!("{}?limit={PAGE}&continue={next}", self.api.leases());
            let answer = self.api.request_as("list", Method::GET, &path, None).await?;
            let page: Page = self.api.parse(&answer, "list")?;
            for lease in page.items {
                if let Some(name) = lease.lock(&self.prefix).filter(|name| name.as_str().starts_with(prefix))
                {
                    let mut snapshot = lease.into_snapshot(answer.date)?;
                    snapshot.name = Some(name);
                    found.push(snapshot);
                }
            }
            next = page.metadata.next;
            if next.is_empty() {
                return Ok(found);
            }
        }
    }

    async fn server_info(&self) -> Result<ServerInfo> {
        server_info::read(&self.api).await
    }
}

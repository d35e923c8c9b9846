use async_trait::async_trait;
use hyper::{Method, StatusCode};
use lock_core::{
    Name, Result,
    backend::{ServerInfo, locks_examined},
};
use lock_document::{Change, Document, Outcome, Snapshot, Store, Version, Watch};

use crate::{
    answer::Answer,
    api::Api,
    lease::{Lease, Write},
    page::{PAGE, Page},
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

/// The number of seconds after which the server ends a watch. This cleans up the watches of clients that have vanished.
const WATCH_SECONDS: u32 = 300;

impl Leases {
    fn path(&self, lease: &str) -> String {
        format!("{}/{lease}", self.api.leases())
    }

    async fn write(
        &self,
        method: Method,
        path: String,
        write: Write,
        permission: (&'static str, &str),
    ) -> Result<Outcome> {
        let (path, (verb, _)) = (format!("{path}?fieldManager={}", write.manager), permission);
        let answer = self.api.request_as(permission, method, &path, Some(&write.body)).await?;
        if answer.status == StatusCode::CONFLICT || answer.lacks("leases") {
            return Ok(Outcome::Conflict);
        }
        let lease: Lease = self.api.parse(&answer, verb)?;
        if lease.results_from(&write) { Ok(lease.into_written()) } else { Err(self.api.mismatch()) }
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
        // Send no `resourceVersion`, so that the server does not answer from a stale cache.
        let lease = self.prefix.lease(name);
        let answer = self.api.request_as(("get", &lease), Method::GET, &self.path(&lease), None).await?;
        if answer.lacks("leases") {
            return self.api.check_namespace().await.map(|()| None);
        }
        let found: Lease = self.api.parse(&answer, "get")?;
        if found.name() != lease {
            return Err(self.api.mismatch());
        }
        self.api.access.namespace_checked();
        found.into_snapshot(answer.date).map(Some)
    }

    async fn create(&self, name: &Name, document: &Document) -> Result<Outcome> {
        let write = Write::create(&self.prefix.lease(name), document);
        self.write(Method::POST, self.api.leases(), write, ("create", "")).await
    }

    async fn replace(
        &self,
        name: &Name,
        version: &Version,
        document: &Document,
        change: Change,
    ) -> Result<Outcome> {
        let (lease, write) = (self.prefix.lease(name), Write::patch(version, document, change));
        self.write(Method::PATCH, self.path(&lease), write, ("patch", &lease)).await
    }

    async fn watch(&self, name: &Name) -> Result<Option<Box<dyn Watch>>> {
        // A watch without a `resourceVersion` begins with the current state, and cannot be refused as too old.
        let (leases, lease) = (self.api.leases(), self.prefix.lease(name));
        let path = format!(
            "{leases}?watch=true&timeoutSeconds={WATCH_SECONDS}&fieldSelector=metadata.name%3D{lease}"
        );
        let response = self.api.send(Method::GET, &path, None).await?;
        if !response.status().is_success() {
            return Err(self.api.refusal(&Answer::read(response).await?, "watch"));
        }
        self.api.access.allowed("watch", &lease);
        Ok(Some(Box::new(Events::new(response.into_body()))))
    }

    async fn list(&self, prefix: &str) -> Result<Vec<Snapshot>> {
        let (mut found, mut next) = (Vec::new(), String::new());
        loop {
            let path = format!("{}?limit={PAGE}&continue={next}", self.api.leases());
            let answer = self.api.request_as(("list", ""), Method::GET, &path, None).await?;
            let page: Page = self.api.parse(&answer, "list")?;
            locks_examined(page.items.len());
            if page.items.is_empty() {
                self.api.check_namespace().await?;
            }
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

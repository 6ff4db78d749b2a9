//! The stores of Amazon, Google and Microsoft, and those that speak their protocols.
//!
//! `object_store` signs requests, reads answers and renews credentials. It never sees a refusal:
//! `transport` turns each into a `fault::Fault`, and this module decides what to repeat. So all
//! clouds follow one rule, and no error page, which may repeat a signature, reaches a message.

mod build;
mod fault;
mod options;
mod transport;

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use millrace_host::{Backoff, Host};
use object_store::list::{PaginatedListOptions, PaginatedListStore};
use object_store::path::Path;
use object_store::{GetOptions, GetRange, ListResult, ObjectStore, ObjectStoreExt, PutMode};

use crate::limits::{MAX_BACKOFF, MAX_OBJECTS, MIN_BACKOFF};
use crate::{Listed, Listing, ObjectError, Objects, StoreSettings, TakePage, key};
use fault::Fault;
pub use options::{Provider, of_environment};

/// What this module needs of a store of `object_store`.
trait Client: ObjectStore + PaginatedListStore {}

impl<T: ObjectStore + PaginatedListStore> Client for T {}

/// The objects below one prefix of a bucket.
pub struct Cloud {
    host: Host,
    client: Arc<dyn Client>,
    /// Such as `s3://bucket/`.
    bucket_url: String,
    /// Empty, or ends with `/`.
    prefix: String,
    patience: Duration,
    /// Whether listings are sorted. Those of S3's directory buckets are not.
    is_ordered: bool,
}

impl Cloud {
    /// The store at `path`, which is `BUCKET` or `BUCKET/PREFIX`.
    pub fn open(
        host: &Host,
        provider: Provider,
        path: &str,
        settings: &StoreSettings,
    ) -> Result<Cloud, ObjectError> {
        let scheme = provider.scheme();
        let (bucket, prefix) = path.split_once('/').unwrap_or((path, ""));
        let parts = prefix.split('/').filter(|part| !part.is_empty());
        let prefix: String = parts.flat_map(|part| [part, "/"]).collect();
        if !options::is_name(bucket) || key::check_prefix(&prefix).is_err() {
            return Err(ObjectError::invalid(format!(
                "write {scheme}://BUCKET/PREFIX, without a user, and without . or .. as a part"
            )));
        }
        let options = options::read(provider, settings)?;
        Ok(Cloud {
            host: host.clone(),
            client: build::client(host, provider, bucket, settings)?,
            bucket_url: format!("{scheme}://{bucket}/"),
            prefix,
            patience: settings.patience,
            is_ordered: options.get("aws_s3_express").is_none_or(|value| value != "true"),
        })
    }

    fn path(&self, key: &str) -> Result<Path, ObjectError> {
        key::check(key)?;
        let path = Path::parse(format!("{}{key}", self.prefix));
        path.map_err(|_| ObjectError::invalid("the key is no path"))
    }

    /// Repeats a request while the store is unavailable and the patience lasts.
    async fn repeat<T, F: Future<Output = object_store::Result<T>>>(
        &self,
        request: impl Fn() -> F,
    ) -> Result<T, Fault> {
        let deadline = self.host.clock.now() + self.patience;
        let mut backoff = Backoff::doubling(MIN_BACKOFF, MAX_BACKOFF);
        loop {
            let fault = match request().await {
                Ok(answer) => return Ok(answer),
                Err(error) => Fault::behind(&error),
            };
            let now = self.host.clock.now();
            if !fault.is_retriable() || now >= deadline {
                return Err(fault);
            }
            let pause = backoff.advance() * self.host.random.range(50..101) as u32 / 100;
            tokio::time::sleep_until(deadline.min(now + pause)).await;
        }
    }

    /// Whether the key has `content` afterwards.
    async fn write(&self, key: &str, content: Bytes, mode: PutMode) -> Result<bool, ObjectError> {
        key::check_size(content.len() as u64)?;
        let path = self.path(key)?;
        let put = || self.client.put_opts(&path, content.clone().into(), mode.clone().into());
        match self.repeat(put).await {
            Ok(_) => Ok(true),
            // An earlier try may have succeeded without an answer.
            Err(Fault::KeyTaken) if mode == PutMode::Create => match self.read(key, None).await {
                Err(ObjectError::NotFound(_)) => Ok(false),
                present => Ok(present? == content),
            },
            Err(fault) => Err(fault.into()),
        }
    }

    async fn read(&self, key: &str, range: Option<Range<u64>>) -> Result<Bytes, ObjectError> {
        range.as_ref().map_or(Ok(()), key::check_range)?;
        let path = self.path(key)?;
        let get = || async {
            let range = range.clone().map(GetRange::Bounded);
            let options = GetOptions { range, ..GetOptions::default() };
            self.client.get_opts(&path, options).await?.bytes().await
        };
        match self.repeat(get).await {
            Err(Fault::BehindEnd) => Ok(Bytes::new()),
            content => Ok(content?),
        }
    }

    /// Hands the pages of a listing to `take`, while that returns true. Returns whether the listing has ended.
    async fn list_pages(
        &self,
        prefix: &str,
        mut options: PaginatedListOptions,
        take: &mut (dyn FnMut(ListResult) -> bool + Send),
    ) -> Result<bool, ObjectError> {
        let whole = format!("{}{prefix}", self.prefix);
        let whole = (!whole.is_empty()).then_some(whole.as_str());
        let mut count = 0;
        while count < MAX_OBJECTS {
            let page = self.repeat(|| self.client.list_paginated(whole, options.clone())).await?;
            count += (page.result.objects.len() + page.result.common_prefixes.len()).max(1);
            let wants_more = take(page.result);
            options.page_token = page.page_token.filter(|token| !token.is_empty());
            if options.page_token.is_none() || !wants_more {
                return Ok(options.page_token.is_none());
            }
        }
        Err(ObjectError::invalid(format!("it has more than {MAX_OBJECTS} objects")))
    }

    /// The objects of a page whose keys begin with `start`.
    fn objects_of(&self, page: ListResult, start: &str) -> impl Iterator<Item = (String, Listed)> {
        page.objects.into_iter().filter_map(move |object| {
            let key = object.location.as_ref().strip_prefix(&self.prefix)?;
            let listed = Listed { bytes: object.size, stamp: object.e_tag };
            key.starts_with(start).then(|| (key.to_owned(), listed))
        })
    }

    async fn remove(&self, key: &str) -> Result<(), ObjectError> {
        let path = self.path(key)?;
        match self.repeat(|| self.client.delete(&path)).await {
            Err(Fault::Error(ObjectError::NotFound(_))) => Ok(()),
            deleted => Ok(deleted?),
        }
    }
}

#[async_trait]
impl Objects for Cloud {
    async fn put(&self, key: &str, content: Bytes) -> Result<(), ObjectError> {
        let written = self.write(key, content, PutMode::Overwrite).await;
        written.map(drop).map_err(|error| error.during("write", &self.name(key)))
    }

    async fn create(&self, key: &str, content: Bytes) -> Result<bool, ObjectError> {
        let written = self.write(key, content, PutMode::Create).await;
        written.map_err(|error| error.during("write", &self.name(key)))
    }

    async fn get(&self, key: &str) -> Result<Bytes, ObjectError> {
        self.read(key, None).await.map_err(|error| error.during("read", &self.name(key)))
    }

    async fn get_range(&self, key: &str, range: Range<u64>) -> Result<Bytes, ObjectError> {
        self.read(key, Some(range)).await.map_err(|error| error.during("read", &self.name(key)))
    }

    async fn list(&self, prefix: &str) -> Result<Listing, ObjectError> {
        let failed = |error: ObjectError| error.during("list", &self.name(prefix));
        key::check_prefix(prefix).map_err(failed)?;
        let mut listing = Listing::new();
        let mut take = |page: ListResult| {
            listing.extend(self.objects_of(page, prefix));
            true
        };
        self.list_pages(prefix, PaginatedListOptions::default(), &mut take)
            .await
            .map_err(failed)?;
        Ok(listing)
    }

    async fn scan(&self, start: &str, take: &mut TakePage<'_>) -> Result<bool, ObjectError> {
        let failed = |error: ObjectError| error.during("list", &self.name(start));
        key::check_start(start).map_err(failed)?;
        let mut take = |page: ListResult| {
            take(self.objects_of(page, start).map(|(key, _)| key).collect()) || !self.is_ordered
        };
        self.list_pages(start, PaginatedListOptions::default(), &mut take).await.map_err(failed)
    }

    async fn folders(&self, prefix: &str) -> Result<BTreeSet<String>, ObjectError> {
        let failed = |error: ObjectError| error.during("list", &self.name(prefix));
        key::check_prefix(prefix).map_err(failed)?;
        let mut names = BTreeSet::new();
        let mut take = |page: ListResult| {
            names.extend(page.common_prefixes.iter().filter_map(Path::filename).map(str::to_owned));
            true
        };
        let options = PaginatedListOptions { delimiter: Some("/".into()), ..Default::default() };
        self.list_pages(prefix, options, &mut take).await.map_err(failed)?;
        Ok(names)
    }

    async fn delete(&self, key: &str) -> Result<(), ObjectError> {
        self.remove(key).await.map_err(|error| error.during("delete", &self.name(key)))
    }

    fn name(&self, key: &str) -> String {
        format!("{}{}{key}", self.bucket_url, self.prefix)
    }
}

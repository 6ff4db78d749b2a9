//! Objects by key, in a folder or in an S3 bucket. Keys are paths with `/`.

mod folder;
mod s3;

use std::collections::BTreeMap;

use bytes::Bytes;
use millrace_host::Host;
use millrace_tools::failure::Failure;

use crate::limits::MAX_OBJECT_BYTES;
use crate::retry::cannot;
use folder::Folder;
use s3::S3;

/// Where backups lie.
pub struct Store {
    place: String,
    kind: Kind,
}

/// What a listing says about an object. Not every store says both.
#[derive(Debug)]
pub struct Listed {
    pub bytes: Option<u64>,
    /// Changes when the object is written again: its ETag, or the time of a file's last change.
    pub stamp: Option<String>,
}

/// Objects by key.
pub type Listing = BTreeMap<String, Listed>;

enum Kind {
    Folder(Folder),
    S3(Box<S3>),
}

impl Store {
    /// The store at a path or at `s3://BUCKET/PREFIX`. Nothing is read yet.
    pub fn open(host: &Host, place: &str) -> Result<Store, Failure> {
        let kind = match place.split_once("://") {
            None => Folder::new(host, place).map(Kind::Folder).map_err(Failure::from),
            Some(("s3", path)) => {
                let variable =
                    |name: &str| std::env::var(name).ok().filter(|value| !value.is_empty());
                S3::new(host, path, &variable).map(|s3| Kind::S3(Box::new(s3)))
            }
            Some(_) => Err(Failure::new("backups lie in a folder or at s3://BUCKET/PREFIX")),
        };
        Ok(Store { place: place.trim_end_matches('/').to_owned(), kind: kind? })
    }

    /// An object's name in messages.
    pub fn name(&self, key: &str) -> String {
        format!("{}/{key}", self.place)
    }

    /// Keeps other writers out of a folder while the guard lives. A bucket needs no lock, because
    /// [`Store::create`] is atomic there.
    pub fn lock(&self) -> Result<Option<Box<dyn Send + Sync>>, Failure> {
        let Kind::Folder(folder) = &self.kind else { return Ok(None) };
        folder.lock().map(Some).map_err(cannot(format!("write to {}", self.place)))
    }

    /// An object, if it exists.
    pub async fn read(&self, key: &str) -> Result<Option<Bytes>, Failure> {
        let read = match &self.kind {
            Kind::Folder(folder) => folder.run(key, folder::read).await,
            Kind::S3(s3) => s3.read(key).await,
        };
        read.map_err(cannot(format!("read {}", self.name(key))))
    }

    /// Writes a new object durably, whole or not at all. False if another object has the key.
    pub async fn create(&self, key: &str, content: Bytes) -> Result<bool, Failure> {
        let created = match &self.kind {
            _ if content.len() > MAX_OBJECT_BYTES => {
                Err(Failure::new("it is too large; divide the topics among several places"))
            }
            Kind::Folder(folder) => {
                folder.run(key, |disk, path| folder::create(disk, path, content)).await
            }
            Kind::S3(s3) => s3.create(key, content).await,
        };
        created.map_err(cannot(format!("write {}", self.name(key))))
    }

    /// The objects below a prefix that ends with `/`.
    pub async fn list(&self, prefix: &'static str) -> Result<Listing, Failure> {
        let keys = match &self.kind {
            Kind::Folder(folder) => {
                folder.run(prefix, |disk, path| folder::list(disk, path, prefix)).await
            }
            Kind::S3(s3) => s3.list(prefix).await,
        };
        keys.map_err(cannot(format!("list {}", self.name(prefix))))
    }

    /// Deletes an object.
    pub async fn delete(&self, key: &str) -> Result<(), Failure> {
        let deleted = match &self.kind {
            Kind::Folder(folder) => folder.run(key, folder::delete).await,
            Kind::S3(s3) => s3.delete(key).await,
        };
        deleted.map_err(cannot(format!("delete {}", self.name(key))))
    }
}

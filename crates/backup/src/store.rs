//! The place of backups: a folder or a bucket, with the patience of a long run.

use std::io::{self, ErrorKind};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use clap::{Args, ValueEnum};
use millrace_command_support::failure::Failure;
use millrace_host::{Clock, Host};
use millrace_objects::{Credentials, Folder, Listing, ObjectError, Objects, StoreSettings};

use crate::limits::{STORE_PATIENCE, STORE_STALL_MS};
use crate::retry::cannot;

/// The arguments that name a store.
#[derive(Args, Debug, Default)]
pub struct StoreArguments {
    /// A directory, `s3://BUCKET/PREFIX`, `gs://BUCKET/PREFIX` or `az://CONTAINER/PREFIX`
    #[arg(id = "place", value_name = "PLACE")]
    pub url: String,
    /// Where the credentials for the bucket come from
    #[arg(long, value_name = "SOURCE", default_value = "keys")]
    credentials: Source,
    /// An object store option, which overrides the environment; may be repeated
    #[arg(long, value_name = "NAME=VALUE")]
    store_option: Vec<String>,
}

#[derive(Clone, Copy, Debug, Default, ValueEnum)]
enum Source {
    /// Use only environment variables and options
    #[default]
    Keys,
    /// Also use the identity of this machine or pod, which may contact the cloud's metadata service
    Machine,
}

/// Where backups lie.
pub struct Store {
    objects: Arc<dyn Objects>,
    /// The same store, if it is a folder.
    folder: Option<Arc<Folder>>,
    clock: Clock,
    /// Whether the operator was told of the present outage.
    is_waiting: AtomicBool,
}

impl StoreArguments {
    /// The place at a path.
    #[cfg(test)]
    pub fn at(path: &std::path::Path) -> StoreArguments {
        StoreArguments { url: path.display().to_string(), ..StoreArguments::default() }
    }

    fn settings(&self) -> Result<StoreSettings, Failure> {
        let settings = StoreSettings::new(&self.url);
        let mut settings = settings.with_environment(&|name| std::env::var(name).ok());
        settings.options.push(("stall_timeout_ms".to_owned(), STORE_STALL_MS.to_string()));
        for option in &self.store_option {
            let malformed = || Failure::new("a --store-option is not NAME=VALUE");
            let (name, value) = option.split_once('=').ok_or_else(malformed)?;
            settings.options.push((name.to_owned(), value.to_owned()));
        }
        settings.credentials = match self.credentials {
            Source::Keys => Credentials::Keys,
            Source::Machine => Credentials::Machine,
        };
        Ok(settings)
    }

    /// Why the store cannot be opened, with the variables that give its options.
    fn not_opened(&self, error: &ObjectError) -> Failure {
        let variables = match self.url.split_once("://") {
            Some(("s3", _)) => {
                "AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY, AWS_REGION, AWS_ENDPOINT_URL, AWS_CA_BUNDLE"
            }
            Some(("az", _)) => "AZURE_STORAGE_ACCOUNT_NAME, AZURE_STORAGE_ACCOUNT_KEY",
            Some(("gs", _)) => "GOOGLE_APPLICATION_CREDENTIALS",
            _ => return Failure::new(error.to_string()),
        };
        Failure::new(format!("{error} (see {variables}, --store-option and --credentials)"))
    }
}

impl Store {
    /// The store at a place. Nothing is read yet.
    pub fn open(host: &Host, place: &StoreArguments) -> Result<Store, Failure> {
        let url = place.url.as_str();
        let path = url.strip_prefix("file://").filter(|path| path.starts_with('/')).unwrap_or(url);
        let (objects, folder): (Arc<dyn Objects>, _) = if path.contains("://") {
            let opened = millrace_objects::open(host, &place.settings()?);
            (opened.map_err(|error| place.not_opened(&error))?, None)
        } else if place.store_option.is_empty() {
            let folder = Arc::new(Folder::new(host, std::path::absolute(path)?));
            (folder.clone(), Some(folder))
        } else {
            return Err(Failure::new("--store-option cannot be used with a directory"));
        };
        Ok(Store { objects, folder, clock: host.clock.clone(), is_waiting: AtomicBool::new(false) })
    }

    /// An object's name in messages.
    pub fn name(&self, key: &str) -> String {
        self.objects.name(key)
    }

    /// Keeps other writers out of a folder while the guard lives. A bucket needs no lock, because
    /// [`Store::create`] is atomic there.
    pub fn lock(&self) -> Result<Option<Box<dyn Send + Sync>>, Failure> {
        let Some(folder) = &self.folder else { return Ok(None) };
        let locked = folder.lock().map_err(|error| match error.kind() {
            ErrorKind::WouldBlock => {
                io::Error::other("another backup is running; wait until it has finished")
            }
            _ => error,
        });
        locked.map(Some).map_err(cannot(format!("write to {}", self.name(""))))
    }

    /// An object, if it exists.
    pub async fn read(&self, key: &str) -> Result<Option<Bytes>, Failure> {
        match self.patiently(|| self.objects.get(key)).await {
            Err(ObjectError::NotFound(_)) => Ok(None),
            content => content.map(Some).map_err(failed),
        }
    }

    /// Writes a new object durably, whole or not at all. False if another object has the key.
    pub async fn create(&self, key: &str, content: Bytes) -> Result<bool, Failure> {
        if content.len() > millrace_objects::limits::MAX_OBJECT_BYTES {
            let why = "it is too large; divide the topics among several backup locations";
            return Err(cannot(format!("write {}", self.name(key)))(why));
        }
        self.patiently(|| self.objects.create(key, content.clone())).await.map_err(failed)
    }

    /// Writes an object that the run can do without, so it does not wait for the end of an outage.
    pub async fn put_briefly(&self, key: &str, content: Bytes) -> Result<(), Failure> {
        self.objects.put(key, content).await.map_err(failed)
    }

    /// The objects below a prefix that ends with `/`.
    pub async fn list(&self, prefix: &str) -> Result<Listing, Failure> {
        self.patiently(|| self.objects.list(prefix)).await.map_err(failed)
    }

    /// Deletes an object.
    pub async fn delete(&self, key: &str) -> Result<(), Failure> {
        self.patiently(|| self.objects.delete(key)).await.map_err(failed)
    }

    /// Outlasts an outage of a bucket, and tells the operator of it. Each call pauses and repeats
    /// for some seconds itself.
    async fn patiently<T, F: Future<Output = Result<T, ObjectError>>>(
        &self,
        call: impl Fn() -> F,
    ) -> Result<T, ObjectError> {
        let deadline = self.clock.now() + STORE_PATIENCE;
        let may_wait = || self.folder.is_none() && self.clock.now() < deadline;
        loop {
            match call().await {
                Err(error) if error.is_retriable() && may_wait() => {
                    if !self.is_waiting.swap(true, Ordering::Relaxed) {
                        let seconds = STORE_PATIENCE.as_secs();
                        eprintln!("Note: {error}. Trying again for up to {seconds} s.");
                    }
                }
                outcome => {
                    self.is_waiting.store(false, Ordering::Relaxed);
                    return outcome;
                }
            }
        }
    }
}

fn failed(error: ObjectError) -> Failure {
    Failure::new(error.to_string())
}

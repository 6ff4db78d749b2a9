//! Stores of objects: S3, Google Cloud Storage, Azure, a folder.

//! What the refusals of the three clouds mean.

use std::error::Error;
use std::iter::successors;

use bytes::Bytes;
use http::Response;

use crate::ObjectError;
use crate::limits::MAX_REASON_CHARS;

/// Why a request had no success. It travels through `object_store` as the source of its error.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Fault {
    /// A conditional write met an object.
    #[error("an object has the key")]
    KeyTaken,
    /// A range begins behind the end of its object.
    #[error("the object is shorter")]
    BehindEnd,
    #[error("{0}")]
    Error(ObjectError),
}

/// What a request was sent for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    /// It gets credentials.
    Login,
    /// It reads or deletes an object, which may be missing.
    Object,
    /// It needs only the bucket to exist.
    Bucket,
}

impl Fault {
    /// The meaning of an answer whose status is not 2xx.
    pub fn of_refusal(purpose: Purpose, answer: &Response<Bytes>) -> Fault {
        let status = answer.status().as_u16();
        Fault::of_status(purpose, status, &code_of(answer))
    }

    fn of_status(purpose: Purpose, status: u16, code: &str) -> Fault {
        use ObjectError::{Denied, Invalid, Unavailable, WrongBucket};
        let (kind, advice): (fn(String) -> ObjectError, &str) = match (status, code) {
            (408 | 429 | 500 | 502.., _)
            | (400, "RequestTimeout" | "IncompleteBody" | "BadDigest" | "Throttling")
            | (400, "XAmzContentSHA256Mismatch" | "IDPCommunicationError")
            | (409, "" | "ConditionalRequestConflict" | "OperationAborted") => {
                (Unavailable, "check its state")
            }
            _ if purpose == Purpose::Login => (Denied, "check the identity and its role"),
            (304 | 412, _) | (409, "BlobAlreadyExists") => return Fault::KeyTaken,
            (416, _) => return Fault::BehindEnd,
            (404, "" | "NoSuchKey" | "BlobNotFound") if purpose == Purpose::Object => {
                return Fault::Error(ObjectError::missing());
            }
            (404, _) | (_, "InvalidBucketName" | "InvalidResourceName") => {
                (WrongBucket, "check the name, or create the bucket first")
            }
            (300..400, _) | (_, "AuthorizationHeaderMalformed") => {
                (WrongBucket, "check the bucket's region and the endpoint")
            }
            (_, "InvalidObjectState" | "BlobArchived") => {
                (Invalid, "the object is archived; bring it back, and remove the lifecycle rule")
            }
            (_, "ExpiredToken" | "InvalidToken" | "TokenRefreshRequired") => {
                (Denied, "renew the session token, or use the machine's credentials")
            }
            (401 | 403, _) => (Denied, "check the keys, their permissions and the clock"),
            (501, _) => {
                (Invalid, "it must support If-None-Match, and may need checksum_algorithm=none")
            }
            (400, _) if purpose == Purpose::Bucket => (
                Invalid,
                "check the options; an S3 store without checksums needs checksum_algorithm=none",
            ),
            _ => (Invalid, "check the endpoint and the options"),
        };
        let server = if purpose == Purpose::Login { "source of credentials" } else { "store" };
        let answer = format!("{status} {code}");
        Fault::Error(kind(format!("the {server} returns {}; {advice}", answer.trim_end())))
    }

    /// The fault that an error of `object_store` stands for.
    pub fn behind(error: &object_store::Error) -> Fault {
        if let Some(fault) = causes(error).find_map(|cause| cause.downcast_ref::<Fault>()) {
            return fault.clone();
        }
        // Azure's deletions are batches, whose inner status the library gives only as text.
        let text = error.to_string();
        let status = text.rsplit_once("(code: ").and_then(|(_, rest)| rest.get(..3)?.parse().ok());
        if let Some(status) = status {
            return Fault::of_status(Purpose::Object, status, "");
        }
        let why = format!("a response or a credential cannot be used: {}", reason(error));
        Fault::Error(ObjectError::Invalid(why))
    }

    pub fn is_retriable(&self) -> bool {
        matches!(self, Fault::Error(error) if error.is_retriable())
    }
}

impl From<Fault> for ObjectError {
    fn from(fault: Fault) -> ObjectError {
        match fault {
            Fault::Error(error) => error,
            unasked => ObjectError::Invalid(format!("the object store says that {unasked}")),
        }
    }
}

/// The innermost words of an error of `object_store`. Parsers quote their input, which may be a key,
/// so all between the first and the last quotation mark is left out.
pub fn reason(error: &object_store::Error) -> String {
    let text = causes(error).last().map(ToString::to_string).unwrap_or_default();
    let before = text.split('"').next().unwrap_or_default();
    let after = text[before.len()..].rsplit('"').next().unwrap_or_default();
    let gap = if before.len() < text.len() { "a value" } else { "" };
    let chars = [before, gap, after].into_iter().flat_map(str::chars);
    chars.filter(|char| !char.is_control()).take(MAX_REASON_CHARS).collect()
}

fn causes(error: &object_store::Error) -> impl Iterator<Item = &(dyn Error + 'static)> {
    successors(Some(error as &(dyn Error + 'static)), |cause| (*cause).source())
}

/// The store's name for a refusal. Nothing else of an error page is used.
fn code_of(answer: &Response<Bytes>) -> String {
    let page = String::from_utf8_lossy(answer.body());
    let in_header = answer.headers().get("x-ms-error-code").and_then(|code| code.to_str().ok());
    let code = in_header.or_else(|| Some(page.split_once("<Code>")?.1)).unwrap_or_default();
    code.chars().take_while(char::is_ascii_alphanumeric).take(64).collect()
}

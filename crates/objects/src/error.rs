//! Why a store did not do what it was asked.

/// Each variant holds one sentence without secrets: what was asked of which object, what is wrong,
/// and what to do.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ObjectError {
    /// No object has the key.
    #[error("{0}")]
    NotFound(String),
    /// The bucket or container does not exist, or lies in another region.
    #[error("{0}")]
    WrongBucket(String),
    /// The keys are missing, wrong or expired, or they lack a right.
    #[error("{0}")]
    Denied(String),
    /// The store is out of reach, busy or failing. The same call may succeed later.
    #[error("{0}")]
    Unavailable(String),
    /// A setting, key, certificate, request or answer cannot be used.
    #[error("{0}")]
    Invalid(String),
}

impl ObjectError {
    /// Whether the same call may succeed later without the operator's help.
    pub fn is_retriable(&self) -> bool {
        matches!(self, ObjectError::Unavailable(_))
    }

    /// The same error, as the reason why one cannot `verb` the object called `name`.
    pub(crate) fn during(mut self, verb: &str, name: &str) -> ObjectError {
        let (ObjectError::NotFound(why)
        | ObjectError::WrongBucket(why)
        | ObjectError::Denied(why)
        | ObjectError::Unavailable(why)
        | ObjectError::Invalid(why)) = &mut self;
        *why = format!("cannot {verb} {name}: {why}");
        self
    }

    pub(crate) fn missing() -> ObjectError {
        ObjectError::NotFound("the object does not exist".to_owned())
    }

    pub(crate) fn invalid(why: impl Into<String>) -> ObjectError {
        ObjectError::Invalid(why.into())
    }
}

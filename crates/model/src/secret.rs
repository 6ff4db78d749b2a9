//! Passwords, keys and tokens: values that must not reach a log or an answer.

use std::fmt;

use subtle::ConstantTimeEq;
use zeroize::Zeroize;

/// A secret text, or with `Secret<Vec<u8>>` secret bytes.
///
/// It prints as `[hidden]`, as Kafka's `Password` does, and wipes its memory when it is dropped.
/// The time that `==` takes depends on the lengths only (CVE-2021-38153).
#[derive(Clone, Default)]
pub struct Secret<T: Zeroize = String>(T);

impl<T: Zeroize> Secret<T> {
    /// Hides `value`.
    pub fn new(value: T) -> Self {
        Self(value)
    }
}

impl<T: Zeroize + std::ops::Deref> Secret<T> {
    /// The text or the bytes. The caller must not log them.
    pub fn expose(&self) -> &T::Target {
        &self.0
    }
}

impl From<String> for Secret {
    fn from(text: String) -> Self {
        Self(text)
    }
}

impl From<&str> for Secret {
    fn from(text: &str) -> Self {
        Self(text.to_owned())
    }
}

impl From<Vec<u8>> for Secret<Vec<u8>> {
    fn from(bytes: Vec<u8>) -> Self {
        Self(bytes)
    }
}

impl<T: Zeroize + AsRef<[u8]>> PartialEq for Secret<T> {
    fn eq(&self, other: &Self) -> bool {
        self.0.as_ref().ct_eq(other.0.as_ref()).into()
    }
}

impl<T: Zeroize + AsRef<[u8]>> Eq for Secret<T> {}

impl<T: Zeroize> fmt::Debug for Secret<T> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, formatter)
    }
}

impl<T: Zeroize> fmt::Display for Secret<T> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("[hidden]")
    }
}

impl<T: Zeroize> Drop for Secret<T> {
    fn drop(&mut self) {
        self.0.zeroize();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_secret_compares_but_does_not_print() {
        let password = Secret::from("pencil");
        assert_eq!(format!("{password} {password:#?}"), "[hidden] [hidden]");
        assert_eq!(password.expose(), "pencil");
        assert_eq!(password, Secret::from("pencil"));
        assert_ne!(password, Secret::from("pencils"));
        assert_ne!(Secret::from(vec![1, 2]), Secret::from(vec![1, 3]));
    }
}

//! A long part of an answer that is made while it is sent, so that only one piece is in memory.

use std::io;

use bytes::{Buf, Bytes};
use futures::StreamExt;
use futures::stream::BoxStream;
use millrace_protocol::EncodeError;
use tokio::sync::Mutex;

/// Bytes whose number is known, but which are made only when the client takes them.
pub struct ResponsePieces {
    /// What has not been sent of the latest piece.
    held: Bytes,
    /// The length of the pieces that have not been made.
    later_bytes: usize,
    /// The lock is never taken. It lets a writer of the socket share the segments.
    later: Mutex<BoxStream<'static, Result<Bytes, EncodeError>>>,
}

impl ResponsePieces {
    /// `pieces` must have `length` bytes in all.
    pub fn new(length: usize, pieces: BoxStream<'static, Result<Bytes, EncodeError>>) -> Self {
        ResponsePieces { held: Bytes::new(), later_bytes: length, later: Mutex::new(pieces) }
    }

    /// Bytes that have not been sent.
    pub(super) fn len(&self) -> usize {
        self.held.len() + self.later_bytes
    }

    /// The bytes that can be sent now.
    pub(super) fn held(&self) -> &[u8] {
        &self.held
    }

    pub(super) fn advance(&mut self, written: usize) {
        self.held.advance(written);
    }

    /// Makes the next piece, unless a part of the latest one has still to be sent.
    ///
    /// # Errors
    /// If the pieces do not have the announced length. The frame cannot be completed then.
    pub(super) async fn load(&mut self) -> io::Result<()> {
        let wrong = || io::Error::other("a response has a different length than was announced");
        while self.held.is_empty() && self.later_bytes > 0 {
            let piece = self.later.get_mut().next().await.ok_or_else(wrong)?;
            let piece = piece.map_err(io::Error::other)?;
            self.later_bytes = self.later_bytes.checked_sub(piece.len()).ok_or_else(wrong)?;
            self.held = piece;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn announced(length: usize) -> ResponsePieces {
        let pieces = ["ab", "", "cde"].map(|text| Ok(Bytes::from(text)));
        ResponsePieces::new(length, futures::stream::iter(pieces).boxed())
    }

    #[tokio::test]
    async fn a_piece_is_made_only_when_the_last_one_is_sent() {
        let mut pieces = announced(5);
        for (held, left) in [("ab", 5), ("b", 4), ("cde", 3)] {
            pieces.load().await.unwrap();
            assert_eq!((pieces.held(), pieces.len()), (held.as_bytes(), left));
            pieces.advance(1);
        }
    }

    #[tokio::test]
    async fn a_wrong_length_is_an_error() {
        for length in [4, 6] {
            let mut pieces = announced(length);
            while pieces.load().await.is_ok() {
                pieces.advance(pieces.held().len());
                assert_ne!(pieces.len(), 0, "the frame must not end");
            }
        }
    }
}

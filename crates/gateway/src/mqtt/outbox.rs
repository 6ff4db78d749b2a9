//! The bytes that a connection is sending. They outlast a write that blocks, so the connection goes on
//! reading its device meanwhile.

use std::io;
use std::sync::Arc;

use tokio::io::{AsyncWrite, AsyncWriteExt};

use super::publication::Publication;
use super::wire::Version;

/// See the module.
#[derive(Default)]
pub struct Outbox {
    packets: Vec<u8>,
    /// The last packet ends with the tail of this message, which is sent from the shared copy.
    large: Option<Arc<Publication>>,
    sent_bytes: usize,
}

impl Outbox {
    /// Nothing of `packets` is sent yet.
    pub fn new(packets: Vec<u8>, large: Option<Arc<Publication>>) -> Outbox {
        Outbox { packets, large, sent_bytes: 0 }
    }

    /// Whether all is sent.
    pub fn is_empty(&self) -> bool {
        self.packets.is_empty()
    }

    /// Sends what is left. Cancelling loses nothing.
    pub async fn send(
        &mut self,
        stream: &mut (impl AsyncWrite + Unpin),
        version: Version,
    ) -> io::Result<()> {
        while !self.is_empty() {
            let tail = self.large.as_ref().map_or(&[][..], |large| large.tail(version));
            let rest = match self.sent_bytes.checked_sub(self.packets.len()) {
                None => &self.packets[self.sent_bytes..],
                Some(sent_of_tail) => &tail[sent_of_tail..],
            };
            if rest.is_empty() {
                stream.flush().await?;
                *self = Outbox::default();
                break;
            }
            match stream.write(rest).await? {
                0 => return Err(io::ErrorKind::WriteZero.into()),
                sent => self.sent_bytes += sent,
            }
        }
        Ok(())
    }
}

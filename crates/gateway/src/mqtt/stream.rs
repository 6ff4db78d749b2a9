//! Writes to a device's stream, and ends it.

use millrace_host::BoxStream;
use tokio::io::AsyncWriteExt;
use tokio::time::timeout;

use super::limits::{LINGER, REPLY_TIMEOUT};

/// Sends a reply before the login. Returns whether the device took the bytes without a long pause.
pub async fn send(stream: &mut BoxStream, mut bytes: &[u8]) -> bool {
    while !bytes.is_empty() {
        let Ok(Ok(sent @ 1..)) = timeout(REPLY_TIMEOUT, stream.write(bytes)).await else {
            return false;
        };
        bytes = &bytes[sent..];
    }
    matches!(timeout(REPLY_TIMEOUT, stream.flush()).await, Ok(Ok(())))
}

/// Ends the connection. Closing a socket with unread bytes resets it, and the device could miss the last
/// reply; so its bytes are read and dropped for a moment.
pub async fn hang_up(stream: &mut BoxStream) {
    let linger = async {
        stream.shutdown().await?;
        tokio::io::copy(stream, &mut tokio::io::sink()).await
    };
    drop(timeout(LINGER, linger).await);
}

//! Reads a short message of a peer with one system call.
//!
//! HTTP/2 reads into what is left of a buffer of 8 KiB. A message that does not fit there would take a
//! second call.

use millrace_host::BoxStream;
use tokio::io::BufReader;

/// Reads into less room than this go through a buffer. Longer ones are not copied.
const READ_AHEAD_BYTES: usize = 16 * 1024;

/// Buffers a plain socket. TLS has a buffer of its own, and a simulated stream makes no system calls.
pub(crate) fn read_ahead(stream: BoxStream) -> BufReader<BoxStream> {
    // Every read bypasses a buffer of one byte, which is the smallest.
    let bytes = if stream.socket().is_some() { READ_AHEAD_BYTES } else { 1 };
    BufReader::with_capacity(bytes, stream)
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use millrace_host::Network;
    use millrace_host::network::RealNetwork;
    use tokio::io::{AsyncReadExt, AsyncWrite, AsyncWriteExt};

    use super::*;
    use crate::PrefixedStream;

    #[tokio::test]
    async fn only_a_plain_socket_is_read_ahead_and_writes_stay_vectored() {
        let mut listener = RealNetwork.listen("127.0.0.1", 0).await.unwrap();
        let port = listener.local_address().unwrap().port();
        for (is_plain, ahead) in [(true, &b"cde"[..]), (false, &b""[..])] {
            let mut stream = RealNetwork.connect("127.0.0.1", port).await.unwrap();
            if !is_plain {
                stream = Box::new(PrefixedStream::new(Bytes::new(), stream));
            }
            listener.accept().await.unwrap().write_all(b"abcde").await.unwrap();
            let mut reader = read_ahead(stream);
            assert_eq!(reader.read_u16().await.unwrap().to_be_bytes(), *b"ab");
            assert_eq!(reader.buffer(), ahead);
            let mut rest = Vec::new();
            reader.read_to_end(&mut rest).await.unwrap();
            assert_eq!(rest, b"cde");
            assert!(reader.is_write_vectored());
        }
    }
}

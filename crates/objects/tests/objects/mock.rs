//! An HTTP server on loopback that answers as a function says.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::Arc;
use std::thread;

use millrace_host::Mutex;

/// The status and the body; the status 0 stands for silence.
pub type Answer = (u16, String);

/// The server. It ends with the process.
#[derive(Clone)]
pub struct Mock {
    pub url: String,
    /// The head of each request, with the number of its connection.
    seen: Arc<Mutex<Vec<(usize, String)>>>,
}

impl Mock {
    /// `answer` gets the count of earlier requests, and the head of this one.
    pub fn start(answer: fn(usize, &str) -> Answer) -> Mock {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port is free");
        let url = format!("http://{}", listener.local_addr().expect("it listens"));
        let mock = Mock { url, seen: Arc::default() };
        let server = mock.clone();
        thread::spawn(move || {
            for (number, stream) in listener.incoming().map_while(Result::ok).enumerate() {
                let server = server.clone();
                thread::spawn(move || server.serve(number, &stream, answer));
            }
        });
        mock
    }

    pub fn heads(&self) -> Vec<String> {
        self.seen.lock().iter().map(|(_, head)| head.clone()).collect()
    }

    pub fn connections(&self) -> usize {
        self.seen.lock().iter().map(|(number, _)| number + 1).max().unwrap_or(0)
    }

    fn serve(
        &self,
        number: usize,
        mut stream: &TcpStream,
        answer: fn(usize, &str) -> Answer,
    ) -> io::Result<()> {
        let mut reader = BufReader::new(stream);
        loop {
            let lines = reader.by_ref().lines().map_while(Result::ok);
            let head = Vec::from_iter(lines.take_while(|line| !line.is_empty()));
            if head.is_empty() {
                return Ok(());
            }
            let length =
                head.iter().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
            reader.read_exact(&mut vec![0; length.unwrap_or(0)])?;
            let head = head.join("\n");
            let earlier = {
                let mut seen = self.seen.lock();
                seen.push((number, head.clone()));
                seen.len() - 1
            };
            if let (status @ 1.., body) = answer(earlier, &head) {
                let headers = "last-modified: Thu, 01 Jan 2026 00:00:00 GMT";
                let length = body.len();
                let text = format!(
                    "HTTP/1.1 {status} -\r\n{headers}\r\ncontent-length: {length}\r\n\r\n{body}"
                );
                stream.write_all(text.as_bytes())?;
            }
        }
    }
}

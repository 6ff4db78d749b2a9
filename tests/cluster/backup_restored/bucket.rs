//! An S3 bucket in memory. It lists in short pages, and answers some requests with 503 after it has
//! carried them out. It checks the access key, but no signature, and demands a checksum as Object Lock does.

use std::collections::BTreeMap;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::process::Command;
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use millrace_host::Mutex;
use millrace_testkit::ports;

const PAGE: usize = 5;

/// The server. It ends with the process.
pub struct Bucket {
    port: u16,
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
struct State {
    objects: BTreeMap<String, Vec<u8>>,
    puts: usize,
    hold: Option<&'static str>,
    held: usize,
}

impl Bucket {
    pub fn start() -> Bucket {
        let bucket = Bucket { port: ports::free(), state: Arc::default() };
        let listener = TcpListener::bind(("127.0.0.1", bucket.port)).expect("the port is free");
        let state = bucket.state.clone();
        thread::spawn(move || {
            for stream in listener.incoming().map_while(Result::ok) {
                let state = state.clone();
                thread::spawn(move || serve(stream, &state));
            }
        });
        bucket
    }

    /// Gives a command the address and the credentials.
    pub fn lend(&self, mut command: Command) -> Command {
        command.env("AWS_ENDPOINT_URL", format!("http://127.0.0.1:{}", self.port));
        command.env("AWS_ACCESS_KEY_ID", "owner").env("AWS_SECRET_ACCESS_KEY", "secret");
        command
    }

    /// The keys that have this part.
    pub fn keys(&self, part: &str) -> Vec<String> {
        self.state.lock().objects.keys().filter(|key| key.contains(part)).cloned().collect()
    }

    /// Changes the content of an object.
    pub fn change(&self, key: &str, change: impl FnOnce(&mut Vec<u8>)) {
        change(self.state.lock().objects.get_mut(key).expect("the object exists"));
    }

    /// Makes requests wait whose path has this part.
    pub fn hold(&self, part: Option<&'static str>) {
        let mut state = self.state.lock();
        state.hold = part;
        state.held = 0;
    }

    /// How many requests began to wait since then.
    pub fn held(&self) -> usize {
        self.state.lock().held
    }
}

fn serve(mut stream: TcpStream, state: &Mutex<State>) -> io::Result<()> {
    let mut reader = BufReader::new(&stream);
    let lines = reader.by_ref().lines().map_while(Result::ok);
    let head = Vec::from_iter(lines.take_while(|line| !line.is_empty()));
    let length = head.iter().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
    let mut body = vec![0; length.unwrap_or(0)];
    reader.read_exact(&mut body)?;
    let Some(line) = head.first() else { return Ok(()) };
    let is_held = || state.lock().hold.is_some_and(|part| line.contains(part));
    if is_held() {
        state.lock().held += 1;
    }
    while is_held() {
        thread::sleep(Duration::from_millis(5));
    }
    let (status, body) = state.lock().answer(&head.join(" ").replace("%2F", "/"), body);
    let head = format!(
        "HTTP/1.1 {status} -\r\nconnection: close\r\ncontent-length: {}\r\n\r\n",
        body.len()
    );
    stream.write_all(&[head.into_bytes(), body].concat())
}

impl State {
    fn answer(&mut self, head: &str, body: Vec<u8>) -> (u16, Vec<u8>) {
        let only_new = head.contains("if-none-match: *");
        let words = Vec::from_iter(head.split([' ', '?', '&']));
        let value = |name| words.iter().find_map(|word| word.strip_prefix(name)).unwrap_or("");
        if !value("Credential=").starts_with("owner/") {
            return (403, format!("<Error><Code>InvalidAccessKeyId</Code>{head}</Error>").into());
        }
        let status = match (words[0], value("/bucket/")) {
            ("GET", "") => return (200, self.page(value("prefix="), value("continuation-token="))),
            ("GET", key) if self.objects.contains_key(key) => {
                return (200, self.objects[key].clone());
            }
            ("PUT", _) if !head.contains("x-amz-checksum-") => 400,
            ("PUT", key) if only_new && self.objects.contains_key(key) => 412,
            ("PUT", key) => {
                self.objects.insert(key.to_owned(), body);
                self.puts += 1;
                if self.puts.is_multiple_of(4) { 503 } else { 200 }
            }
            ("DELETE", key) => self.objects.remove(key).map_or(404, |_| 204),
            _ => 404,
        };
        (status, Vec::new())
    }

    fn page(&self, prefix: &str, from: &str) -> Vec<u8> {
        let mut keys = self.objects.keys().filter(|key| key.starts_with(prefix) && ***key >= *from);
        let mut page =
            r#"<ListBucketResult xmlns="http://s3.amazonaws.com/doc/2006-03-01/">"#.to_owned();
        page.extend(keys.by_ref().take(PAGE).map(|key| {
            let size = self.objects[key].len();
            format!("<Contents><Key>{key}</Key><Size>{size}</Size></Contents>")
        }));
        page.extend(
            keys.next().map(|key| format!("<NextContinuationToken>{key}</NextContinuationToken>")),
        );
        (page + "</ListBucketResult>").into()
    }
}

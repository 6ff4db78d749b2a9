//! As much of Kafka's protocol as a producer needs, in one old version of each API.

use std::fs;
use std::io;
use std::path::PathBuf;

const PRODUCE: i16 = 0;
const METADATA: i16 = 3;
const API_VERSIONS: i16 = 18;
const CREATE_TOPICS: i16 = 19;
const DELETE_TOPICS: i16 = 20;
const INIT_PRODUCER_ID: i16 = 22;

/// Each API with its version.
const VERSIONS: [(i16, i16); 6] = [
    (PRODUCE, 3),
    (METADATA, 4),
    (API_VERSIONS, 3),
    (CREATE_TOPICS, 2),
    (DELETE_TOPICS, 1),
    (INIT_PRODUCER_ID, 0),
];

const NO_ERROR: i16 = 0;
const UNKNOWN_TOPIC_OR_PARTITION: i16 = 3;
const NULL_TEXT: i16 = -1;
const NOT_THROTTLED: i32 = 0;

/// The brokers. A topic is a file in their folder that holds its number of partitions.
pub(crate) struct Cluster {
    pub(crate) folder: PathBuf,
    pub(crate) ports: Vec<u16>,
}

pub(crate) fn is_produce(request: &[u8]) -> bool {
    request.starts_with(&PRODUCE.to_be_bytes())
}

impl Cluster {
    /// Nodes count from 1.
    pub(crate) fn port_of(&self, node: usize) -> Option<u16> {
        self.ports.get(node.checked_sub(1)?).copied()
    }

    /// The response to a request, with its length.
    pub(crate) fn respond(&self, request: &[u8]) -> io::Result<Vec<u8>> {
        let mut request = Request(request);
        let api = request.short();
        let _version = request.short();
        let mut response = Response(Vec::with_capacity(256));
        response.int(0).int(request.int());
        let _client = request.text();
        match api {
            PRODUCE => produce(&mut request, &mut response),
            METADATA => self.metadata(&mut request, &mut response),
            API_VERSIONS => api_versions(&mut response),
            CREATE_TOPICS => self.create_topic(&mut request, &mut response)?,
            DELETE_TOPICS => self.delete_topic(&mut request, &mut response)?,
            INIT_PRODUCER_ID => _ = response.int(NOT_THROTTLED).short(NO_ERROR).long(1).short(0),
            _ => return Err(io::Error::other(format!("no API {api}"))),
        }
        Ok(response.finish())
    }

    fn file_of(&self, topic: &str) -> PathBuf {
        self.folder.join(format!("{}.topic", topic.replace('/', "_")))
    }

    fn metadata(&self, request: &mut Request<'_>, response: &mut Response) {
        let nodes = i32::try_from(self.ports.len()).expect("there are few brokers");
        response.int(NOT_THROTTLED).int(nodes);
        for (node, port) in (1..).zip(&self.ports) {
            response.int(node).text("127.0.0.1").int((*port).into()).short(NULL_TEXT);
        }
        let controller = 1;
        let topics = request.int().max(0);
        response.text("bare").int(controller).int(topics);
        for _ in 0..topics {
            let topic = request.text();
            let content = fs::read_to_string(self.file_of(topic)).unwrap_or_default();
            let partitions = content.parse().unwrap_or(0);
            let error = if partitions > 0 { NO_ERROR } else { UNKNOWN_TOPIC_OR_PARTITION };
            response.short(error).text(topic).byte(0).int(partitions);
            for partition in 0..partitions {
                let leader = 1 + partition % nodes;
                response.short(NO_ERROR).int(partition).int(leader);
                for _replicas_then_isr in 0..2 {
                    response.int(nodes);
                    (1..=nodes).for_each(|node| _ = response.int(node));
                }
            }
        }
    }

    fn create_topic(&self, request: &mut Request<'_>, response: &mut Response) -> io::Result<()> {
        let _topics = request.int();
        let topic = request.text();
        fs::write(self.file_of(topic), request.int().to_string())?;
        response.int(NOT_THROTTLED).int(1).text(topic).short(NO_ERROR).short(NULL_TEXT);
        Ok(())
    }

    fn delete_topic(&self, request: &mut Request<'_>, response: &mut Response) -> io::Result<()> {
        let _topics = request.int();
        let topic = request.text();
        fs::remove_file(self.file_of(topic))?;
        response.int(NOT_THROTTLED).int(1).text(topic).short(NO_ERROR);
        Ok(())
    }
}

/// This response has compact arrays and tagged fields.
fn api_versions(response: &mut Response) {
    let count = u8::try_from(VERSIONS.len()).expect("there are few APIs");
    response.short(NO_ERROR).byte(count + 1);
    for (api, version) in VERSIONS {
        response.short(api).short(version).short(version).byte(0);
    }
    response.int(NOT_THROTTLED).byte(0);
}

fn produce(request: &mut Request<'_>, response: &mut Response) {
    let _transactional_id = request.text();
    let _acks = request.short();
    let _timeout = request.int();
    let topics = request.int();
    response.int(topics);
    for _ in 0..topics {
        response.text(request.text());
        let partitions = request.int();
        response.int(partitions);
        for _ in 0..partitions {
            let offset = 0;
            let append_time = -1;
            response.int(request.int()).short(NO_ERROR).long(offset).long(append_time);
            let record_bytes = request.int();
            request.take(record_bytes);
        }
    }
    response.int(NOT_THROTTLED);
}

/// What is left of a request. A malformed one panics the thread of its connection.
struct Request<'a>(&'a [u8]);

impl<'a> Request<'a> {
    /// A negative count, which means null, takes nothing.
    fn take(&mut self, count: i32) -> &'a [u8] {
        self.0.split_off(..usize::try_from(count).unwrap_or(0)).expect("the request is whole")
    }

    fn short(&mut self) -> i16 {
        i16::from_be_bytes(self.take(2).try_into().expect("these are two bytes"))
    }

    fn int(&mut self) -> i32 {
        i32::from_be_bytes(self.take(4).try_into().expect("these are four bytes"))
    }

    fn text(&mut self) -> &'a str {
        let length = self.short();
        str::from_utf8(self.take(length.into())).expect("texts are UTF-8")
    }
}

/// A response that begins with room for its length.
struct Response(Vec<u8>);

impl Response {
    fn put(&mut self, bytes: &[u8]) -> &mut Response {
        self.0.extend_from_slice(bytes);
        self
    }

    fn byte(&mut self, value: u8) -> &mut Response {
        self.put(&[value])
    }

    fn short(&mut self, value: i16) -> &mut Response {
        self.put(&value.to_be_bytes())
    }

    fn int(&mut self, value: i32) -> &mut Response {
        self.put(&value.to_be_bytes())
    }

    fn long(&mut self, value: i64) -> &mut Response {
        self.put(&value.to_be_bytes())
    }

    fn text(&mut self, value: &str) -> &mut Response {
        let length = i16::try_from(value.len()).expect("names are short");
        self.short(length).put(value.as_bytes())
    }

    fn finish(mut self) -> Vec<u8> {
        let length = u32::try_from(self.0.len() - 4).expect("responses are short");
        self.0[..4].copy_from_slice(&length.to_be_bytes());
        self.0
    }
}

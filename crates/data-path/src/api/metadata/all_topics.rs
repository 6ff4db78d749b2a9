//! Metadata for all topics of a large cluster: 74 MB for a million.
//!
//! A frame begins with its length, so the topics are encoded twice, a piece at a time and on
//! blocking threads. The first pass checks rights and counts bytes. The second runs as the client
//! reads. Both use one image and the same verdicts, so they agree. A client that stops reading
//! holds one piece and the image.

use std::sync::Arc;

use bytes::Bytes;
use futures::{StreamExt, stream};
use millrace_metadata::Image;
use millrace_model::{Operation, ResourceKind, TopicName};
use millrace_protocol::messages::metadata_request::MetadataRequest;
use millrace_protocol::messages::metadata_response::{MetadataResponse, MetadataResponseTopic};
use millrace_protocol::{EncodeError, Message, WriteWire, Writer};

use super::{View, without_topics};
use crate::api::common::authorized;
use crate::api::{Context, LongBody, RequestError};
use crate::net::connection::pieces::ResponsePieces;

/// Most threads that work on such answers at once, however many clients ask.
pub const MAX_ENCODING_THREADS: usize = 2;

/// A piece ends with the topic that brings it to this many partitions: about 150 kB.
const PIECE_PARTITIONS: usize = 2_000;

/// The authorized operations of a topic, if the request does not ask for them.
const NOT_ASKED: i32 = i32::MIN;

/// Topics that follow each other in the order of names.
struct Piece {
    first: TopicName,
    /// Runs of topics with equal rights: how many they are, and their authorized operations. `None`
    /// stands for topics that the client may not describe.
    rights: Vec<(usize, Option<i32>)>,
}

/// What both passes read.
struct Source {
    context: Context,
    image: Arc<Image>,
}

/// Whether the list of all topics has more than one piece.
pub(super) fn is_long(image: &Image) -> bool {
    image.partition_count() > PIECE_PARTITIONS
}

/// Describes all topics of `image` that the client may describe.
pub(super) async fn answer(
    context: &Context,
    request: &MetadataRequest,
    image: Arc<Image>,
) -> Result<LongBody, RequestError> {
    let frame = context.encode(&without_topics(context, request, &image).await)?;
    let source = Arc::new(Source { context: context.clone(), image });
    let mut pieces = Vec::new();
    let mut topic_count = 0;
    let mut length = 0;
    let mut next = source.image.topics().next().map(|topic| topic.name.clone());
    while let Some(first) = next {
        let from = first.clone();
        let names;
        (names, next) = source.off_thread(move |source| source.piece_from(&from)).await;
        let rights = rights(context, &names, request.include_topic_authorized_operations).await;
        let shown: usize = rights.iter().filter_map(|(count, bits)| bits.map(|_| count)).sum();
        if shown > 0 {
            let piece = Arc::new(Piece { first, rights });
            let written = source.encode(piece.clone()).await?;
            context.node.metrics.requests(context.api_key).failed(written.errors());
            topic_count += shown;
            length += written.len();
            pieces.push(piece);
        }
    }
    let (head, tail) = around_topics(&frame, topic_count, context.api_version)?;
    length += tail.len();
    let topics = stream::iter(pieces).then(move |piece| {
        let source = source.clone();
        async move { source.encode(piece).await.map(Writer::into_bytes) }
    });
    let rest = topics.chain(stream::iter([Ok(tail)])).boxed();
    Ok(LongBody { head, rest: Some(ResponsePieces::new(length, rest)) })
}

/// The client's rights on these topics, as [`Piece::rights`] holds them.
async fn rights(
    context: &Context,
    names: &[TopicName],
    with_operations: bool,
) -> Vec<(usize, Option<i32>)> {
    let kind = ResourceKind::Topic;
    let names = names.iter().map(TopicName::as_str);
    let grants = context.filter(Operation::Describe, kind, names.clone()).await;
    let mut rights =
        Vec::from_iter(names.clone().map(|name| grants.allows(name).then_some(NOT_ASKED)));
    if with_operations {
        let fields = names.zip(&mut rights).filter_map(|(name, bits)| Some((name, bits.as_mut()?)));
        let fields = Vec::from_iter(fields);
        authorized::report(context, kind, fields).await;
    }
    rights.chunk_by(PartialEq::eq).map(|run| (run.len(), run[0])).collect()
}

/// Splits a response without topics into what goes before and what goes behind `count` topics.
fn around_topics(frame: &Bytes, count: usize, version: i16) -> Result<(Bytes, Bytes), EncodeError> {
    let is_flexible = version >= MetadataResponse::FLEXIBLE_FROM;
    let cluster_operations = if (8..=10).contains(&version) { size_of::<i32>() } else { 0 };
    let error_code = if version >= 13 { size_of::<i16>() } else { 0 };
    let tail_at = frame.len() - cluster_operations - error_code - usize::from(is_flexible);
    let empty_list = if is_flexible { 1 } else { size_of::<i32>() };
    let mut head = Writer::new();
    head.put(&frame[..tail_at - empty_list]);
    head.count(Some(count), is_flexible)?;
    Ok((head.into_bytes(), frame.slice(tail_at..)))
}

impl Source {
    async fn off_thread<T: Send + 'static>(
        self: &Arc<Self>,
        work: impl FnOnce(&Source) -> T + Send + 'static,
    ) -> T {
        let node = &self.context.node;
        let _turn = node.long_answers.acquire().await;
        let source = self.clone();
        // The blocking threads of the data path may all wait for a failing disk.
        node.host.service.blocking(move || work(&source)).await
    }

    /// The names in the piece that begins with `first`, and the first name of the next piece.
    fn piece_from(&self, first: &TopicName) -> (Vec<TopicName>, Option<TopicName>) {
        let mut names = Vec::new();
        let mut partitions = 0;
        for topic in self.image.topics_from(first.as_str()) {
            if partitions >= PIECE_PARTITIONS {
                return (names, Some(topic.name.clone()));
            }
            partitions += usize::try_from(topic.partitions).unwrap_or(0).max(1);
            names.push(topic.name.clone());
        }
        (names, None)
    }

    async fn encode(self: &Arc<Self>, piece: Arc<Piece>) -> Result<Writer, EncodeError> {
        self.off_thread(move |source| source.write(&piece)).await
    }

    fn write(&self, piece: &Piece) -> Result<Writer, EncodeError> {
        let api_version = self.context.api_version;
        let view = View { image: &self.image, listener: self.context.listener(), api_version };
        let is_flexible = api_version >= MetadataResponse::FLEXIBLE_FROM;
        let rights =
            piece.rights.iter().flat_map(|(count, bits)| std::iter::repeat_n(*bits, *count));
        let mut writer = Writer::new();
        for (bits, topic) in rights.zip(self.image.topics_from(piece.first.as_str())) {
            let Some(topic_authorized_operations) = bits else { continue };
            let described =
                MetadataResponseTopic { topic_authorized_operations, ..view.topic(topic) };
            described.write(&mut writer, api_version, is_flexible)?;
        }
        Ok(writer)
    }
}

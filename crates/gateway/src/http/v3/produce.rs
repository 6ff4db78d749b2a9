//! `POST /v3/clusters/C/topics/T/records`: a stream of records in, a stream of reports out (GATE-21).
//!
//! The next records are read only when the connection has taken the last reports.

use std::convert::Infallible;

use axum::body::Body;
use axum::http::header::CONTENT_TYPE;
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use futures::{StreamExt, stream};
use millrace_host::pace::postponed;

use super::clusters::id_in_path;
use super::record::Record;
use super::splitter::Splitter;
use crate::http::call::Call;
use crate::http::error::{Error, Result};
use crate::http::limits::{
    RECORD_OVERHEAD_BYTES, STREAM_BATCH_BYTES, STREAM_BATCH_RECORDS, STREAM_IDLE, STREAM_LINGER,
};
use crate::http::write::{check_target, no_partition, write};

struct RecordStream {
    call: Call,
    cluster: String,
    topic: String,
    splitter: Splitter,
    /// The records of earlier batches.
    reported: usize,
    has_ended: bool,
}

/// Writes the records. The answer begins with the first report.
pub async fn produce(mut call: Call) -> Result<Response> {
    let topic = call.name("topic")?;
    let cluster = id_in_path(&call).await?;
    let mut splitter = Splitter::default();
    let is_whole = call.is_packed()? || call.header("content-length").is_some();
    if is_whole {
        splitter.push(&call.body().await?);
    }
    let mut records =
        Box::new(RecordStream { call, cluster, topic, splitter, reported: 0, has_ended: false });
    let first = Box::pin(records.next_reports()).await;
    match &first[..] {
        [] => return Err(Error::new(422, "The body has no record.")),
        [Err(error)] if is_whole && records.has_ended => return Err(error.clone()),
        _ => {}
    }
    let first = records.lines(first);
    let headers = [(CONTENT_TYPE.as_str(), "application/json"), ("x-accel-buffering", "no")];
    if records.has_ended {
        return Ok((headers, first).into_response());
    }
    let rest = stream::unfold(records, |mut records| async move {
        let reports = Box::pin(records.next_reports()).await;
        (!reports.is_empty()).then(|| (records.lines(reports), records))
    });
    let all = stream::iter([first]).chain(rest).map(Ok::<Bytes, Infallible>);
    Ok((headers, Body::from_stream(all)).into_response())
}

impl RecordStream {
    /// Writes the next records. There is no report only at the end.
    async fn next_reports(&mut self) -> Vec<Result<String>> {
        let mut batch = Vec::new();
        if !self.has_ended
            && let Err(error) = self.gather(&mut batch).await
        {
            self.has_ended = true;
            batch.push(Err(ending_after(self.reported + batch.len(), error)));
        }
        if batch.iter().any(Result::is_ok)
            && let Err(error) = self.check(&mut batch).await
        {
            let is_fatal = matches!(error.status.as_u16(), 401 | 403 | 429);
            self.has_ended |= is_fatal;
            let error = if is_fatal { ending_after(self.reported, error) } else { error };
            batch
                .iter_mut()
                .filter(|record| record.is_ok())
                .for_each(|record| *record = Err(error.clone()));
        }
        self.reported += batch.len();
        let good = Vec::from_iter(batch.iter().flatten());
        let content = |place: usize| good[place].content.clone();
        let mut outcomes =
            write(&self.call.session, &self.topic, good.len(), &content).await.into_iter();
        let reports = Vec::from_iter(batch.into_iter().map(|record| {
            let record = record?;
            let outcome = outcomes.next().expect("each record that was sent has an outcome");
            let place = outcome.map_err(|error| Error::from(&*error))?;
            Ok(record.report(&self.cluster, &self.topic, place))
        }));
        self.splitter.trim();
        self.call.discharge_to(self.splitter.held_bytes());
        reports
    }

    /// Reads the records that arrive together. After an error the stream cannot go on.
    async fn gather(&mut self, batch: &mut Vec<Result<Record>>) -> Result<()> {
        let mut deadline = self.call.state.now() + STREAM_IDLE;
        let mut bytes = 0;
        loop {
            let is_full = batch.len() >= STREAM_BATCH_RECORDS || bytes >= STREAM_BATCH_BYTES;
            // A large record that is alone must be known as the last one, for the sake of its status.
            if is_full && batch.len() > 1 {
                return Ok(());
            }
            if let Some(text) = self.splitter.take()? {
                self.call.check_size("record", text.len())?;
                let record = match Record::read(&self.call, text).await {
                    // Each further record would wait for the registry as long.
                    Err(error) if error.is_temporary() => return Err(error),
                    record => record,
                };
                let headers = record.as_ref().map_or(0, |record| record.content.headers.len());
                let size = record.as_ref().map_or(0, Record::size).max(text.len());
                let cost = size + (1 + headers) * RECORD_OVERHEAD_BYTES;
                self.call.charge(cost)?;
                bytes += cost;
                batch.push(record);
                deadline = deadline.min(self.call.state.now() + STREAM_LINGER);
                continue;
            }
            self.call.check_size("record", self.splitter.pending_bytes())?;
            // White space between records must not pile up.
            self.splitter.trim();
            self.call.discharge_to(self.splitter.held_bytes() + bytes);
            match self.call.next_chunk(deadline).await {
                Ok(Some(chunk)) => {
                    self.splitter.push(&chunk);
                    if batch.is_empty() {
                        deadline =
                            postponed(deadline, chunk.len(), self.call.state.now() + STREAM_IDLE);
                    }
                }
                Err(error) if error.status == 408 && !batch.is_empty() => return Ok(()),
                Err(error) => return Err(error),
                Ok(None) if self.splitter.is_in_object() => {
                    return Err(Error::invalid("The body ends within a record."));
                }
                Ok(None) => {
                    self.has_ended = true;
                    return Ok(());
                }
            }
        }
    }

    /// Checks the login and the topic, and fails the records whose partition does not exist.
    async fn check(&mut self, batch: &mut [Result<Record>]) -> Result<()> {
        let RecordStream { call, topic, .. } = self;
        call.state.check_answer_memory(&call.caller)?;
        // This ends the stream of a withdrawn credential.
        call.session = call.state.logins.session(&call.caller).await?;
        let client = &call.session.client;
        check_target(client, topic, None).await?;
        let mut count = client.topic(topic).await?.partitions.len() as i32;
        if batch.iter().flatten().any(|record| record.content.partition >= Some(count)) {
            count = client.fetch_topic(topic, false).await?.partitions.len() as i32;
        }
        for record in batch {
            let named = record.as_ref().ok().and_then(|record| record.content.partition);
            if let Some(index) = named.filter(|index| !(0..count).contains(index)) {
                *record = Err(no_partition(topic, index));
            }
        }
        Ok(())
    }

    /// The reports as they are sent. A denial among them goes to the audit log.
    fn lines(&self, reports: Vec<Result<String>>) -> Bytes {
        let call = &self.call;
        if reports.iter().any(|report| report.as_ref().is_err_and(|error| error.status == 403)) {
            call.state.logins.audit_denial(&call.caller, &call.summary());
        }
        let lines = reports
            .into_iter()
            .map(|report| report.unwrap_or_else(|error| error.proxy_text()) + "\r\n");
        call.charged_answer(String::from_iter(lines).into_bytes())
    }
}

/// The error that ends a stream after `count` records. Later records get no report of their own.
fn ending_after(count: usize, error: Error) -> Error {
    let cause = error.message.trim_end_matches('.');
    let message = format!("{cause}. Nothing from record {} on was written.", count + 1);
    Error { message, ..error }
}

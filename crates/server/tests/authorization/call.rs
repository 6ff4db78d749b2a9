//! A short notation for requests, and answers of any API as text.

use std::collections::BTreeSet;
use std::fmt::Debug;

use bytes::Bytes;
use millrace_protocol::api::ApiKey;
use millrace_protocol::header::{decode_response_header, start_request};
use millrace_protocol::{Decode, Message, Reader};

use crate::support::wire::Wire;

/// The authorization errors of topics, groups, the cluster, transactional ids and tokens.
const DENIALS: [i16; 5] = [29, 30, 31, 53, 65];

/// Sets fields: `name: value`, `name = text`, and `name[fields]` for one more element of a list.
macro_rules! fill {
    ($to:ident;) => { let _ = &mut *$to; };
    ($to:ident; $name:ident [$($inner:tt)*] $(, $($rest:tt)*)?) => {
        let element = super::call::List::add(&mut $to.$name);
        fill!(element; $($inner)*);
        fill!($to; $($($rest)*)?);
    };
    ($to:ident; $name:ident = $text:expr $(, $($rest:tt)*)?) => {
        fill!($to; $name: super::call::Text::of($text) $(, $($rest)*)?);
    };
    ($to:ident; $name:ident: $value:expr $(, $($rest:tt)*)?) => {
        $to.$name = $value;
        fill!($to; $($($rest)*)?);
    };
}

/// A [`Call`] of an API of [`apis`] in a version, with fields as [`fill`] takes them.
macro_rules! call {
    ($api:ident $version:expr; $($fields:tt)*) => {{
        let request = &mut super::call::apis::$api::Request::default();
        fill!(request; $($fields)*);
        super::call::Call::new::<_, super::call::apis::$api::Response>($version, &*request)
    }};
}

/// A request's frame, and the reader of its answer.
pub struct Call {
    frame: Bytes,
    version: i16,
    read: fn(&Bytes, i16) -> String,
}

/// The `Debug` text of a response.
#[derive(Debug)]
pub struct ResponseText(pub String);

pub trait List<T> {
    fn add(&mut self) -> &mut T;
}

pub trait Text {
    fn of(text: &str) -> Self;
}

impl Call {
    pub fn new<M: Message, R: for<'a> Decode<'a> + Debug>(version: i16, request: &M) -> Call {
        let key = ApiKey::try_from(M::API_KEY).unwrap();
        let mut writer = start_request(key, version, 0, Some("wire")).unwrap();
        request.encode(&mut writer, version).unwrap();
        let read = |frame: &Bytes, version| {
            let mut reader = Reader::of_frame(frame);
            decode_response_header(&mut reader, R::API_KEY.try_into().unwrap(), version).unwrap();
            format!("{:?}", R::decode(&mut reader, version).unwrap())
        };
        Call { frame: writer.into_bytes(), version, read }
    }

    pub async fn by(&self, wire: &mut Wire) -> ResponseText {
        self.try_by(wire).await.expect("the connection stays open")
    }

    pub async fn try_by(&self, wire: &mut Wire) -> Option<ResponseText> {
        wire.send_bytes(&self.frame).await;
        Some(ResponseText((self.read)(&wire.receive_frame().await?, self.version)))
    }
}

impl ResponseText {
    /// The values of all numbers whose names end in `field`.
    pub fn numbers(&self, field: &str) -> Vec<i64> {
        let number = |rest: &str| rest.split([',', ' ']).next().unwrap().parse().unwrap();
        self.0.split(&format!("{field}: ")).skip(1).map(number).collect()
    }

    /// The distinct error codes at all levels, without 0.
    pub fn errors(&self) -> Vec<i16> {
        let codes = self.numbers("error_code").into_iter().filter(|code| *code != 0);
        Vec::from_iter(BTreeSet::from_iter(codes.map(|code| i16::try_from(code).unwrap())))
    }

    pub fn is_denied(&self) -> bool {
        self.errors().iter().any(|code| DENIALS.contains(code))
    }

    pub fn shows(&self, text: &str) -> bool {
        self.0.contains(text)
    }

    #[track_caller]
    pub fn succeeds(self) -> ResponseText {
        assert!(self.errors().is_empty(), "{}", self.0);
        self
    }

    #[track_caller]
    pub fn fails(self, code: i16) -> ResponseText {
        assert_eq!(self.errors(), [code], "{}", self.0);
        self
    }
}

impl<T: Default> List<T> for Vec<T> {
    fn add(&mut self) -> &mut T {
        self.push(T::default());
        self.last_mut().unwrap()
    }
}

impl<T: Default> List<T> for Option<Vec<T>> {
    fn add(&mut self) -> &mut T {
        self.get_or_insert_default().add()
    }
}

impl Text for String {
    fn of(text: &str) -> String {
        text.to_owned()
    }
}

impl<T: Text> Text for Option<T> {
    fn of(text: &str) -> Option<T> {
        Some(T::of(text))
    }
}

impl<T: Text> Text for Vec<T> {
    fn of(text: &str) -> Vec<T> {
        vec![T::of(text)]
    }
}

pub mod apis;

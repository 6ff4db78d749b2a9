//! Streams groups by what their members see, on the bench of consumer groups: virtual time, and
//! records that go through their bytes.

mod assignor;
mod client;
mod lifecycle;
mod model;
mod refusals;
mod topics;

//! The contract of `Objects`, for every store. `tests/stores/contract` adds real servers: each line of
//! `MILLRACE_TEST_STORES` is `URL NAME=VALUE ...`.

use std::sync::Arc;

use bytes::Bytes;
use futures::future::join_all;
use millrace_host::{Host, Random};
use millrace_objects::sim::SimBucket;
use millrace_objects::{ObjectError, Objects, open};

use crate::{host, settings};

#[tokio::test]
async fn every_store_keeps_the_contract() {
    let host = Host { random: Random::from_entropy(), ..host() };
    let folder = tempfile::tempdir().unwrap();
    let real = std::env::var("MILLRACE_TEST_STORES").unwrap_or_default();
    let lines = format!("file://{}/new\n{real}", folder.path().display());
    let mut stores: Vec<Arc<dyn Objects>> = vec![SimBucket::default().store(&host)];
    stores.extend(lines.lines().map(|line| open(&host, &settings(line)).unwrap()));
    for store in &stores {
        eprintln!("checking {}", store.name(""));
        reads_see_writes(&**store).await.unwrap();
        one_creation_wins(&**store).await.unwrap();
        listings_are_whole(&**store).await.unwrap();
        bad_arguments_are_refused(&**store).await;
        assert!(store.list("").await.unwrap().is_empty());
    }
}

async fn reads_see_writes(store: &dyn Objects) -> Result<(), ObjectError> {
    let key = "a/b c+%41?#&<é.log";
    let missing = format!("cannot read {}: the object does not exist", store.name(key));
    assert_eq!(store.get(key).await, Err(ObjectError::NotFound(missing.clone())));
    assert_eq!(store.get_range(key, 0..1).await, Err(ObjectError::NotFound(missing)));
    store.put(key, Bytes::new()).await?;
    assert_eq!(store.get(key).await?, "");
    assert_eq!(store.get_range(key, 0..5).await?, "");
    store.put(key, Bytes::from("0123456789")).await?;
    for (range, expected) in [(2..5, "234"), (0..10, "0123456789"), (8..99, "89"), (10..11, "")] {
        assert_eq!(store.get_range(key, range).await?, expected);
    }
    assert_eq!(Vec::from_iter(store.list("a/").await?.into_keys()), [key]);
    let large = Bytes::from(b"abcdefg".repeat(1 << 20));
    store.put(key, large.clone()).await?;
    assert!(store.get(key).await? == large);
    assert!(store.get_range(key, 5..(4 << 20)).await? == large[5..4 << 20]);
    store.delete(key).await?;
    store.delete(key).await?;
    assert!(matches!(store.get(key).await, Err(ObjectError::NotFound(_))));
    Ok(())
}

async fn one_creation_wins(store: &dyn Objects) -> Result<(), ObjectError> {
    let contents = ["a", "b", "c", "d"].map(Bytes::from);
    let won = join_all(contents.iter().map(|content| store.create("once", content.clone()))).await;
    let winner = store.get("once").await?;
    for (content, won) in contents.into_iter().zip(won) {
        assert_eq!(won?, content == winner);
        assert_eq!(store.create("once", content.clone()).await?, content == winner);
    }
    store.delete("once").await
}

async fn listings_are_whole(store: &dyn Objects) -> Result<(), ObjectError> {
    let keys = ["p/1", "p/q/2", "p/q/r/3", "pp/4"];
    for key in keys {
        store.put(key, Bytes::from(key)).await?;
    }
    for (prefix, expected) in
        [("", &keys[..]), ("p/", &keys[..3]), ("p/q/r/", &keys[2..3]), ("x/", &[])]
    {
        let listing = store.list(prefix).await?;
        assert_eq!(Vec::from_iter(listing.keys().map(String::as_str)), expected);
        assert!(listing.iter().all(|(key, listed)| listed.bytes == key.len() as u64));
        assert!(listing.values().all(|listed| listed.stamp.is_some()));
    }
    for (start, expected) in [
        ("p", &keys[..]),
        ("p/", &keys[..3]),
        ("p/q/r", &keys[2..3]),
        ("pp", &keys[3..]),
        ("p/x", &[]),
    ] {
        let mut found = Vec::new();
        let mut take = |page: Vec<String>| {
            found.extend(page);
            true
        };
        assert!(store.scan(start, &mut take).await?);
        found.sort();
        assert_eq!(found, expected, "{start}");
    }
    assert!(store.folders("").await?.is_superset(&["p".to_owned(), "pp".to_owned()].into()));
    assert_eq!(Vec::from_iter(store.folders("p/").await?), ["q"]);
    assert!(store.folders("p/q/r/").await?.is_empty() && store.folders("x/").await?.is_empty());
    join_all(keys.map(|key| store.delete(key))).await.into_iter().collect()
}

async fn bad_arguments_are_refused(store: &dyn Objects) {
    let is_refused = |error| matches!(error, Some(ObjectError::Invalid(_)));
    for key in ["", "/a", "a/", "a//b", "../a", "a/./b", "a\n", &"a".repeat(801)] {
        assert!(is_refused(store.put(key, Bytes::new()).await.err()), "{key}");
        assert!(is_refused(store.create(key, Bytes::new()).await.err()), "{key}");
        assert!(is_refused(store.get(key).await.err()), "{key}");
        assert!(is_refused(store.delete(key).await.err()), "{key}");
    }
    assert!(is_refused(store.list("a").await.err()));
    assert!(is_refused(store.scan("../a", &mut |_| true).await.err()));
    assert!(is_refused(store.list("../").await.err()));
    assert!(is_refused(store.get_range("a", 3..3).await.err()));
}

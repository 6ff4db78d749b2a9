//! The formats are permanent, and no damage passes for records.

use millrace_model::ObjectName;

use super::*;

fn with_checksum(fields: &[&[u8]]) -> Vec<u8> {
    let content = fields.concat();
    [&content[..], &crc32c::crc32c(&content).to_be_bytes()[..]].concat()
}

fn int(number: i32) -> [u8; 4] {
    number.to_be_bytes()
}

fn long(number: i64) -> [u8; 8] {
    number.to_be_bytes()
}

#[tokio::test(start_paused = true)]
async fn objects_have_the_documented_bytes() {
    let mut bench = Bench::new(SMALL).await;
    let topic = TopicFacts {
        name: "t".to_owned(),
        partition_count: 3,
        settings: vec![("a".to_owned(), "b".to_owned())],
    };
    let mut draft = Draft::begin(&bench.remote, &bench.tier, EPOCH, topic).await.unwrap();
    draft.upload(&NUMBERS, &[Offset(36)..Offset(38)], &|| None).await.unwrap();
    bench.commit(draft).await;
    let object = |name: &str| bench.bucket.object(&format!("home/t/0/{name}")).unwrap();

    let batch = NUMBERS.batch(36);
    let size = batch.len() as i32;
    let checksum = crc32c::crc32c(&batch).to_be_bytes();
    let block = [&long(36)[..], &long(38), &long(1037), &int(0), &int(0), &int(size), &checksum];
    let aborted = [5, 36, 45, 46].map(long).concat();
    let index = with_checksum(&[b"MRTI\0\x01", &int(1), &block.concat(), &int(1), &aborted]);
    assert_eq!((object("9-1.log"), object("9-2.index")), (batch, index.clone().into()));

    let name = |number| [&int(9)[..], &long(number)].concat();
    let text = |text: &str| [&int(1)[..], text.as_bytes()].concat();
    let head = [name(4), text("t"), [0, 3, 1].map(int).concat(), text("a"), text("b")].concat();
    let numbers = [36, 38, size.into(), 1037, 1037].map(long).concat();
    let of_index = [&name(2)[..], &int(index.len() as i32), &index[index.len() - 4..]].concat();
    let segment = [&numbers[..], &of_index, &long(0), &int(1), &name(1), &[0]].concat();
    let epochs = [&int(1)[..], &int(1), &long(36)].concat();
    let checksum = crc32c::crc32c(b"producers at 38").to_be_bytes();
    let snapshot = [&[1][..], &name(3), &int(15), &checksum, &[0]].concat();
    let fields: [&[u8]; 8] =
        [b"MRTM\0\x01", &head, &long(38), &int(1), &segment, &epochs, &snapshot, &int(0)];
    assert_eq!(object("9-4.manifest"), with_checksum(&fields));
    assert_eq!(bench.tier.pointer.manifest, Some(ObjectName { epoch: EPOCH, number: 4 }));
}

#[tokio::test(start_paused = true)]
async fn a_flipped_bit_or_a_cut_in_any_object_is_found() {
    for keys in [None, Some(FIRST_KEY)] {
        let mut bench = Bench::new(SMALL).await;
        bench.restart(keys);
        bench.upload(&NUMBERS, &[0, 4]).await;
        let spare =
            object_key(&bench.tier.prefix, bench.tier.pointer.manifest.unwrap(), ObjectKind::Spare);
        bench.bucket.set_object(&spare, None);
        for (key, content) in bench.bucket.content().split_off("home/t") {
            for at in 0..content.len() {
                let mut flipped = content.to_vec();
                flipped[at] ^= 1 << (at % 8);
                for damaged in [flipped.into(), content.slice(..at)] {
                    bench.bucket.set_object(&key, Some(damaged));
                    bench.remote.forget(bench.tier.id);
                    let read = async {
                        bench.read_from(0, 1_000).await?;
                        let manifest = bench.remote.manifest(&bench.tier).await?;
                        bench.remote.snapshot(&bench.tier, &manifest).await
                    };
                    let read = read.await;
                    let is_named =
                        matches!(&read, Err(TierError::Damaged(why)) if why.contains(&key));
                    assert!(is_named, "{key} at {at}: {read:?}");
                }
            }
            bench.bucket.set_object(&key, Some(content));
        }
    }
}

#[test]
fn a_count_beyond_the_bytes_and_a_newer_version_are_refused() {
    let huge = with_checksum(&[b"MRTI\0\x01", &u32::MAX.to_be_bytes()]);
    assert!(SegmentIndex::decode(&huge).unwrap_err().to_string().contains("too short"));
    let newer = with_checksum(&[b"MRTM\0\x02"]);
    assert!(Manifest::decode_without_keys(&newer).unwrap_err().to_string().contains("newer"));
}

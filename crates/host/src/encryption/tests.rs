//! Keys: how they are read, what they seal, and how a directory's survive damage and rotation.

use std::path::Path;
use std::time::Duration;

use super::*;
use crate::disk::sim::SimDisk;
use crate::disk::{RealDisk, read_file};
use crate::{Disk, Random};

const ONE: &str = "AAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8=";
const TWO: &str = "ICEiIyQlJicoKSorLC0uLzAxMjM0NTY3ODk6Ozw9Pj8=";

fn parse(text: &str) -> Result<MasterKeys, KeyError> {
    MasterKeys::parse(text.as_bytes(), Random::from_seed(1))
}

fn directory_with_keys(seed: u64) -> (SimDisk, MasterKeys, DirectoryKeys) {
    let sim = SimDisk::new(seed);
    let master = parse(&format!("one={ONE}")).unwrap();
    let keys = DirectoryKeys::create(&*sim.mount(), Path::new("/"), &master).unwrap();
    (sim, master, keys)
}

fn sealed_by(keys: &DirectoryKeys) -> Vec<u8> {
    let mut sealed = Vec::new();
    keys.seal_into(b"place", b"text", &mut sealed);
    sealed
}

#[test]
fn a_file_from_any_editor_is_understood() {
    let unpadded = TWO.trim_end_matches('=');
    let text = format!("\u{feff}# ours\r\n\r\n  one = {ONE} \t\r\n2026.b_c-d={unpadded}");
    assert_eq!(parse(&text).unwrap().ids(), ["one", "2026.b_c-d"]);
    let keys = parse(&text).unwrap();
    let utf_16 = Vec::from_iter(text.encode_utf16().flat_map(u16::to_le_bytes));
    let latin_1 = [b"# J\xfcrgen\n", &text.as_bytes()[3..]].concat();
    for saved in [utf_16, latin_1, text.replace("\r\n", "\r").into_bytes()] {
        assert!(!keys.replace(&saved).unwrap(), "the keys are the same");
    }
}

#[test]
fn an_error_names_the_line_and_shows_no_key() {
    let cases = [
        (format!("\n{ONE}"), "line 2 is not ID=BASE64"),
        (format!("{ONE}one"), "line 1 has no key of 256 bits"),
        (format!("a b={ONE}"), "line 1 has no valid id"),
        (format!("one={}", &ONE[..40]), "line 1 has no key of 256 bits"),
        (format!("one={ONE}\none={TWO}"), "line 2 repeats an id"),
        ("# nothing".to_owned(), "it holds no key"),
    ];
    for (text, expected) in cases {
        let error = parse(&text).unwrap_err().0;
        assert!(error.starts_with(expected) && !error.contains(&ONE[..8]), "{error}");
    }
    assert_eq!(format!("{:?}", parse(&format!("one={ONE}")).unwrap()), r#"MasterKeys(["one"])"#);
}

#[test]
fn every_change_of_sealed_bytes_is_found() {
    let keys = parse(&format!("one={ONE}")).unwrap();
    let sealed = keys.seal(b"place", b"text");
    assert_eq!(sealed.len(), 1 + "one".len() + "text".len() + SEAL_OVERHEAD);
    assert_eq!(keys.unseal(b"place", &sealed).unwrap(), b"text");
    assert_ne!(keys.seal(b"place", b"text"), sealed);
    assert_eq!(keys.unseal(b"elsewhere", &sealed), Err(UnsealError::Damaged));
    for at in 0..sealed.len() {
        let mut changed = sealed.clone();
        changed[at] ^= 1;
        assert!(keys.unseal(b"place", &changed).is_err());
        assert!(keys.unseal(b"place", &sealed[..at]).is_err());
    }
}

#[test]
fn a_rotation_reaches_all_clones_and_never_changes_the_key_of_an_id() {
    let keys = parse(&format!("one={ONE}")).unwrap();
    let clone = keys.clone();
    let old = keys.seal(b"", b"text");
    assert_eq!(keys.replace(format!("one={ONE}").as_bytes()), Ok(false));
    assert!(keys.replace(format!("one={TWO}").as_bytes()).is_err());
    assert_eq!(keys.replace(format!("two={TWO}\none={ONE}").as_bytes()), Ok(true));
    assert_eq!(MasterKeys::id_of(&clone.seal(b"", b"text")), Some("two"));
    assert_eq!(clone.unseal(b"", &old).unwrap(), b"text");
    assert_eq!(keys.replace(format!("two={TWO}").as_bytes()), Ok(true));
    assert_eq!((clone.ids(), clone.removed_ids()), (vec!["two".into()], vec!["one".into()]));
    assert_eq!(clone.unseal(b"", &old).unwrap(), b"text");
    assert!(keys.replace(format!("one={TWO}").as_bytes()).is_err());
    let restarted = parse(&format!("two={TWO}")).unwrap();
    assert_eq!(restarted.unseal(b"", &old), Err(UnsealError::UnknownKey("one".to_owned())));
}

#[test]
fn a_command_gives_keys_and_its_failure_shows_none() {
    let load = |command: String| {
        MasterKeys::load(&KeySource::Command(command), &RealDisk, Random::from_seed(1))
    };
    assert_eq!(load(format!("echo one={ONE}")).unwrap().ids(), ["one"]);
    let error = load(format!("echo one={ONE}; echo {ONE} >&2; exit 3")).unwrap_err().0;
    assert!(error.contains("exit status: 3") && !error.contains(&ONE[..8]), "{error}");
    assert!(load("yes".to_owned()).unwrap_err().0.contains("printed more than"));
}

#[test]
fn a_command_that_hangs_is_ended() {
    for command in ["sleep 600", "sleep 600 & exit 0", "exec >&-; sleep 600"] {
        let error = source::output_of(command, Duration::from_millis(50)).unwrap_err();
        assert_eq!(error.to_string(), "the command did not end within 50ms", "{command}");
    }
}

#[test]
fn either_file_of_a_directory_is_enough_and_the_other_is_repaired() {
    let root = Path::new("/");
    let (sim, master, keys) = directory_with_keys(1);
    let disk = sim.mount();
    let sealed = sealed_by(&keys);
    let [first, copy] = KEYS_FILES.map(|name| root.join(name));
    let content = read_file(&*disk, &first, 1000).unwrap();
    for position in 0..content.len() as u64 {
        for damaged in [&first, &copy] {
            sim.flip_bit(damaged, position).unwrap();
            let keys = DirectoryKeys::read(&*disk, root, &master).unwrap();
            assert_eq!(keys.unseal(b"place", &sealed).unwrap(), b"text");
            keys.follow(&*disk, &master).unwrap();
            assert_eq!(read_file(&*disk, damaged, 1000).unwrap(), content);
        }
    }
    sim.flip_bit(&first, 30).unwrap();
    sim.flip_bit(&copy, 30).unwrap();
    assert!(matches!(DirectoryKeys::read(&*disk, root, &master), Err(KeysFileError::Damaged)));
    DirectoryKeys::remove(&*disk, root).unwrap();
    assert!(matches!(DirectoryKeys::read(&*disk, root, &master), Err(KeysFileError::Missing)));
}

#[test]
fn the_file_of_another_directory_does_not_replace_the_copy() {
    let root = Path::new("/");
    let master = parse(&format!("one={ONE}")).unwrap();
    let [own, other] = [1, 2].map(|seed| SimDisk::new(seed).mount());
    let numbers =
        |keys: &DirectoryKeys| Vec::from_iter(keys.ring().keys.iter().map(|key| key.number));
    let [before, foreign] =
        [&own, &other].map(|disk| numbers(&DirectoryKeys::create(&**disk, root, &master).unwrap()));
    assert_ne!(before, foreign);
    let file = root.join("keys");
    let content = crate::disk::read_file(&*other, &file, u64::MAX).unwrap();
    crate::disk::replace_file(&*own, &file, content.into()).unwrap();
    DirectoryKeys::read(&*own, root, &master).unwrap().follow(&*own, &master).unwrap();
    assert_eq!(
        numbers(&DirectoryKeys::read(&*own, root, &master).unwrap()),
        [before, foreign].concat()
    );
}

#[test]
fn a_wrong_key_is_told_from_a_missing_one() {
    let (sim, ..) = directory_with_keys(1);
    let disk: &dyn Disk = &*sim.mount();
    let read = |text: String| DirectoryKeys::read(disk, Path::new("/"), &parse(&text).unwrap());
    assert!(matches!(read(format!("one={TWO}")), Err(KeysFileError::WrongKey(id)) if id == "one"));
    assert!(matches!(read(format!("x={ONE}")), Err(KeysFileError::UnknownKey(id)) if id == "one"));
}

#[test]
fn a_power_cut_at_any_step_of_a_rotation_loses_no_key() {
    let root = Path::new("/");
    for (seed, changes) in (0..200).zip((0..20).cycle()) {
        let (sim, master, keys) = directory_with_keys(seed);
        let before = sealed_by(&keys);
        master.replace(format!("two={TWO}\none={ONE}").as_bytes()).unwrap();
        sim.crash_after(changes);
        let is_done = keys.follow(&*sim.mount(), &master).is_ok();
        assert_eq!(keys.master_id(), if is_done { "two" } else { "one" });
        let after = sealed_by(&keys);
        sim.crash();
        let master = if is_done { parse(&format!("two={TWO}")).unwrap() } else { master };
        sim.flip_bit(&root.join(KEYS_FILES[seed as usize / 20 % 2]), 30).unwrap();
        let found = DirectoryKeys::read(&*sim.mount(), root, &master).unwrap();
        for sealed in [before, after] {
            assert_eq!(found.unseal(b"place", &sealed).unwrap(), b"text");
        }
    }
}

#[test]
fn an_old_file_with_its_old_key_never_replaces_the_newer_file() {
    let root = Path::new("/");
    for name in KEYS_FILES {
        let (sim, master, keys) = directory_with_keys(1);
        let disk = sim.mount();
        let old = read_file(&*disk, &root.join(name), 1000).unwrap();
        master.replace(format!("two={TWO}").as_bytes()).unwrap();
        keys.follow(&*disk, &master).unwrap();
        crate::disk::replace_file(&*disk, &root.join(name), old.into()).unwrap();
        let read = DirectoryKeys::read(&*disk, root, &parse(&format!("one={ONE}")).unwrap());
        assert!(matches!(read, Err(KeysFileError::UnknownKey(id)) if id == "two"));
        let found = DirectoryKeys::read(&*disk, root, &master).unwrap();
        assert_eq!(found.unseal(b"place", &sealed_by(&keys)).unwrap(), b"text");
    }
}

#[test]
fn a_fingerprint_depends_on_the_key_alone() {
    let found = parse(&format!("a={ONE}\nb={TWO}\nc={ONE}")).unwrap().fingerprints();
    assert_eq!(found[0], ("a".to_owned(), found[2].1));
    assert_ne!(found[0].1, found[1].1);
}

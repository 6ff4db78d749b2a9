//! What a start makes of a compacted log: it finds older segments and `.cleaned` files, and takes a sound log for sound.

use super::*;

#[test]
fn a_segment_from_before_its_compaction_is_damage() {
    simulate(async {
        let sim = SimDisk::new(3);
        let machine = Machine::start(&sim, |_| {}).await.unwrap();
        // The first batch stays as it is.
        for key in [&b"first"[..]].into_iter().chain([&b"other"[..]; 40]) {
            let mut builder = BatchBuilder::compressed(Compression::None);
            builder.push(NOW, Some(key), Some(b"value"), &[]);
            append_as_leader(&machine.log, builder.build().unwrap(), LeaderEpoch(0), NOW).unwrap();
        }
        machine.log.make_durable().await.unwrap();
        let path = Path::new("/data/t-0/00000000000000000000.log");
        let old = millrace_host::disk::read_file(&*machine.host.disk, path, u64::MAX).unwrap();
        machine.log.note_high_watermark(machine.log.bounds().log_end);
        machine.log.reconfigure(compact());
        pass(3_000).await;
        machine.store.close(BrokerEpoch(1)).await.unwrap();
        millrace_host::disk::replace_file(&*machine.host.disk, path, old.into()).unwrap();
        sim.kill();
        let machine = Machine::start(&sim, |_| {}).await.unwrap();
        assert_eq!(machine.log.damaged_from(), Some(Offset::ZERO));
    });
}

#[test]
fn an_epoch_whose_batches_are_compacted_away_survives_a_crash() {
    simulate(async {
        let sim = SimDisk::new(3);
        let machine = Machine::start(&sim, |_| {}).await.unwrap();
        for offset in 0..60 {
            let mut builder = BatchBuilder::compressed(Compression::None);
            builder.push(NOW, Some(b"key"), Some(b"value"), &[]);
            let epoch = LeaderEpoch((offset / 2).min(3));
            append_as_leader(&machine.log, builder.build().unwrap(), epoch, NOW).unwrap();
        }
        machine.log.make_durable().await.unwrap();
        machine.log.note_high_watermark(machine.log.bounds().log_end);
        machine.log.reconfigure(compact());
        pass(3_000).await;
        assert!(machine.read().await.unwrap()[0].offset > 6);
        sim.crash();
        let machine = Machine::start(&sim, |_| {}).await.unwrap();
        assert_eq!(machine.log.end_offset_for(LeaderEpoch(1)), (LeaderEpoch(1), Offset(4)));
    });
}

/// A compaction that drops nothing from the first of its segments begins by writing a copy of that segment.
#[test]
fn an_unsynced_copy_of_a_listed_segment_never_takes_its_place() {
    for seed in 0..8 {
        simulate(async {
            let sim = SimDisk::new(seed);
            let machine = Machine::start(&sim, |_| {}).await.unwrap();
            let mut model = Model::new();
            machine.fill(&Random::from_seed(seed), 20, &mut model).await;
            // A checkpoint lists the closed segments as synced.
            pass(1_000).await;
            let disk = sim.mount();
            let path = Path::new("/data/t-0/00000000000000000000.log");
            let content = read_file(&*disk, path, u64::MAX).unwrap();
            let copy = disk.open(&path.with_extension("log.cleaned"), OpenMode::Create).unwrap();
            copy.write_at(&[content.into()], 0).unwrap();
            sim.kill();
            let machine = Machine::start(&sim, |_| {}).await.unwrap();
            assert_eq!(machine.files(".cleaned"), 0);
            let after_power_cut = Machine::start(&sim.synced_copy(), |_| {}).await.unwrap();
            assert_eq!(after_power_cut.log.damaged_from(), None, "seed {seed}");
            assert_same(&after_power_cut.read().await.unwrap(), &model, &format!("seed {seed}"));
        });
    }
}

/// A start rebuilds the indexes of a compacted segment if a kill has come before their rename.
#[test]
fn rebuilt_indexes_of_a_closed_segment_are_whole_after_a_power_cut() {
    simulate(async {
        let sim = SimDisk::new(1);
        let machine = Machine::start(&sim, |_| {}).await.unwrap();
        machine.fill(&Random::from_seed(1), 40, &mut Model::new()).await;
        // A checkpoint lists the closed segments as synced.
        pass(1_000).await;
        let path = Path::new("/data/t-0/00000000000000000000.index");
        let index = read_file(&*sim.mount(), path, u64::MAX).unwrap();
        assert!(!index.is_empty());
        sim.mount().remove_file(path).unwrap();
        sim.kill();
        let no_checkpoint = |options: &mut StoreOptions| {
            options.recovery_checkpoint_interval = Duration::from_secs(3600);
        };
        let _running = Machine::start(&sim, no_checkpoint).await.unwrap();
        assert_eq!(read_file(&*sim.synced_copy().mount(), path, u64::MAX).unwrap(), index);
    });
}

/// The closed segments of the log and its manifest, by name.
fn closed_files(machine: &Machine) -> BTreeMap<String, Vec<u8>> {
    let disk = machine.sim.mount();
    let folder = Path::new("/data/t-0");
    let active = format!("{:020}.log", machine.active_base());
    let names = disk.list(folder).unwrap().into_iter().map(|entry| entry.name);
    let wanted =
        names.filter(|name| name == "manifest" || name.ends_with(".log") && *name < active);
    wanted
        .map(|name| (name.clone(), read_file(&*disk, &folder.join(name), u64::MAX).unwrap()))
        .collect()
}

#[test]
fn an_older_version_of_a_compacted_segment_is_damage() {
    /// Which manifest the log has afterwards.
    #[derive(Clone, Copy, Debug, PartialEq)]
    enum Manifest {
        Newer,
        Older,
        None,
    }
    for seed in 0..4 {
        simulate(async {
            let random = Random::from_seed(seed);
            let machine = Machine::start(&SimDisk::new(seed), |_| {}).await.unwrap();
            let mut versions = Vec::new();
            for _ in 0..3 {
                machine.fill(&random, 20, &mut Model::new()).await;
                versions.push(closed_files(&machine));
                machine.log.reconfigure(compact());
                pass(3_000).await;
                machine.log.reconfigure(settings());
                versions.push(closed_files(&machine));
            }
            machine.store.close(BrokerEpoch(1)).await.unwrap();
            versions.pop();
            let folder = Path::new("/data/t-0");
            let mut cases = 0;
            for (old, manifest) in versions.iter().flat_map(|old| {
                [Manifest::Newer, Manifest::Older, Manifest::None].map(|manifest| (old, manifest))
            }) {
                let sim = machine.sim.synced_copy();
                let disk = sim.mount();
                // All closed segments of that time come back, so no gap gives them away.
                if manifest == Manifest::None {
                    disk.remove_file(Path::new(MANIFEST)).unwrap();
                }
                for (name, content) in old
                    .iter()
                    .filter(|(name, _)| *name != "manifest" || manifest == Manifest::Older)
                {
                    replace_file(&*disk, &folder.join(name), content.clone().into()).unwrap();
                }
                let restarted = Machine::start(&sim, |_| {}).await.unwrap();
                // With their manifest, the files from before the last compaction are a log that this replica had.
                let is_earlier_log = manifest == Manifest::Older && Some(old) == versions.last();
                assert!(
                    is_earlier_log
                        || restarted.log.is_unproven()
                        || restarted.log.damaged_from().is_some(),
                    "seed {seed}, case {cases}, {manifest:?}"
                );
                let limited = LogSettings { retention_bytes: 0, ..settings() };
                if manifest == Manifest::Older && !is_earlier_log {
                    restarted.log.reconfigure(limited);
                    pass(600_000).await;
                    assert_eq!(
                        restarted.log.bounds().log_start,
                        Offset::ZERO,
                        "seed {seed}, case {cases}"
                    );
                }
                cases += 1;
            }
            let sound = Machine::start(&machine.sim.synced_copy(), |_| {}).await.unwrap();
            assert_eq!((sound.log.damaged_from(), cases), (None, 15));
        });
    }
}

#[test]
fn a_cleaned_file_that_the_manifest_does_not_list_is_not_believed() {
    simulate(async {
        let random = Random::from_seed(1);
        let machine = Machine::start(&SimDisk::new(1), |_| {}).await.unwrap();
        let segment = Path::new("/data/t-0/00000000000000000000.log");
        let cleaned = segment.with_extension("log.cleaned");
        let read = |sim: &SimDisk| read_file(&*sim.mount(), segment, u64::MAX).unwrap();
        machine.fill(&random, 20, &mut Model::new()).await;
        let old = read(&machine.sim);
        machine.log.reconfigure(compact());
        pass(3_000).await;
        machine.store.close(BrokerEpoch(1)).await.unwrap();
        let new = read(&machine.sim);
        assert_ne!(old, new);

        let sim = machine.sim.synced_copy();
        replace_file(&*sim.mount(), &cleaned, old.clone().into()).unwrap();
        let restarted = Machine::start(&sim, |_| {}).await.unwrap();
        assert_eq!(read(&sim), new);
        assert_eq!((restarted.log.damaged_from(), restarted.files(".cleaned")), (None, 0));

        let sim = machine.sim.synced_copy();
        replace_file(&*sim.mount(), &cleaned, old.into()).unwrap();
        sim.mount().remove_file(segment).unwrap();
        let restarted = Machine::start(&sim, |_| {}).await.unwrap();
        assert_eq!(restarted.log.damaged_from(), Some(Offset::ZERO));
    });
}

/// A log that has dropped tombstones, and the `.cleaned` files of a compaction from before that.
async fn with_older_swap() -> (Machine, Vec<(Vec<u8>, PathBuf)>) {
    let random = Random::from_seed(1);
    let folder = Path::new("/data/t-0");
    let dropping = LogSettings { delete_retention_ms: 0, ..compact() };
    let interrupted = Machine::start(&SimDisk::new(1), |_| {}).await.unwrap();
    interrupted.fill(&random, 20, &mut Model::new()).await;
    let machine = Machine::start(&interrupted.sim.synced_copy(), |_| {}).await.unwrap();
    interrupted.sim.inject(DiskFault::permanent(DiskOperation::Rename, ".cleaned"));
    interrupted.log.reconfigure(dropping.clone());
    machine.log.reconfigure(dropping);
    pass(3_000).await;
    assert_eq!(interrupted.files(".log.cleaned"), 1);
    let disk = interrupted.sim.mount();
    let names = disk.list(folder).unwrap().into_iter().map(|entry| entry.name);
    let paths = names.filter(|name| name.ends_with(".cleaned")).map(|name| folder.join(name));
    let swap =
        Vec::from_iter(paths.map(|path| (read_file(&*disk, &path, u64::MAX).unwrap(), path)));
    for _ in 0..3 {
        machine.fill(&random, 20, &mut Model::new()).await;
        pass(3_000).await;
    }
    machine.log.reconfigure(settings());
    (machine, swap)
}

#[test]
fn a_swap_from_before_tombstones_were_dropped_is_not_completed() {
    simulate(async {
        let (machine, swap) = with_older_swap().await;
        let newest = machine.read().await.unwrap();
        machine.store.close(BrokerEpoch(1)).await.unwrap();

        let sim = machine.sim.synced_copy();
        for (content, path) in swap {
            replace_file(&*sim.mount(), &path, content.into()).unwrap();
        }
        let restarted = Machine::start(&sim, |_| {}).await.unwrap();
        assert_eq!((restarted.log.damaged_from(), restarted.files(".cleaned")), (None, 0));
        assert_same(&restarted.read().await.unwrap(), &newest, "after the start");
    });
}

#[test]
fn an_older_swap_does_not_pass_in_a_log_that_was_copied_anew() {
    simulate(async {
        let (Machine { sim, store, host, log, .. }, swap) = with_older_swap().await;
        let end = log.bounds().log_end;
        let batches = read_all(&log, &host, Offset::ZERO, end, 1 << 20).await;
        let dropped_end = log.dropped_end();
        log.restart_at(Offset::ZERO).await.unwrap();
        log.inherit_dropped_end(dropped_end);
        log.append_as_follower(Offset::ZERO, batches.clone()).unwrap();
        store.close(BrokerEpoch(1)).await.unwrap();

        let sim = sim.synced_copy();
        let disk = sim.mount();
        for (content, path) in swap {
            replace_file(&*disk, &path, content.into()).unwrap();
        }
        let restarted = Machine::start(&sim, |_| {}).await.unwrap();
        assert_eq!((restarted.log.damaged_from(), restarted.files(".cleaned")), (None, 0));
        let found = read_all(&restarted.log, &restarted.host, Offset::ZERO, end, 1 << 20).await;
        assert_eq!(found, batches);
    });
}

#[test]
fn a_segment_that_compaction_has_made_larger_is_told_from_its_older_version() {
    simulate(async {
        let machine = Machine::start(&SimDisk::new(1), |_| {}).await.unwrap();
        // The second batch gets a delete horizon, which lengthens each of its records.
        for (first, count) in [(0, 1), (1, 100), (101, 100)] {
            let mut builder = BatchBuilder::compressed(Compression::None);
            (first..first + count).for_each(|key: u8| {
                builder.push(NOW, Some(&[key]), (key != 1).then_some(b"v"), &[])
            });
            append_as_leader(&machine.log, builder.build().unwrap(), LeaderEpoch(0), NOW).unwrap();
        }
        machine.log.make_durable().await.unwrap();
        machine.log.note_high_watermark(Offset(201));
        let path = Path::new("/data/t-0/00000000000000000000.log");
        let read = || read_file(&*machine.sim.mount(), path, u64::MAX).unwrap();
        let old = read();
        machine.log.reconfigure(compact());
        pass(3_000).await;
        assert!(read().len() > old.len());
        let file = machine.sim.mount().open(path, OpenMode::ReadWrite).unwrap();
        file.write_at(&[old.clone().into()], 0).unwrap();
        file.set_len(old.len() as u64).unwrap();
        file.sync_data().unwrap();
        let plan = machine.log.read(Offset::ZERO, 1, Offset(201), true).unwrap();
        assert!(plan.load_verified(&machine.host.tasks).await.is_err(), "in the run");
        machine.store.close(BrokerEpoch(1)).await.unwrap();
        let restarted = Machine::start(&machine.sim.synced_copy(), |_| {}).await.unwrap();
        assert_eq!(restarted.log.damaged_from(), Some(Offset::ZERO));
    });
}

async fn append_keys(log: &Log, keys: impl IntoIterator<Item = u16>) {
    let mut builder = BatchBuilder::compressed(Compression::None);
    keys.into_iter().for_each(|key| builder.push(NOW, Some(&key.to_be_bytes()), Some(b"v"), &[]));
    append_as_leader(log, builder.build().unwrap(), LeaderEpoch(0), NOW).unwrap();
    log.make_durable().await.unwrap();
    log.note_high_watermark(log.bounds().log_end);
}

/// What the folder of a log has behind its compacted segment.
#[derive(Clone, Copy, Debug)]
enum Successor {
    Empty,
    /// A power cut has left a first batch without its announcement.
    Unannounced,
    /// The empty file is gone.
    Missing,
}

#[test]
fn a_crash_after_the_compaction_of_all_batches_costs_none() {
    for successor in [Successor::Empty, Successor::Unannounced, Successor::Missing] {
        simulate(async move {
            let sim = SimDisk::new(1);
            let tune = |options: &mut StoreOptions| {
                options.high_watermark_checkpoint_interval = Duration::from_secs(60);
                options.recovery_checkpoint_interval = Duration::from_secs(600);
            };
            let machine = Machine::start(&sim, tune).await.unwrap();
            for key in [1, 2] {
                append_keys(&machine.log, [key]).await;
            }
            pass(61_000).await;
            // Compaction removes the batch before the stored high watermark.
            append_keys(&machine.log, [2]).await;
            assert!(machine.log.close_active_segment());
            machine.log.reconfigure(compact());
            pass(3_000).await;
            let compacted = machine.read().await.unwrap();
            assert_eq!(compacted.len(), 2);
            sim.kill();
            let disk = sim.mount();
            let file = Path::new("/data/t-0/00000000000000000003.log");
            match successor {
                Successor::Empty => replace_file(&*disk, file, Default::default()).unwrap(),
                Successor::Unannounced => {
                    replace_file(&*disk, file, Batch::default().stored(3, 0)).unwrap()
                }
                Successor::Missing => assert!(!disk.exists(file)),
            }
            let machine = Machine::start(&sim, tune).await.unwrap();
            assert_same(&machine.read().await.unwrap(), &compacted, &format!("{successor:?}"));
        });
    }
}

#[test]
fn a_compaction_without_progress_leaves_the_log_proven() {
    simulate(async {
        let sim = SimDisk::new(1);
        let tune = |options: &mut StoreOptions| options.cleaner.dedupe_buffer_bytes = 0;
        let machine = Machine::start(&sim, tune).await.unwrap();
        machine.log.reconfigure(LogSettings { segment_bytes: 1 << 20, ..settings() });
        append_keys(&machine.log, [0]).await;
        // The map cannot hold the keys of this batch.
        append_keys(&machine.log, 0..5_000).await;
        assert!(machine.log.close_active_segment());
        append_keys(&machine.log, [0]).await;
        machine.log.advance_log_start(Offset(1));
        machine.log.reconfigure(compact());
        pass(1_000).await;
        machine.store.close(BrokerEpoch(1)).await.unwrap();
        let restarted = Machine::start(&sim.synced_copy(), tune).await.unwrap();
        assert!(!restarted.log.is_unproven());
    });
}

/// Replicas that end before the dropped end must copy the whole log.
#[test]
fn a_power_cut_at_any_step_of_a_compaction_invents_no_dropped_tombstone() {
    for changes in 0.. {
        let is_done = simulate(async {
            let sim = SimDisk::new(changes);
            let machine = Machine::start(&sim, |_| {}).await.unwrap();
            for _ in 0..50 {
                let mut builder = BatchBuilder::compressed(Compression::None);
                builder.push(NOW, Some(b"key"), Some(b"value"), &[]);
                append_as_leader(&machine.log, builder.build().unwrap(), LeaderEpoch(0), NOW)
                    .unwrap();
            }
            machine.log.make_durable().await.unwrap();
            machine.log.note_high_watermark(machine.log.bounds().log_end);
            sim.crash_after(changes);
            machine.log.reconfigure(compact());
            pass(1_000).await;
            let is_done = sim.crashes() == 0;
            let machine = Machine::start(&sim.synced_copy(), |_| {}).await.unwrap();
            machine.log.note_high_watermark(machine.log.bounds().log_end);
            machine.log.reconfigure(compact());
            pass(1_000).await;
            assert!(machine.log.compacted_end() > Offset::ZERO);
            assert_eq!(machine.log.dropped_end(), Offset::ZERO, "after {changes} changes");
            is_done
        });
        if is_done {
            break;
        }
    }
}

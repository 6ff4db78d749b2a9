//! Log directories of older formats, which no current program can write.
//!
//! After its first line, a sample in `data/` has states of one directory, with an empty line between them. Each state
//! lists what differs from the state before it: `NAME<tab>CONTENT` for a file, and `-<tab>NAME` for a removed file.
//! The content is hexadecimal, and the word `ff*20` stands for 20 bytes `ff`.

use std::collections::BTreeMap;
use std::path::Path;

use millrace_host::disk::replace_file;
use millrace_host::disk::sim::SimDisk;

/// The files of a log directory, by their paths in it.
pub type Files = BTreeMap<&'static str, Vec<u8>>;

/// All states of a sample, oldest first.
pub fn states(sample: &'static str) -> Vec<Files> {
    let (_description, changes) = sample.split_once('\n').unwrap();
    let mut files = Files::new();
    let states = changes.split("\n\n").map(|state| {
        for line in state.lines() {
            match line.split_once('\t').unwrap_or((line, "")) {
                ("-", name) => files.remove(name),
                (name, content) => files.insert(name, decode(content)),
            };
        }
        files.clone()
    });
    states.collect()
}

pub fn last_state(sample: &'static str) -> Files {
    states(sample).pop().unwrap()
}

/// A disk with these files in `/data`. The seed decides what later power cuts lose.
pub fn disk_with(files: &Files, seed: u64) -> SimDisk {
    let sim = SimDisk::new(seed);
    let disk = sim.mount();
    for (name, content) in files {
        let path = Path::new("/data").join(name);
        disk.create_directories(path.parent().unwrap()).unwrap();
        replace_file(&*disk, &path, content.clone().into()).unwrap();
    }
    sim.sync_everything();
    sim
}

fn decode(content: &str) -> Vec<u8> {
    let words = content.split_whitespace().flat_map(|word| {
        let (hex, times) = word.split_once('*').unwrap_or((word, "1"));
        let byte = |at: usize| u8::from_str_radix(&hex[at..at + 2], 16).unwrap();
        Vec::from_iter((0..hex.len()).step_by(2).map(byte)).repeat(times.parse().unwrap())
    });
    words.collect()
}

//! Connections over good and bad ways.

use std::pin::pin;
use std::task::{Context, Poll, Waker};

use millrace_testkit::cases;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::*;

struct TwoMachines {
    network: SimNetwork,
    one: Arc<dyn Network>,
    two: Arc<dyn Network>,
    now: Duration,
}

const LONG: Duration = Duration::from_secs(60);

impl TwoMachines {
    fn new(seed: u64) -> TwoMachines {
        let network = SimNetwork::new(seed);
        TwoMachines {
            one: network.add_machine("one"),
            two: network.add_machine("two"),
            network,
            now: Duration::ZERO,
        }
    }

    /// Drives `work` for at most `limit`; none if it is not done by then.
    fn run_for<T>(&mut self, limit: Duration, work: impl Future<Output = T>) -> Option<T> {
        let mut work = pin!(work);
        let end = self.now + limit;
        loop {
            if let Poll::Ready(done) = work.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
                return Some(done);
            }
            if self.now >= end {
                return None;
            }
            self.now += Duration::from_millis(1);
            self.network.advance(self.now);
        }
    }

    fn run<T>(&mut self, work: impl Future<Output = T>) -> T {
        self.run_for(LONG, work).expect("it does not hang")
    }

    fn connected(&mut self) -> (BoxStream, BoxStream, BoxListener) {
        let one = self.one.clone();
        let two = self.two.clone();
        self.run(async {
            let mut listener = two.listen("two", 9).await.unwrap();
            let (dialed, accepted) = futures::join!(one.connect("two", 9), listener.accept());
            (dialed.unwrap(), accepted.unwrap(), listener)
        })
    }

    fn set_link(&self, from: &str, to: &str, change: impl FnOnce(&mut LinkProperties)) {
        let mut link = self.network.link(from, to);
        change(&mut link);
        self.network.set_link(from, to, link);
    }

    fn delivers(&mut self, from: &mut BoxStream, to: &mut BoxStream, limit: Duration) -> bool {
        let carried = self.run_for(limit, async {
            from.write_all(b"word").await.unwrap();
            let mut word = [0; 4];
            to.read_exact(&mut word).await.unwrap();
            assert_eq!(&word, b"word");
        });
        carried.is_some()
    }
}

#[test]
fn bytes_arrive_in_order_also_when_segments_are_lost() {
    for seed in cases::seeds(20) {
        let mut machines = TwoMachines::new(seed);
        let (mut from, mut to, _) = machines.connected();
        machines.set_link("one", "two", |link| link.loss = 0.2);
        let (sent, read) = machines.run(async {
            let sent: Vec<u8> = (0..100_000u32).flat_map(u32::to_le_bytes).collect();
            let send = async {
                for chunk in sent.chunks(1000) {
                    from.write_all(chunk).await.unwrap();
                }
                from.shutdown().await.unwrap();
            };
            let mut read = Vec::new();
            let ((), got) = futures::join!(send, to.read_to_end(&mut read));
            got.unwrap();
            (sent, read)
        });
        assert_eq!(sent, read);
    }
}

#[test]
fn connecting_fails_without_a_listener_or_an_address() {
    let mut machines = TwoMachines::new(1);
    let one = machines.one.clone();
    let refused = machines.run(one.connect("two", 9)).err().unwrap();
    assert_eq!(refused.kind(), io::ErrorKind::ConnectionRefused);
    let unknown = machines.run(one.connect("three", 9)).err().unwrap();
    assert_eq!(unknown.kind(), io::ErrorKind::NotFound);
    assert_eq!(machines.network.connection_count(), 0);
}

#[test]
fn a_cut_link_blocks_one_direction_until_it_heals() {
    let mut machines = TwoMachines::new(1);
    let (mut from, mut to, _) = machines.connected();
    machines.set_link("one", "two", |link| link.cut = true);
    assert!(!machines.delivers(&mut from, &mut to, Duration::from_secs(5)));
    assert!(machines.delivers(&mut to, &mut from, Duration::from_secs(1)));
    machines.set_link("one", "two", |link| link.cut = false);
    let mut word = [0; 4];
    machines.run(to.read_exact(&mut word)).unwrap();
    assert!(machines.delivers(&mut from, &mut to, Duration::from_secs(1)));
}

#[test]
fn a_sender_without_acknowledgements_fills_its_buffer() {
    let mut machines = TwoMachines::new(1);
    let (mut from, mut to, _) = machines.connected();
    machines.set_link("two", "one", |link| link.cut = true);
    let limit = Duration::from_secs(5);
    let mut sent = 0;
    let mut read = 0;
    machines.run_for(limit, async {
        let send = async {
            loop {
                sent += from.write(&[7; 4096]).await.unwrap();
            }
        };
        let receive = async {
            let mut buf = [0; 4096];
            loop {
                read += to.read(&mut buf).await.unwrap();
            }
        };
        futures::join!(send, receive)
    });
    assert!(sent > 0 && sent == read, "sent {sent}, read {read}");
    machines.set_link("two", "one", |link| link.cut = false);
    let mut buf = [0; 4096];
    let (more, _) = machines.run(async { futures::join!(from.write(&[7; 10]), to.read(&mut buf)) });
    assert_eq!(more.unwrap(), 10);
}

#[test]
fn queued_segments_leave_at_once_when_the_bandwidth_limit_ends() {
    let mut machines = TwoMachines::new(1);
    let (mut from, mut to, _) = machines.connected();
    machines.set_link("one", "two", |link| link.bytes_per_second = Some(10_000));
    machines.run(from.write_all(&[7; 100_000])).unwrap();
    let mut read = vec![0; 100_000];
    let quick = Duration::from_secs(1);
    assert!(machines.run_for(quick, to.read_exact(&mut read)).is_none());
    machines.set_link("one", "two", |link| link.bytes_per_second = None);
    // Nothing of it had arrived whole.
    assert!(machines.run_for(quick, to.read_exact(&mut read)).is_some());
    assert!(machines.delivers(&mut from, &mut to, quick));
}

#[test]
fn a_killed_process_closes_connections_and_a_power_loss_leaves_them_half_open() {
    let mut machines = TwoMachines::new(1);
    let (mut one, two, listener) = machines.connected();
    drop(two);
    let mut buf = [0; 4];
    assert_eq!(machines.run(one.read(&mut buf)).unwrap(), 0);
    drop((one, listener));

    let (mut one, two, listener) = machines.connected();
    machines.network.power_off("two");
    drop((two, listener));
    assert!(machines.run_for(LONG, one.read(&mut buf)).is_none());
    machines.run(one.write_all(b"hello?")).unwrap();
    assert!(machines.run_for(LONG, one.read(&mut buf)).is_none());
    machines.network.power_on("two");
    let error = machines.run(one.read(&mut buf)).unwrap_err();
    assert_eq!(error.kind(), io::ErrorKind::ConnectionReset);
    drop(one);
    assert_eq!(machines.network.connection_count(), 0);
}

#[test]
fn a_one_sided_reset_reaches_the_other_side_when_it_sends() {
    let mut machines = TwoMachines::new(1);
    let (mut one, mut two, _) = machines.connected();
    assert_eq!(machines.network.reset_connections("one", "two", true), 1);
    let mut buf = [0; 4];
    assert!(machines.run(one.read(&mut buf)).is_err());
    assert!(machines.run_for(LONG, two.read(&mut buf)).is_none());
    machines.run(two.write_all(b"still there?")).unwrap();
    assert!(machines.run(two.read(&mut buf)).is_err());
}

#[test]
fn connecting_over_a_cut_link_waits_until_it_heals() {
    let mut machines = TwoMachines::new(1);
    let two = machines.two.clone();
    let mut listener = machines.run(two.listen("two", 9)).unwrap();
    machines.set_link("two", "one", |link| link.cut = true);
    let one = machines.one.clone();
    let mut connecting = one.connect("two", 9);
    assert!(machines.run_for(Duration::from_secs(3), &mut connecting).is_none());
    machines.set_link("two", "one", |link| link.cut = false);
    let (mut from, mut to) = machines.run(async {
        let (dialed, accepted) = futures::join!(connecting, listener.accept());
        (dialed.unwrap(), accepted.unwrap())
    });
    assert!(machines.delivers(&mut from, &mut to, LONG));
}

#[test]
fn the_same_seed_gives_the_same_digest() {
    let digest = |seed| {
        let mut machines = TwoMachines::new(seed);
        machines.set_link("one", "two", |link| link.loss = 0.5);
        let (mut from, mut to, _) = machines.connected();
        for _ in 0..10 {
            assert!(machines.delivers(&mut from, &mut to, LONG));
        }
        (machines.network.digest(), machines.now)
    };
    assert_eq!(digest(3), digest(3));
    assert_ne!(digest(3), digest(4));
}

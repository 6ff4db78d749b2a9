//! Machines and links.

use std::time::Duration;

use rand::RngExt;

use super::super::LinkProperties;
use super::super::connection::Side;
use super::{LinkState, Machine, MachineId, NetworkState, machine_at};

impl NetworkState {
    pub(in crate::network::sim) fn add_machine(&mut self, name: &str) -> MachineId {
        let machine = Machine { name: name.to_owned(), powered: true, next_port: 32_768 };
        self.machines.push(machine);
        self.machines.len() - 1
    }

    pub(super) fn find(&self, name: &str) -> Option<MachineId> {
        self.machines.iter().position(|machine| machine.name == name)
    }

    pub(super) fn machine_id(&self, name: &str) -> MachineId {
        self.find(name).expect("a simulation names machines that it added")
    }

    pub(super) fn link_state(&mut self, from: MachineId, to: MachineId) -> &mut LinkState {
        self.links.entry((from, to)).or_insert_with(|| LinkState {
            link: LinkProperties::default(),
            busy_until: Duration::ZERO,
        })
    }

    pub(super) fn is_cut(&mut self, from: MachineId, to: MachineId) -> bool {
        !self.machines[to].powered || (from != to && self.link_state(from, to).link.cut)
    }

    pub(in crate::network::sim) fn link(&mut self, from: &str, to: &str) -> LinkProperties {
        let from = self.machine_id(from);
        let to = self.machine_id(to);
        self.link_state(from, to).link
    }

    pub(in crate::network::sim) fn set_link(&mut self, from: &str, to: &str, link: LinkProperties) {
        let from = self.machine_id(from);
        let to = self.machine_id(to);
        let before = std::mem::replace(&mut self.link_state(from, to).link, link);
        if !link.cut {
            self.acknowledge_reads(from, to);
        }
        if before.bytes_per_second.is_some() && before.bytes_per_second != link.bytes_per_second {
            self.resend_in_flight(from, to);
        }
    }

    /// After a change of bandwidth, queued segments leave at the new rate.
    fn resend_in_flight(&mut self, from: MachineId, to: MachineId) {
        let now = self.now;
        self.link_state(from, to).busy_until = now;
        let mut waiting = Vec::new();
        for (id, connection) in &mut self.connections {
            for side in [Side::Client, Side::Server] {
                let goes = connection.endpoint(side).machine == from
                    && connection.endpoint(side.other()).machine == to;
                let send_buffer = &mut connection.endpoint(side).send_buffer;
                if goes && send_buffer.in_flight > 0 {
                    send_buffer.generation += 1;
                    send_buffer.in_flight = 0;
                    send_buffer.retransmit_delay = None;
                    send_buffer.last_arrival = now;
                    waiting.push((*id, side));
                }
            }
        }
        for (id, side) in waiting {
            self.send_queued(id, side);
        }
    }

    /// The link for acknowledgements of `from` works again: its peers learn how much it has read.
    pub(super) fn acknowledge_reads(&mut self, from: MachineId, to: MachineId) {
        for connection in self.connections.values_mut() {
            for side in [Side::Client, Side::Server] {
                let reader = connection.endpoint(side.other()).machine;
                let endpoint = connection.endpoint(side);
                if reader == from
                    && endpoint.machine == to
                    && endpoint.send_buffer.unacked_bytes > 0
                {
                    endpoint.send_buffer.unread_bytes -=
                        endpoint.send_buffer.unacked_bytes.min(endpoint.send_buffer.unread_bytes);
                    endpoint.send_buffer.unacked_bytes = 0;
                    self.wakers.extend(endpoint.write_waker.take());
                }
            }
        }
    }

    pub(in crate::network::sim) fn set_power(&mut self, name: &str, on: bool) {
        let id = self.machine_id(name);
        self.machines[id].powered = on;
        self.fold_into_digest(id as u64 * 2 + u64::from(on));
        if on {
            return;
        }
        self.listeners.retain(|address, _| machine_at(*address) != id);
        for connection in self.connections.values_mut() {
            for endpoint in &mut connection.endpoints {
                if endpoint.machine == id {
                    endpoint.closed = true;
                    endpoint.mark_reset(&mut self.wakers);
                }
            }
        }
    }

    pub(in crate::network::sim) fn reset_connections(
        &mut self,
        from: &str,
        to: &str,
        one_sided: bool,
    ) -> usize {
        let from = self.machine_id(from);
        let to = self.machine_id(to);
        let mut count = 0;
        for connection in self.connections.values_mut() {
            let ends = (connection.endpoints[0].machine, connection.endpoints[1].machine);
            if ends != (from, to) && ends != (to, from) {
                continue;
            }
            count += 1;
            for endpoint in &mut connection.endpoints {
                if endpoint.machine == from || !one_sided {
                    endpoint.mark_reset(&mut self.wakers);
                }
            }
        }
        count
    }

    /// The arrival time of a segment of this size that leaves now; `None` if it is lost.
    pub(super) fn arrival_time(
        &mut self,
        from: MachineId,
        to: MachineId,
        bytes: usize,
    ) -> Option<Duration> {
        if self.is_cut(from, to) {
            return None;
        }
        let now = self.now;
        if from == to {
            return Some(now + Duration::from_micros(20));
        }
        let link_state = self.link_state(from, to);
        let link = link_state.link;
        let mut leaves = now;
        if let Some(rate) = link.bytes_per_second {
            let takes = Duration::from_secs_f64(bytes as f64 / rate.max(1) as f64);
            leaves = link_state.busy_until.max(now) + takes;
            link_state.busy_until = leaves;
        }
        if link.loss > 0.0 && self.rng.random_bool(link.loss) {
            return None;
        }
        let jitter = u64::try_from(link.jitter.as_micros()).unwrap_or(u64::MAX);
        let jitter = Duration::from_micros(self.rng.random_range(0..=jitter));
        Some(leaves + link.delay + jitter)
    }
}

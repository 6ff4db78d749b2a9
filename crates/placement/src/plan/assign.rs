//! Gives chosen partitions another replication factor, other brokers, or their former brokers.

use millrace_model::{BrokerId, PartitionId, TopicId};

use super::board::{Board, Ceiling};
use super::obstacle::Obstacle;
use super::{leaders, replicas, topics};
use crate::layout::BrokerState;

/// The replicas that some partitions are to have.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Assignment {
    /// The topics, sorted.
    pub topics: Vec<TopicId>,
    /// Only the partition with this number; `None` for all.
    pub partition: Option<i32>,
    /// The new replication factor; `None` keeps it.
    pub factor: Option<usize>,
    /// The brokers over which the replicas are spread. If there are none, no replica that stays is moved.
    pub brokers: Vec<BrokerId>,
}

pub(super) fn assign(board: &mut Board<'_>, wanted: &Assignment) {
    let is_chosen = |id: BrokerId| wanted.brokers.is_empty() || wanted.brokers.contains(&id);
    board.open.retain(|node| is_chosen(board.nodes[*node].found.id));
    board.targets.clone_from(&board.open);
    let is_wanted = |row: &usize| {
        let id = board.rows[*row].found.id;
        wanted.topics.binary_search(&id.topic).is_ok()
            && wanted.partition.is_none_or(|index| index == id.index)
    };
    let mut rows = Vec::from_iter((0..board.rows.len()).filter(is_wanted));
    rows.sort_by_key(|row| board.rows[*row].found.id);
    for &row in &rows {
        let factor = wanted.factor.unwrap_or(board.rows[row].replicas.len());
        if let Err(obstacle) = assign_row(board, row, factor, &is_chosen) {
            board.obstacles.push(obstacle);
        }
    }
    if wanted.brokers.is_empty() || wanted.partition.is_some() {
        return;
    }
    let topic_of = |board: &Board<'_>, row: usize| board.rows[row].found.id.topic;
    let by_topic = rows.chunk_by(|one, next| topic_of(board, *one) == topic_of(board, *next));
    for rows in Vec::from_iter(by_topic) {
        topics::even_rows(board, rows);
    }
    rows.sort_unstable();
    leaders::even_topics(board, &|row| rows.binary_search(&row).is_ok());
}

fn assign_row(
    board: &mut Board<'_>,
    row: usize,
    factor: usize,
    is_chosen: &dyn Fn(BrokerId) -> bool,
) -> Result<(), Obstacle> {
    let is_unwanted = |board: &Board<'_>, node: usize| !is_chosen(board.nodes[node].found.id);
    while board.rows[row].replicas.len() > factor {
        let found = board.rows[row].found;
        let dispensable = |(place, node): &(usize, usize)| {
            let id = board.nodes[*node].found.id;
            let is_offline = found.replicas.iter().any(|one| one.broker == id && one.is_offline);
            let crowd = board.neighbours(row, Some(*node), *node);
            let load = (board.of_topic(row, *node), board.nodes[*node].load.replicas);
            (is_unwanted(board, *node), is_offline, *place > 0, crowd, load)
        };
        let nodes = board.rows[row].replicas.iter().copied().enumerate();
        let (_, node) = nodes.max_by_key(dispensable).expect("a partition has replicas");
        board.remove(row, node);
    }
    let mut leaving = board.rows[row].replicas.clone();
    leaving.retain(|node| is_unwanted(board, *node));
    let missing = factor - board.rows[row].replicas.len();
    if missing == 0 && leaving.is_empty() && board.rows[row].found.replicas.len() == factor {
        return Ok(());
    }
    board.obstacle_to_move(row, &leaving).map_or(Ok(()), Err)?;
    for from in leaving.into_iter().map(Some).chain(std::iter::repeat_n(None, missing)) {
        let (to, disk) = replicas::best_target(board, row, from, Ceiling::Reserve)
            .ok_or_else(|| board.obstacle_to_new_replica(row, Some(factor)))?;
        match from {
            Some(from) => board.shift(row, from, to, disk),
            None => board.add(row, to, disk),
        }
    }
    Ok(())
}

/// Partitions whose replication factor has changed since are left as they are.
pub(super) fn restore(board: &mut Board<'_>, origins: &[(PartitionId, Vec<BrokerId>)]) {
    let mut shifts = Vec::new();
    let mut orders = Vec::new();
    for row in 0..board.rows.len() {
        let id = board.rows[row].found.id;
        let Ok(place) = origins.binary_search_by_key(&id, |(id, _)| *id) else { continue };
        let former = &origins[place].1;
        let now = board.rows[row].replicas.clone();
        if former.len() != now.len() {
            board.obstacles.push(Obstacle::FactorChanged(id, former.len()));
            continue;
        }
        let is_running = |node: &usize| board.nodes[*node].found.state != BrokerState::Down;
        let node_of = |broker: &BrokerId| {
            board.node_of(*broker).filter(is_running).ok_or(Obstacle::FormerBrokerDown(id, *broker))
        };
        let wanted = former.iter().map(node_of).collect::<Result<Vec<usize>, Obstacle>>();
        match wanted {
            Ok(wanted) if wanted == now => {}
            Ok(_) if board.rows[row].found.leader.is_none() => {
                board.obstacles.push(Obstacle::NoLeader(id));
            }
            Ok(wanted) => {
                let leaving = now.iter().filter(|node| !wanted.contains(node));
                let arriving = wanted.iter().filter(|node| !now.contains(node));
                shifts.extend(leaving.zip(arriving).map(|(from, to)| (row, *from, *to)));
                orders.push((row, wanted));
            }
            Err(obstacle) => board.obstacles.push(obstacle),
        }
    }
    shift_all(board, shifts);
    for (row, wanted) in orders {
        if wanted.iter().all(|node| board.rows[row].replicas.contains(node)) {
            board.promote(row, wanted[0]);
            board.rows[row].replicas = wanted;
        }
    }
}

/// A shift without room is tried again after the others, which may have freed its target.
fn shift_all(board: &mut Board<'_>, mut shifts: Vec<(usize, usize, usize)>) {
    let mut waiting = usize::MAX;
    while shifts.len() < std::mem::replace(&mut waiting, shifts.len()) {
        shifts.retain(|&(row, from, to)| {
            let disk = board.disk_for(row, to, Ceiling::Reserve);
            disk.inspect(|disk| board.shift(row, from, to, *disk)).is_none()
        });
    }
    for (row, _, to) in shifts {
        board.obstacles.push(board.lack_of_space(row, &[to]));
    }
}

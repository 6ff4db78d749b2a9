//! Whether the cluster can spare this node now.
//!
//! The answer is no only where waiting can help. What every stop of this node costs is a warning. The
//! answer reserves nothing: two nodes that ask at the same moment may both get a yes.

use std::collections::BTreeSet;

use millrace_metadata::Image;
use millrace_model::BrokerId;
use millrace_quorum::Outage;

use millrace_data_path::node::Node;

/// The smallest quorum that can spare a voter.
const SAFE_VOTERS: usize = 3;

/// A yes with its warning, or the reason for a no.
type Verdict = Result<Option<String>, String>;

/// The warnings of a yes, or the reason for a no.
pub(super) async fn ask(node: &Node) -> Result<Vec<String>, String> {
    if !node.quorum.has_controller() {
        let warning = "no majority of the controllers answers, so its partitions cannot be judged";
        return Ok(vec![warning.to_owned()]);
    }
    let voters = node.quorum.outage().await;
    let slow_can_rejoin =
        node.session().is_some_and(|session| !session.health().borrow().verdict.has_laggard);
    let partitions = for_partitions(&node.image(), node.id, &voters.silent, slow_can_rejoin)?;
    Ok(partitions.into_iter().chain(for_quorum(&voters, node.id)?).collect())
}

/// A broker that is stopping or `silent` does not count, although it may still be in the ISR. A slow broker
/// counts although it is outside, if `slow_can_rejoin` before this one stops (REPL-39).
fn for_partitions(
    image: &Image,
    me: BrokerId,
    silent: &BTreeSet<BrokerId>,
    slow_can_rejoin: bool,
) -> Verdict {
    let mut endangered = 0;
    let mut without_spare = 0;
    let mut awaited: BTreeSet<BrokerId> = BTreeSet::new();
    for count in image.states().filter(|count| count.state.isr.contains(&me)) {
        let others = count.state.replicas.iter().copied().filter(|id| *id != me);
        let (staying, missing): (Vec<_>, Vec<_>) = others.partition(|id| {
            let rejoins = slow_can_rejoin && image.is_slow_replica(count.state, *id);
            (count.state.isr.contains(id) || rejoins)
                && image.is_active(*id)
                && !silent.contains(id)
        });
        if staying.len() >= count.min_insync {
            continue;
        }
        if missing.is_empty() {
            without_spare += count.partitions;
        } else {
            endangered += count.partitions;
            awaited.extend(missing);
        }
    }
    if endangered > 0 {
        return Err(format!(
            "{endangered} of its partitions would be below min.insync.replicas; wait for {}",
            listed("broker", &awaited)
        ));
    }
    Ok((without_spare > 0).then(|| {
        format!("{without_spare} of its partitions have no replica to spare, and refuse acks=all meanwhile")
    }))
}

fn for_quorum(voters: &Outage, me: BrokerId) -> Verdict {
    let missing = &voters.silent | &voters.without_metadata;
    let all = voters.sound.len() + missing.len();
    if !voters.sound.contains(&me) || 2 * (voters.sound.len() - 1) > all {
        Ok(None)
    } else if all < SAFE_VOTERS {
        Ok(Some(
            "the quorum has no voter to spare, and no controller is active meanwhile".to_owned(),
        ))
    } else {
        Err(format!(
            "the controllers would lose their majority; wait for {}",
            listed("controller", &missing)
        ))
    }
}

fn listed(noun: &str, ids: &BTreeSet<BrokerId>) -> String {
    Vec::from_iter(ids.iter().map(|id| format!("{noun} {id}"))).join(", ")
}

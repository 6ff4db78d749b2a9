//! The store is slow, fails, loses answers, refuses the keys, or does not answer at all.

use std::time::Duration;

use millrace_objects::ObjectError;
use millrace_objects::sim::Faults;
use rand::RngExt;
use rand::rngs::StdRng;

use super::{Struck, seconds};
use crate::cluster::Cluster;

pub fn strike(cluster: &mut Cluster, rng: &mut StdRng) -> Option<Struck> {
    let tiers = cluster.tiers.clone()?;
    let usual = tiers.plan.usual_store();
    let percent = [20, 50, 100][rng.random_range(0..3)];
    let max_delay = Duration::from_millis(rng.random_range(50..900));
    let refusal = Some(ObjectError::Denied("the store refuses the keys".to_owned()));
    let faults = match rng.random_range(0..40) {
        // Each request then takes ten seconds, and so does the end of the run.
        0 => Faults { is_dead: true, ..usual },
        1..4 => Faults { refusal, ..usual },
        4..14 => Faults { max_delay, ..usual },
        14..22 => Faults { fail_percent: percent, ..usual },
        22..32 => Faults { lose_answer_percent: percent, ..usual },
        _ => {
            Faults { max_delay: max_delay / 4, fail_percent: 10, lose_answer_percent: 10, ..usual }
        }
    };
    let what = format!("the store has {faults:?}");
    tiers.bucket.set_faults(faults);
    Struck::new(what, seconds(rng, 0.5..4.0), move |_| {
        tiers.bucket.set_faults(tiers.plan.usual_store());
    })
}

//! Leaders that take followers for hung or overloaded. The model delays every message anyway, so the conditions are drawn
//! at random: no invariant may depend on a right verdict.

use millrace_model::BrokerId;

use super::invariants;
use super::world::World;
use crate::core::{Condition, Survey};

impl World {
    /// A tick of one node. Fails if a hang makes it ask for an ISR with fewer than two members.
    pub(super) fn survey(&mut self, id: usize) -> Result<(), String> {
        let mut survey = Survey::default();
        for follower in 0..self.setup.replicas {
            let [hangs, has_hung, has_stopped, is_overloaded] =
                [3, 3, 6, 4].map(|one_in| self.chance.below(one_in) == 0);
            let condition =
                Condition { hangs, has_hung: hangs || has_hung, has_stopped, is_overloaded };
            survey.conditions.insert(BrokerId(follower), condition);
        }
        self.note(|_| format!("node {id} finds {survey:?}"));
        let mut is_alone = false;
        self.with_core(id, |core, _, now, fx| {
            // The removals for a lag come first, since those may leave one member.
            core.ask_for_isr(now, fx);
            let has_asked = fx.isr.is_some();
            core.survey_followers(&mut survey, |records| records, now, fx);
            core.ask_for_isr(now, fx);
            let members = core.isr_and_min().0;
            is_alone = !has_asked
                && members > 1
                && fx.isr.as_ref().is_some_and(|change| change.isr.len() < 2);
        });
        if is_alone {
            Err(format!("node {id} gives up its last follower for a hang"))
        } else {
            invariants::check(self)
        }
    }
}

//! Where replicas are, and the jobs that move them. The controller plans the moves.

pub mod jobs;
pub mod layout;
pub mod survey;

//! Invalid input: the right error or a closed connection, bounded memory, and no effect on other
//! clients. Starts that cannot succeed: one clear sentence and exit code 1.

mod batches;
mod connections;
mod frames;
mod groups;
mod logins;
mod starts;

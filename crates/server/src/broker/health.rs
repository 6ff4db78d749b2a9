//! The state of a node for the HTTP listener.

use std::sync::Arc;

use futures::future::BoxFuture;
use millrace_storage::DirectoryHealth;
use tokio::sync::watch;

use crate::http::Health;
use crate::node::Node;

/// Reports on a node.
pub struct NodeHealth {
    /// The node.
    pub node: Arc<Node>,
    /// Whether clients are served.
    pub serving: watch::Receiver<bool>,
}

impl Health for NodeHealth {
    fn ready(&self) -> Result<Vec<String>, String> {
        if !self.node.quorum.has_controller() {
            return Err("no majority of the controllers answers".to_owned());
        }
        if !*self.serving.borrow() {
            return Err("it has not joined its cluster yet".to_owned());
        }
        let image = self.node.image();
        if self.node.broker.get().is_some() && !image.is_active(self.node.id) {
            Err("the controller has fenced it".to_owned())
        } else {
            self.directories()
        }
    }

    fn metrics(&self, with_names: bool) -> BoxFuture<'_, String> {
        Box::pin(crate::scrape::page(&self.node, with_names))
    }
}

impl NodeHealth {
    /// A broker without disk space refuses producers, so it is not ready. A failed or slow log directory
    /// is only a warning.
    fn directories(&self) -> Result<Vec<String>, String> {
        let Some(broker) = self.node.broker.get() else {
            return Ok(Vec::new());
        };
        let mut wrong = Vec::new();
        for directory in broker.store.directories() {
            let path = directory.path.display();
            match &directory.health {
                DirectoryHealth::Healthy => {}
                DirectoryHealth::Offline(why) => {
                    wrong.push(format!("log directory {path} has failed: {why}"));
                }
                DirectoryHealth::LowSpace => {
                    return Err(format!("little space is left in {path}"));
                }
                DirectoryHealth::SlowSync => {
                    wrong.push(format!("the disk under {path} takes long for every sync"));
                }
            }
        }
        Ok(wrong)
    }
}

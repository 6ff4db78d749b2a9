//! The routes at one moment, with the audience and the feed of each routed topic (MQTT-15).

use std::collections::BTreeMap;
use std::sync::Arc;

use futures::StreamExt;
use futures::stream::BoxStream;

use super::audience::Audience;
use super::feed::Feed;
use super::gateway::Gateway;
use super::job::Job;
use super::routes::Routes;

/// See the module. A feed ends when no routing has it any more.
#[derive(Default)]
pub struct Routing {
    pub routes: Arc<Routes>,
    readers: BTreeMap<Arc<str>, Arc<Reader>>,
}

struct Reader {
    audience: Arc<Audience>,
    _feed: Job<()>,
}

impl Routing {
    /// The audience of a topic of these routes.
    pub fn audience(&self, topic: &str) -> &Arc<Audience> {
        &self.readers[topic].audience
    }

    /// Whether a subscription with `filter` has the same topics and audiences as under `other`.
    pub fn serves_like(&self, other: &Routing, filter: &str) -> bool {
        let topics = self.routes.topics_under(filter);
        topics == other.routes.topics_under(filter)
            && topics.iter().all(|topic| Arc::ptr_eq(self.audience(topic), other.audience(topic)))
    }
}

/// Puts `routes` into force. A topic keeps its feed if it gets the same messages on the same terms as before.
pub fn install(gateway: &Arc<Gateway>, routes: Routes) {
    let former = gateway.routing();
    if *former.routes == routes {
        return;
    }
    routes.log();
    let routes = Arc::new(routes);
    let mut readers = BTreeMap::new();
    for topic in routes.topics() {
        readers.entry(topic.clone()).or_insert_with(|| {
            if former.routes.deciding(topic) == routes.deciding(topic) {
                return former.readers[topic].clone();
            }
            let audience = Arc::<Audience>::default();
            let feed = Feed::new(gateway.clone(), routes.clone(), topic.clone(), audience.clone());
            Arc::new(Reader { audience, _feed: gateway.spawn(feed.run()) })
        });
    }
    *gateway.routing.lock() = Arc::new(Routing { routes, readers });
    gateway.hub.wake_all();
}

/// Installs the routes of `setting`. The controller has checked them, unless it is of an older release.
pub fn install_setting(gateway: &Arc<Gateway>, setting: &str) {
    match Routes::parse(setting) {
        Ok(routes) => install(gateway, routes),
        Err(why) => tracing::error!("The MQTT gateway keeps its routes, because {why}"),
    }
}

/// Installs each new value of the setting.
pub async fn follow(gateway: Arc<Gateway>, mut settings: BoxStream<'static, String>) {
    while let Some(setting) = settings.next().await {
        install_setting(&gateway, &setting);
    }
}

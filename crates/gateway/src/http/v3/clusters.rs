//! `GET /v3/clusters` and `GET /v3/clusters/C`, where a client learns the id for its other requests.

use axum::response::Response;
use serde_json::{Value, json};

use crate::http::call::{Call, answer};
use crate::http::error::{Error, Result};

/// Generated clients refuse a cluster without these links, although a producer follows none.
const LINKS: [(&str, &str); 6] = [
    ("acls", "acls"),
    ("brokers", "brokers"),
    ("broker_configs", "broker-configs"),
    ("consumer_groups", "consumer-groups"),
    ("topics", "topics"),
    ("partition_reassignments", "topics/-/partitions/-/reassignment"),
];

/// The list of clusters, which has one.
pub async fn list(call: Call) -> Result<Response> {
    let cluster = describe(&call, &fetch_id(&call).await?);
    let metadata = json!({"self": format!("{}/v3/clusters", call.base_url()), "next": null});
    let list = json!({"kind": "KafkaClusterList", "metadata": metadata, "data": [cluster]});
    Ok(answer("application/json", &list))
}

/// The cluster that the path names.
pub async fn one(call: Call) -> Result<Response> {
    Ok(answer("application/json", &describe(&call, &id_in_path(&call).await?)))
}

/// The id that the path names, if it is that of this cluster.
pub async fn id_in_path(call: &Call) -> Result<String> {
    let named = call.name("cluster")?;
    let is_known = *call.state.cluster_id.lock() == named;
    if is_known || fetch_id(call).await? == named {
        return Ok(named);
    }
    Err(Error::new(404, format!("This is not the cluster {named}; GET /v3/clusters gives its id.")))
}

async fn fetch_id(call: &Call) -> Result<String> {
    let id = call.session.client.refresh(Some(&[]), false).await?.cluster_id.unwrap_or_default();
    call.state.cluster_id.lock().clone_from(&id);
    Ok(id)
}

fn describe(call: &Call, id: &str) -> Value {
    let url = format!("{}/v3/clusters/{id}", call.base_url());
    let metadata = json!({"self": url, "resource_name": format!("crn:///kafka={id}")});
    let mut cluster = json!({"kind": "KafkaCluster", "metadata": metadata, "cluster_id": id});
    for (name, path) in LINKS {
        cluster[name] = json!({"related": format!("{url}/{path}")});
    }
    cluster
}

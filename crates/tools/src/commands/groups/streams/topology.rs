//! `--describe --topology`: the description of a topology, as `Topology.describe()` prints it.

use std::collections::BTreeMap;

use millrace_command_support::java;
use millrace_model::set_of;
use millrace_protocol::messages::streams_group_describe_response::{
    TopologyDescription, TopologyDescriptionNode as Node,
};

use crate::admin::join;

/// The values of `NodeType`; every other node is a processor.
const SOURCE: i8 = 1;
const SINK: i8 = 3;

/// The text of a description.
pub(super) fn text(description: &TopologyDescription) -> String {
    let mut text = "Topologies:\n".to_owned();
    for subtopology in &description.subtopologies {
        text += &section(&subtopology.subtopology_id, &Vec::from_iter(&subtopology.nodes));
    }
    for (id, store) in (description.subtopologies.len()..).zip(&description.global_stores) {
        let title = format!("{id} for global store (will not generate tasks)");
        text += &section(&title, &[&store.source, &store.processor]);
    }
    text
}

fn section(title: &str, nodes: &[&Node]) -> String {
    let mut predecessors = BTreeMap::<&String, Vec<String>>::new();
    for node in nodes {
        for successor in &node.successors {
            predecessors.entry(successor).or_default().push(node.name.clone());
        }
    }
    let sorted = |names: &[String]| java::list(set_of(names));
    let named = |names: &[String]| match names {
        [] => "none".to_owned(),
        _ => join(set_of(names), ", "),
    };
    let mut text = format!("   Sub-topology: {title}\n");
    for node in nodes {
        let name = &node.name;
        let after = format!("\n      --> {}", named(&node.successors));
        let before = predecessors.get(name).map(Vec::as_slice).unwrap_or_default();
        let before = format!("\n      <-- {}", named(before));
        let line = match node.node_type {
            SOURCE => format!("Source: {name} (topics: {}){after}", sorted(&node.source_topics)),
            SINK => {
                let topic = node.sink_topic.as_deref().unwrap_or("null");
                format!("Sink: {name} (topic: {topic}){before}")
            }
            _ => format!("Processor: {name} (stores: {}){after}{before}", sorted(&node.stores)),
        };
        text += &format!("    {line}\n");
    }
    text + "\n"
}

#[cfg(test)]
mod tests {
    use millrace_protocol::messages::streams_group_describe_response::TopologyDescriptionSubtopology;

    use super::*;

    #[test]
    fn each_node_names_its_neighbours() {
        let node = |name: &str, node_type, successors: &[&str]| Node {
            name: name.into(),
            node_type,
            successors: successors.iter().map(ToString::to_string).collect(),
            source_topics: vec!["b".into(), "a".into()],
            sink_topic: Some("out".into()),
            ..Default::default()
        };
        let nodes = vec![node("in", 1, &["to", "map"]), node("map", 2, &[]), node("to", 3, &[])];
        let subtopologies = vec![TopologyDescriptionSubtopology::new("0".into(), nodes)];
        let expected = "Topologies:\n   Sub-topology: 0\n    Source: in (topics: [a, b])\n      \
                        --> map, to\n    Processor: map (stores: [])\n      --> none\n      \
                        <-- in\n    Sink: to (topic: out)\n      <-- in\n\n";
        assert_eq!(text(&TopologyDescription::new(subtopologies, Vec::new())), expected);
    }
}

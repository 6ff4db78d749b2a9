//! `--rename`: gives topics of a snapshot other names. Their settings and the positions in them go
//! along. ACLs stay as they are, because one rule may cover many topics.

use millrace_command_support::failure::Failure;
use millrace_model::map_of;
use millrace_model::mqtt_topics::retained_topic_of;
use millrace_model::topic_names::{INTERNAL, REGISTRY_MARK};

use crate::manifest::Manifest;

/// The name of a topic in the snapshot, and its name in the cluster.
#[derive(Clone, Debug)]
pub struct Rename {
    pub(super) old: String,
    pub(super) new: String,
}

impl Rename {
    /// Reads `OLD=NEW`.
    pub fn parse(text: &str) -> Result<Rename, &'static str> {
        match text.split_once('=') {
            Some((_, new)) if INTERNAL.contains(&new) => {
                Err("that is the name of an internal topic")
            }
            Some((old, new)) if !old.is_empty() && !new.is_empty() => {
                Ok(Rename { old: old.to_owned(), new: new.to_owned() })
            }
            _ => Err("write OLD=NEW"),
        }
    }

    /// Tells the operator if a rule of the snapshot covers the old name and not the new one.
    pub fn warn(&self, manifest: &Manifest) {
        let Rename { old, new } = self;
        if manifest.acls.iter().any(|acl| acl.covers_topic(old) && !acl.covers_topic(new)) {
            eprintln!("Note: ACLs of topic {old} do not cover {new}; add rules for that name.");
        }
    }
}

/// The name in the snapshot of the topic that is restored as `name`.
pub fn old_name<'a>(renames: &'a [Rename], name: &'a str) -> &'a str {
    renames.iter().find(|rename| rename.new == name).map_or(name, |rename| &rename.old)
}

/// The name under which the snapshot's topic `name` is restored.
pub fn new_name<'a>(renames: &'a [Rename], name: &'a str) -> &'a str {
    renames.iter().find(|rename| rename.old == name).map_or(name, |rename| &rename.new)
}

/// The `given` renames, and those that keep the copies of retained MQTT messages with their topics.
pub fn with_retained_copies(manifest: &Manifest, given: &[Rename]) -> Vec<Rename> {
    let implied = given.iter().filter_map(|Rename { old, new }| {
        Some(Rename { old: retained_topic_of(old)?, new: retained_topic_of(new)? })
    });
    let implied = implied.filter(|Rename { old, .. }| {
        manifest.topics.contains_key(old) && given.iter().all(|rename| rename.old != *old)
    });
    given.iter().cloned().chain(implied).collect()
}

/// Renames all topics at once, so two of them can swap their names.
pub fn apply(manifest: &mut Manifest, renames: &[Rename]) -> Result<(), Failure> {
    let mut taken = Vec::new();
    for Rename { old, new } in renames {
        let mut topic = manifest.topics.remove(old).ok_or_else(|| {
            Failure::new(format!(
                "--rename {old}={new} refers to a topic that is not selected, or is already renamed"
            ))
        })?;
        // Under another name, the topic of the schema registry is an ordinary one.
        topic.settings.remove(REGISTRY_MARK);
        for part in ["key", "value"] {
            if topic
                .value(&format!("confluent.{part}.schema.validation"))
                .eq_ignore_ascii_case("true")
            {
                eprintln!(
                    "Note: {new} has schema validation of {part}s; if its subjects are named after {old}, register their schemas for the new name too."
                );
            }
        }
        taken.push((new, topic));
    }
    for (new, topic) in taken {
        if manifest.topics.insert(new.clone(), topic).is_some() {
            return Err(Failure::new(format!(
                "two topics would be restored as {new}; choose another name with --rename"
            )));
        }
    }
    let names = map_of(renames.iter().map(|rename| (&rename.old, &rename.new)));
    for position in manifest.groups.values_mut().flatten() {
        if let Some(new) = names.get(&position.topic) {
            position.topic.clone_from(new);
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::manifest::{Position, Topic};

    /// The ids of the topics `a` and `b` by their new names, and the topic of a position in `a`.
    fn renamed(renames: &[&str]) -> Result<String, String> {
        let topic = |id: &str| (id.to_owned(), Topic { id: id.to_owned(), ..Topic::default() });
        let position = Position {
            topic: "a".to_owned(),
            partition: 0,
            offset: 1,
            metadata: None,
            is_shared: false,
        };
        let groups = [("g".to_owned(), vec![position])].into();
        let mut manifest =
            Manifest { topics: ["a", "b"].map(topic).into(), groups, ..Manifest::default() };
        let renames: Result<Vec<_>, _> = renames.iter().map(|text| Rename::parse(text)).collect();
        apply(&mut manifest, &renames?).map_err(|failure| failure.message)?;
        let topics = manifest.topics.iter().map(|(name, topic)| format!("{name}:{} ", topic.id));
        Ok(String::from_iter(topics) + &manifest.groups["g"][0].topic)
    }

    #[test]
    fn topics_and_positions_get_their_new_names() {
        assert_eq!(renamed(&["a=c"]).unwrap(), "b:b c:a c");
        assert_eq!(renamed(&["a=b", "b=a"]).unwrap(), "a:b b:a b");
        for (renames, expected) in [
            (&["a=b"][..], "two topics"),
            (&["a=c", "b=c"], "two topics"),
            (&["a=c", "a=d"], "already renamed"),
            (&["x=c"], "not selected"),
            (&["a=__consumer_offsets"], "internal"),
            (&["a="], "OLD=NEW"),
        ] {
            assert!(renamed(renames).unwrap_err().contains(expected), "{renames:?}");
        }
    }
}

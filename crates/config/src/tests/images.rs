//! The variables and files of Apache's, Confluent's and Bitnami's images. The cases are in
//! `images.txt`.

use millrace_host::{Host, Tasks};

use super::*;
use crate::broker;

/// What a start comes to in a container with these variables and files.
pub(super) fn start(
    variables: &[(&str, &str)],
    files: &[(&str, &str)],
) -> Result<(Config, Vec<String>), ConfigError> {
    let root = tempfile::tempdir().expect("a directory");
    for (path, text) in files {
        let path = root.path().join(path);
        std::fs::create_dir_all(path.parent().expect("a folder")).expect("created");
        std::fs::write(path, text).expect("written");
    }
    let runtime = tokio::runtime::Builder::new_current_thread().build().expect("a runtime");
    let tasks = Tasks::on(runtime.handle().clone());
    let variables = variables.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
    let sources = Sources { environment: environment::read(variables), ..Sources::default() };
    Config::load(&sources.in_container(root.path(), &Host::real(tasks.clone(), tasks))?)
}

fn check(lines: &[&str]) {
    let all = |start: &'static str| lines.iter().filter_map(move |line| line.strip_prefix(start));
    let pairs = |start| all(start).map(|line| line.split_once('=').expect("NAME=VALUE"));
    let outcome = start(&Vec::from_iter(pairs("env ")), &Vec::from_iter(pairs("file /")));
    let (config, warnings) = match (outcome, all("ends ").next()) {
        (Ok(started), None) => started,
        (Err(why), Some(words)) if why.0.contains(words) => return,
        (outcome, _) => panic!("{:?}: {lines:#?}", outcome.map(|(_, warnings)| warnings)),
    };
    for (name, value) in pairs("has ") {
        assert_eq!(
            config.settings.value_by_name(name).unwrap_or_default(),
            value,
            "{name}: {lines:#?}"
        );
    }
    let are_expected = warnings.len() == all("warns ").count()
        && warnings.iter().zip(all("warns ")).all(|(warning, words)| warning.contains(words));
    assert!(are_expected, "{warnings:?}: {lines:#?}");
}

#[test]
fn variables_and_files_of_other_images_are_obeyed_or_reported() {
    let mut base = Vec::new();
    for case in include_str!("images.txt").split("\n\n").skip(1) {
        let own: Vec<&str> = case.lines().collect();
        if case.starts_with("## ") {
            check(&[base.clone(), own].concat());
        } else {
            check(&own);
            base = own
                .into_iter()
                .filter(|line| !line.starts_with("has ") && !line.starts_with("warns "))
                .collect();
        }
    }
}

#[test]
fn a_secret_may_have_a_byte_order_mark_and_a_line_end() {
    let variables = [("KAFKA_MILLRACE_HTTP_TOKEN_FILE", "/token")];
    let (config, _) = start(&variables, &[("token", "\u{feff}secret\r\n")]).expect("it starts");
    assert_eq!(config.settings.text(broker::MILLRACE_HTTP_TOKEN), "secret");
}

//! Rules about the tree that a machine can check: who may use whom, what a pure crate may not
//! touch, where the outside world may be touched at all, and how large things may grow. Each
//! failure says why the rule exists. Build scripts, tests and generated code are exempt.

mod arrows;
mod checkout;
mod circles;
mod layers;
mod manual;
mod one_build;
mod places;
mod reader;
mod rules;
mod seams;
mod secrets;
mod settings;
mod sizes;
mod source;
mod words;

use source::Tree;

/// Fails with every finding at once, so that one run shows all there is to mend.
fn expect_none(findings: Vec<String>) {
    assert!(findings.is_empty(), "{} finding(s):\n{}", findings.len(), findings.join("\n"));
}

#[test]
fn crates_use_only_what_the_architecture_allows() {
    expect_none(arrows::forbidden_arrows(Tree::of_this_workspace()));
}

#[test]
fn each_layer_of_the_server_uses_only_those_below() {
    expect_none(layers::broken(Tree::of_this_workspace()));
}

#[test]
fn pure_crates_list_no_runtime_and_no_randomness() {
    expect_none(arrows::impure_dependencies(Tree::of_this_workspace()));
}

#[test]
fn one_tls_provider_and_one_http_stack_are_linked() {
    expect_none(arrows::duplicate_stacks(&arrows::linked_packages()));
}

#[test]
fn only_host_names_rustls() {
    expect_none(arrows::tls_outside_host(Tree::of_this_workspace()));
}

#[test]
fn secrets_are_compared_in_constant_time() {
    expect_none(secrets::compared_openly(Tree::of_this_workspace()));
}

#[test]
fn pure_crates_name_no_clock_and_do_no_io() {
    expect_none(seams::impure_sources(Tree::of_this_workspace()));
}

#[test]
fn only_host_touches_clock_network_disk_threads_and_chance() {
    expect_none(seams::unseamed_sources(Tree::of_this_workspace()));
}

#[test]
fn handlers_and_queues_do_not_know_where_records_lie() {
    expect_none(seams::places_of_records(Tree::of_this_workspace()));
}

#[test]
fn every_assertion_is_checked_by_some_build() {
    expect_none(seams::idle_assertions(Tree::of_this_workspace()));
}

#[test]
fn every_select_is_biased() {
    expect_none(seams::unbiased_selects(Tree::of_this_workspace()));
}

#[test]
fn every_file_says_what_it_is_for() {
    expect_none(sizes::files_without_purpose(Tree::of_this_workspace()));
}

#[test]
fn a_function_fits_on_a_screen() {
    expect_none(sizes::long_functions(Tree::of_this_workspace()));
}

#[test]
fn a_file_can_be_read_in_one_go() {
    expect_none(sizes::long_files(Tree::of_this_workspace()));
}

#[test]
fn modules_are_files_beside_their_folder() {
    expect_none(sizes::mod_files(Tree::of_this_workspace()));
}

#[test]
fn circles_of_modules_only_shrink() {
    expect_none(circles::too_many(Tree::of_this_workspace()));
}

#[test]
fn vague_words_only_become_fewer() {
    expect_none(words::too_many(Tree::of_this_workspace()));
}

#[test]
fn the_effect_of_each_setting_is_what_the_code_does() {
    expect_none(settings::misstated(Tree::of_this_workspace(), settings::TABLE));
}

#[test]
fn commands_of_the_manual_are_run_or_say_why_not() {
    expect_none(manual::unmarked_blocks(Tree::of_this_workspace()));
}

#[test]
fn links_lead_somewhere_and_the_index_has_every_page() {
    let exists = |path: &std::path::Path| source::top().join(path).exists();
    expect_none(manual::broken_links(Tree::of_this_workspace(), exists));
}

#[test]
fn cited_rules_are_defined() {
    expect_none(rules::undefined(Tree::of_this_workspace()));
}

#[test]
fn each_place_of_records_names_its_tests() {
    expect_none(places::unproven(Tree::of_this_workspace()));
}

#[test]
fn closure_arguments_say_what_they_are() {
    expect_none(reader::unnamed_arguments(Tree::of_this_workspace()));
}

#[test]
fn each_value_has_its_own_let() {
    expect_none(reader::packed_lets(Tree::of_this_workspace()));
}

#[test]
fn each_value_has_its_own_argument() {
    expect_none(reader::packed_arguments(Tree::of_this_workspace()));
}

#[test]
fn a_planted_bug_is_no_term_of_a_real_condition() {
    expect_none(reader::planted_terms(Tree::of_this_workspace()));
}

mod the_rules_themselves {
    //! A rule that never fires is no rule: each is shown a small tree that breaks it.

    use super::*;

    fn tree(path: &str, text: &str) -> Tree {
        Tree::of_texts(&[(path, text)])
    }

    #[test]
    fn an_arrow_against_the_table_is_found() {
        let manifest = "[dependencies]\nmillrace-metadata.workspace = true\n";
        let found = arrows::forbidden_arrows(&tree("crates/replication/Cargo.toml", manifest));
        assert_eq!(found.len(), 1, "{found:?}");
        let allowed = "[dependencies]\nmillrace-model.workspace = true\n\
                       [dev-dependencies]\nmillrace-metadata.workspace = true\n";
        assert!(
            arrows::forbidden_arrows(&tree("crates/replication/Cargo.toml", allowed)).is_empty()
        );
    }

    #[test]
    fn tokio_in_a_pure_crate_is_found() {
        let manifest = "[dependencies]\ntokio-util = { version = \"1\" }\n";
        assert_eq!(
            arrows::impure_dependencies(&tree("crates/metadata/Cargo.toml", manifest)).len(),
            1
        );
    }

    #[test]
    fn a_second_stack_and_rustls_outside_host_are_found() {
        assert!(arrows::duplicate_stacks("h2 v1\nh2 v1 (*)\nringbuf v1\n").is_empty());
        assert_eq!(arrows::duplicate_stacks("h2 v1\nh2 v2\nring v1\n").len(), 2);
        let manifest = "[dependencies]\ntokio-rustls.workspace = true\n";
        assert_eq!(arrows::tls_outside_host(&tree("crates/rpc/Cargo.toml", manifest)).len(), 1);
        assert!(arrows::tls_outside_host(&tree("crates/host/Cargo.toml", manifest)).is_empty());
    }

    #[test]
    fn a_comparison_of_an_exposed_secret_is_found() {
        let found = |code| secrets::compared_openly(&tree("crates/security/src/a.rs", code)).len();
        assert_eq!(found("key.expose().as_bytes() == sent"), 1);
        assert_eq!(found("sent != self.key.expose() || sent.eq(key.expose())"), 2);
        assert_eq!(found("let open = key.expose(); sent == open"), 1);
        assert_eq!(found("hash(key.expose()) == stored && 8 == key.expose().len()"), 0);
    }

    #[test]
    fn a_clock_is_found_in_code_and_not_in_words() {
        let code = "//! x\nfn f() { let now = std::time::Instant::now(); }\n";
        assert!(!seams::impure_sources(&tree("crates/model/src/a.rs", code)).is_empty());
        assert_eq!(seams::unseamed_sources(&tree("crates/storage/src/a.rs", code)).len(), 1);
        let words = "//! never Instant::now\nconst S: &str = \"SystemTime\"; // std::fs\n\
                     #[cfg(test)]\nmod tests { fn f() { std::fs::read(\"x\"); } }\n";
        assert!(seams::impure_sources(&tree("crates/model/src/a.rs", words)).is_empty());
        assert!(seams::unseamed_sources(&tree("crates/storage/src/a.rs", words)).is_empty());
    }

    #[test]
    fn a_handler_that_asks_a_row_or_a_pointer_is_found() {
        let code = "fn f() { replicas.dormant(id);\n image.tier(id);\n report.add_tier(x); }";
        let found = |path| seams::places_of_records(&tree(path, code)).len();
        assert_eq!(found("crates/server/src/api/fetch.rs"), 2);
        assert_eq!(found("crates/partition/src/partition.rs"), 0);
    }

    #[test]
    fn a_debug_assertion_is_found() {
        let found = |code| seams::idle_assertions(&tree("crates/storage/src/a.rs", code)).len();
        assert_eq!(found("debug_assert!(a);\ndebug_assert_eq!(a, b);"), 2);
        assert_eq!(found("dev_assert!(a); assert_eq!(a, b);"), 0);
    }

    #[test]
    fn an_unbiased_select_is_found() {
        let bad = "//! x\nasync fn f() { tokio::select! { _ = a() => {} } }\n";
        assert_eq!(seams::unbiased_selects(&tree("crates/server/src/a.rs", bad)).len(), 1);
        let good = "//! x\nasync fn f() { tokio::select! {\n biased;\n _ = a() => {} } }\n";
        assert!(seams::unbiased_selects(&tree("crates/server/src/a.rs", good)).is_empty());
    }

    #[test]
    fn a_function_of_seventy_one_lines_is_found() {
        let text = |lines| format!("//! x\nfn f() {{\n{}}}\n", "    g();\n".repeat(lines));
        assert!(sizes::long_functions(&tree("crates/model/src/a.rs", &text(70))).is_empty());
        assert_eq!(sizes::long_functions(&tree("crates/model/src/a.rs", &text(71))).len(), 1);
    }

    #[test]
    fn a_file_is_measured_without_its_tests() {
        let text = |lines| {
            format!(
                "//! x\n{}#[cfg(test)]\nmod tests {{\n{}}}\n",
                "const A: u8 = 1;\n".repeat(lines),
                "const B: u8 = 1;\n".repeat(500)
            )
        };
        assert!(sizes::long_files(&tree("crates/model/src/a.rs", &text(599))).is_empty());
        assert_eq!(sizes::long_files(&tree("crates/model/src/a.rs", &text(600))).len(), 1);
    }

    #[test]
    fn modules_that_need_each_other_are_found() {
        let found = |a: &str, b: &str, c: &str| {
            let tree = Tree::of_texts(&[
                (
                    "crates/model/src/lib.rs",
                    "//! x\nmod a; mod b; mod c;\npub use c::{Thing, Other};\n",
                ),
                ("crates/model/src/a.rs", a),
                ("crates/model/src/b/part.rs", b),
                ("crates/model/src/c.rs", c),
            ]);
            circles::exceeding(&tree, &[("model", 0)]).len()
        };
        assert_eq!(found("use crate::{b::x, c};", "use crate::Thing;", "use std::fmt;"), 0);
        assert_eq!(found("use crate::b;", "use super::super::a::x;", ""), 1, "two modules");
        assert_eq!(found("use super::b;", "use crate::{Thing};", "fn f() { crate::a::g() }"), 1);
        assert_eq!(found("use crate::b;", "// crate::a\n", "use crate::c::Thing;"), 0);
    }

    #[test]
    fn a_vague_word_is_found_in_comments_texts_and_names() {
        let found = |text: &str| words::exceeding(&tree("crates/model/src/a.rs", text), &[]).len();
        assert_eq!(found("//! Nobody waits.\n"), 1);
        assert_eq!(found("//! x\nfn nobody_waits() {}\n"), 1);
        assert_eq!(found("//! The client waits.\n"), 0);
    }

    #[test]
    fn an_unmarked_block_is_found() {
        let found = |text: &str| manual::unmarked_blocks(&tree("docs/a.md", text)).len();
        for info in ["", "sh", "bash", "sh not-run=\"\""] {
            assert_eq!(found(&format!("```{info}\nls\n```\n")), 1, "{info}");
        }
        assert_eq!(found("Run:\n\n    ls\n"), 1);
        assert_eq!(found("```sh run=tour\n    ls\n```\n```sh not-run=\"slow\"\nls\n```\n"), 0);
    }

    #[test]
    fn a_broken_link_and_an_unlisted_page_are_found() {
        let found = |index: &str| {
            let pages = [
                ("docs/README.md", index),
                ("docs/a/b.md", "## Kafka's tools\n[up](../README.md)"),
            ];
            manual::broken_links(&Tree::of_texts(&pages), |_| false).len()
        };
        assert_eq!(found("[b](a/b.md#kafkas-tools)"), 0);
        assert_eq!(found("[b](a/b.md#tools) [c](a/c.md)"), 2);
        assert_eq!(found(""), 1);
    }

    #[test]
    fn a_cited_rule_without_a_definition_is_found() {
        let found = |text: &str| {
            let lists = [
                (rules::LISTS[0].1, "2. Leaders append.\n10. Followers obey.\n"),
                (rules::LISTS[3].1, "3. Upload.\n"),
            ];
            let tree = Tree::of_texts(&[("crates/a/src/a.rs", text), lists[0], lists[1]]);
            rules::undefined(&tree).len()
        };
        assert_eq!(found("//! As REPL-2 says, 7 times (REPL-10, TIER-3 and KIP-4).\n"), 0);
        assert_eq!(found("//! REPL-3 to REPL-10, and TIER-2.\n"), 2);
        assert_eq!(found("//! It has no list (rule\n//! 2).\n"), 1);
    }

    #[test]
    fn an_empty_cell_and_a_missing_test_are_found() {
        let found = |row: &str| {
            let map = format!("{}\n\n| place | a | b |\n|---|---|---|\n{row}\n", places::HEADING);
            let code = "#[test]\nfn it_holds() {}\nfn helper() {}\n";
            places::unproven(&Tree::of_texts(&[(places::MAP, map.as_str()), ("tests/a.rs", code)]))
                .len()
        };
        assert_eq!(found("| log | `retention.ms`: `it_holds` | only in memory |"), 0);
        assert_eq!(found("| log | `it_holds`, `is_gone` | `helper` |"), 2);
        assert_eq!(found("| log | |"), 2);
        assert_eq!(places::unproven(&tree(places::MAP, "no table")).len(), 1);
    }

    #[test]
    fn an_argument_named_it_or_of_is_found() {
        let found = |code: &str| reader::unnamed_arguments(&tree("tests/a.rs", code)).len();
        assert_eq!(found("a.map(|it| it.b).map(move |(c, of): D| c)"), 2);
        assert_eq!(found("a.map(|item| Tree::of(item)).or_else(|| B::of(c)) // (|it| it)"), 0);
    }

    #[test]
    fn a_let_of_several_values_is_found() {
        let found = |code: &str| reader::packed_lets(&tree("tests/a.rs", code)).len();
        assert_eq!(found("let (a, b) = (f(x, y), z);"), 1);
        assert_eq!(found("let (Some(a), Some(b)) = (x, y) else { return };"), 0);
        assert_eq!(found("if let (1, b) = (x, y) { (a, b) = (b, a); } let (c, d) = f(x, y);"), 0);
    }

    #[test]
    fn an_argument_of_several_values_is_found() {
        let found = |code: &str| reader::packed_arguments(&tree("tests/a.rs", code)).len();
        assert_eq!(found("fn f(a: A, (node, log): (&Node, &Log)) {}"), 1);
        assert_eq!(found("fn f((topic, index): &TopicPartition) { g(|(a, b): (A, B)| a) }"), 0);
    }

    #[test]
    fn a_planted_bug_in_a_real_condition_is_found() {
        let found = |code: &str| reader::planted_terms(&tree("tests/a.rs", code)).len();
        assert_eq!(found("if real && !Planted::A.is_here() {}"), 1);
        assert_eq!(found("if Planted::A.is_here() || real {}"), 1);
        assert_eq!(found("if Planted::A.is_here() && when || real {}"), 1);
        assert_eq!(found("if Planted::A.is_here() && when {} real |= Planted::B.is_here();"), 0);
    }

    #[test]
    fn a_file_without_a_purpose_is_found() {
        assert_eq!(
            sizes::files_without_purpose(&tree("crates/model/src/a.rs", "use x;\n")).len(),
            1
        );
    }
}

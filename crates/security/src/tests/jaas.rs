//! JAAS strings and files as people write them.

use crate::{JaasEntry, JaasFile, LoginModule, jaas_file_path};

fn with_classes(text: &str) -> String {
    text.replace("PLAIN", LoginModule::Plain.class()).replace("SCRAM", LoginModule::Scram.class())
}

#[test]
fn quotes_escapes_and_comments_are_those_of_java() {
    let text = r#"PLAIN /* c="d" */ REQUIRED a = "x;\"\\//\t\101\477" // e="f"
        user_b-c.d='it"s' "user_é@x"="" on=true;"#;
    let entry = JaasEntry::parse(&with_classes(text)).unwrap();
    let expected =
        [("a", "x;\"\\//\tA'7"), ("on", "true"), ("user_b-c.d", "it\"s"), ("user_é@x", "")];
    assert_eq!(Vec::from_iter(entry.options()), expected);
    assert!(!format!("{entry:?}").contains("true"));
    for (end, _) in text.char_indices() {
        JaasEntry::parse(&with_classes(&text[..end])).unwrap_err();
    }
}

/// CVE-2023-25194, CVE-2025-27818, CVE-2025-27819.
#[test]
fn mistakes_and_other_modules_are_refused_without_a_value() {
    for (text, expected) in [
        (
            "com.sun.security.auth.module.JndiLoginModule required a=hunter;",
            "JndiLoginModule is not",
        ),
        ("com.sun.security.auth.module.LdapLoginModule required;", "LdapLoginModule is not"),
        ("PLAIN required; other.Module required;", "nothing after the first"),
        ("PLAIN password=hunter;", "'required'"),
        ("PLAIN required password=hunter", "closing ';'"),
        ("PLAIN required password=my hunter;", "'='"),
        ("PLAIN required\n password=\"hunter;", "quote for the string at line 2, column 11"),
        ("hunter", "'required'"),
        ("PLAIN\u{a0}required password=hunter;", "a no-break space"),
        ("PLAIN required\n a=\"b\"\u{a0};", "invisible character stands at line 2, column 7"),
        ("PLAIN required\u{a0}password=hunter;", "a no-break space"),
    ] {
        let error = JaasEntry::parse(&with_classes(text)).unwrap_err().0;
        assert!(error.contains(expected) && !error.contains("hunter"), "{error}");
    }
}

#[test]
fn a_listener_takes_its_own_section_or_the_general_one() {
    let text =
        "// users\r\nKafkaServer {\r\n SCRAM required a=1;\r\n PLAIN required a=2;\r\n};\r\n\
                own.KafkaServer { PLAIN required a=3; }; KafkaClient { PLAIN required a=4; };
                Client { org.apache.zookeeper.server.auth.DigestLoginModule required; };
                foreign.KafkaServer { PLAIN required; my.Module optional; };
                java.KafkaServer { PLAIN required user_a=\"${password}\"; };";
    let file = JaasFile::parse(&with_classes(text)).unwrap();
    let plain = |listener| file.server_entry(listener, LoginModule::Plain);
    assert_eq!(plain("ANY").unwrap().unwrap().option("a"), Some("2"));
    assert_eq!(plain("OWN").unwrap().unwrap().option("a"), Some("3"));
    assert_eq!(file.server_entry("OWN", LoginModule::Scram), Ok(None));
    assert_eq!(file.client_entry(LoginModule::Plain).unwrap().unwrap().option("a"), Some("4"));
    assert!(plain("FOREIGN").unwrap_err().0.contains("my.Module"));
    assert!(plain("JAVA").unwrap_err().0.contains("system property"));
    JaasFile::parse("A {}; A {};").unwrap_err();
}

#[test]
fn the_file_is_found_among_other_options() {
    for options in ["-Xmx1g D=/a -ea", "D=/b D==/a", "\"D=file:/a\""] {
        let options = options.replace('D', "-Djava.security.auth.login.config");
        assert_eq!(jaas_file_path(&options), Some("/a"), "{options}");
    }
    assert_eq!(jaas_file_path("-Xmx1g"), None);
}

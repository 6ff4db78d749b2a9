//! Certificates and key stores, made as operators make them: by `openssl` and `keytool`.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use tempfile::TempDir;

use crate::Properties;
use crate::process::output_within;

/// The password of every JKS and PKCS12 store.
pub const PASSWORD: &str = "store-password";

const NEW_KEY: &str = "-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes";

/// How keys and certificates are handed to a node or a Java client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Store {
    /// A PEM file.
    Pem,
    /// PEM as the value of a property.
    Inline,
    /// A PKCS12 file. A trust store of this type needs `keytool`.
    Pkcs12,
    /// A JKS file. Needs `keytool`.
    Jks,
}

/// A certificate authority. Its folder holds all that it issues, and is removed when it is dropped.
pub struct Authority {
    folder: TempDir,
}

/// A key with its certificate, in the folder of the [`Authority`].
pub struct Identity {
    folder: PathBuf,
    name: String,
}

impl Authority {
    /// A new authority with the subject `CN=name`.
    pub fn new(name: &str) -> Authority {
        let folder = tempfile::tempdir().expect("a temporary folder");
        let request = format!("openssl req -x509 {NEW_KEY} -keyout ca.key -out ca.crt -days 365");
        run(folder.path(), &request, &["-subj", &format!("/CN={name}")]);
        let names = "subjectAltName=DNS:localhost,IP:127.0.0.1\n";
        fs::write(folder.path().join("extensions"), names).expect("the folder is ours");
        Authority { folder }
    }

    /// The folder with the authority's files.
    pub fn folder(&self) -> &Path {
        self.folder.path()
    }

    /// The authority's own certificate, as PEM.
    pub fn certificate(&self) -> PathBuf {
        self.folder().join("ca.crt")
    }

    /// A certificate for `CN=name`, good for clients and for servers at localhost and 127.0.0.1.
    /// The name is one word.
    pub fn issue(&self, name: &str) -> Identity {
        self.issue_for(name, &format!("/CN={name}"), 365)
    }

    /// A certificate for a subject such as `/O=Shop/CN=alice`; `name` only names the files. With
    /// 0 days the certificate expires within a second.
    pub fn issue_for(&self, name: &str, subject: &str, days: u32) -> Identity {
        let request = format!("openssl req {NEW_KEY} -keyout {name}.key -out {name}.csr");
        run(self.folder(), &request, &["-subj", subject]);
        let sign = format!(
            "openssl x509 -req -in {name}.csr -CA ca.crt -CAkey ca.key -CAcreateserial \
             -days {days} -extfile extensions -out {name}.crt"
        );
        run(self.folder(), &sign, &[]);
        Identity { folder: self.folder().to_owned(), name: name.to_owned() }
    }

    /// The `ssl.truststore.*` properties that trust this authority.
    pub fn trust_store(&self, store: Store) -> Properties {
        let properties = Properties::new().with("ssl.truststore.type", store.type_name());
        match store {
            Store::Pem => properties.with("ssl.truststore.location", self.certificate().display()),
            Store::Inline => {
                properties.with("ssl.truststore.certificates", inline(&self.certificate()))
            }
            Store::Pkcs12 | Store::Jks => {
                let kind = store.type_name();
                let import = format!(
                    "keytool -importcert -noprompt -file ca.crt -storetype {kind} \
                     -storepass {PASSWORD} -keystore"
                );
                let file = make(self.folder(), &import, &format!("ca.{kind}"));
                properties
                    .with("ssl.truststore.location", file.display())
                    .with("ssl.truststore.password", PASSWORD)
            }
        }
    }
}

impl Identity {
    /// The certificate, as PEM.
    pub fn certificate(&self) -> PathBuf {
        self.folder.join(format!("{}.crt", self.name))
    }

    /// The key, as PEM without a password.
    pub fn key(&self) -> PathBuf {
        self.folder.join(format!("{}.key", self.name))
    }

    /// The `ssl.keystore.*` properties that present this identity.
    pub fn key_store(&self, store: Store) -> Properties {
        let properties = Properties::new().with("ssl.keystore.type", store.type_name());
        let location = "ssl.keystore.location";
        match store {
            Store::Inline => properties
                .with("ssl.keystore.key", inline(&self.key()))
                .with("ssl.keystore.certificate.chain", inline(&self.certificate())),
            Store::Pem => properties.with(location, self.file(store).display()),
            Store::Pkcs12 | Store::Jks => properties
                .with(location, self.file(store).display())
                .with("ssl.keystore.password", PASSWORD),
        }
    }

    /// One file with the key and the certificate.
    pub fn file(&self, store: Store) -> PathBuf {
        let name = &self.name;
        let command = match store {
            Store::Pem | Store::Inline => {
                let file = self.folder.join(format!("{name}.pem"));
                if !file.exists() {
                    let both = read(&self.key()) + &read(&self.certificate());
                    fs::write(&file, both).expect("the folder is ours");
                }
                return file;
            }
            Store::Pkcs12 => format!(
                "openssl pkcs12 -export -inkey {name}.key -in {name}.crt -certfile ca.crt \
                 -name {name} -passout pass:{PASSWORD} -out"
            ),
            Store::Jks => {
                self.file(Store::Pkcs12);
                format!(
                    "keytool -importkeystore -srckeystore {name}.PKCS12 -srcstorepass {PASSWORD} \
                     -deststoretype JKS -deststorepass {PASSWORD} -destkeystore"
                )
            }
        };
        make(&self.folder, &command, &format!("{name}.{}", store.type_name()))
    }
}

impl Store {
    fn type_name(self) -> &'static str {
        match self {
            Store::Pem | Store::Inline => "PEM",
            Store::Pkcs12 => "PKCS12",
            Store::Jks => "JKS",
        }
    }
}

/// Runs a command that ends with the name of the file that it writes, unless the file exists.
fn make(folder: &Path, command: &str, file: &str) -> PathBuf {
    let path = folder.join(file);
    if !path.exists() {
        run(folder, command, &[file]);
    }
    path
}

/// Runs the words of `line`, followed by arguments that may hold spaces.
fn run(folder: &Path, line: &str, arguments: &[&str]) {
    let mut words = line.split_whitespace();
    let mut command = Command::new(words.next().expect("the line names a program"));
    command.args(words).args(arguments).current_dir(folder);
    command.env("JAVA_TOOL_OPTIONS", "-XX:+UseSerialGC -XX:TieredStopAtLevel=1");
    let output = output_within(command, Duration::from_secs(60));
    let said = [output.stdout, output.stderr].concat();
    assert!(output.status.success(), "{line}: {}", String::from_utf8_lossy(&said));
}

/// PEM as Kafka's documentation writes it into a properties file: with continued lines.
fn inline(file: &Path) -> String {
    read(file).trim_end().replace('\n', " \\\n  ")
}

fn read(file: &Path) -> String {
    fs::read_to_string(file).unwrap_or_else(|error| panic!("{}: {error}", file.display()))
}

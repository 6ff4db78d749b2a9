//! Issues signed tokens for OAUTHBEARER (RFC 7519, RS256). `openssl` does the cryptography.

use std::fs;
use std::process::Command;
use std::time::{Duration, UNIX_EPOCH};

use millrace_testkit::process::output_within;
use tempfile::TempDir;

use crate::golden::base64;

/// The `iss` of every token.
pub const NAME: &str = "test-issuer";

/// A key, with a folder for its key set and its tokens.
pub struct Issuer(TempDir);

impl Issuer {
    /// An issuer with a new key. All issuers use the same name and key id.
    pub fn new() -> Issuer {
        let issuer = Issuer(tempfile::tempdir().expect("a temporary folder"));
        issuer.openssl("genrsa -out key.pem 2048");
        issuer
    }

    /// The `file:` URL of the key set (RFC 7517).
    pub fn key_set(&self) -> String {
        let key = self.openssl("rsa -in key.pem -RSAPublicKey_out -outform DER");
        // The modulus follows the headers of a SEQUENCE and an INTEGER, and a zero.
        let modulus = url_safe(&key[9..][..256]);
        let key = format!(r#""kty":"RSA","alg":"RS256","kid":"1","e":"AQAB","n":"{modulus}""#);
        self.write("keys.json", &format!(r#"{{"keys":[{{{key}}}]}}"#))
    }

    /// The `file:` URL of a token that is good for an hour.
    pub fn token(&self, subject: &str, audience: &str) -> String {
        let now = UNIX_EPOCH.elapsed().expect("it is after 1970").as_secs();
        let end = now + 3600;
        let claims = format!(
            r#"{{"iss":"{NAME}","sub":"{subject}","aud":"{audience}","iat":{now},"exp":{end}}}"#
        );
        let signed = [br#"{"alg":"RS256","kid":"1"}"#, claims.as_bytes()].map(url_safe).join(".");
        self.write("signed", &signed);
        let signature = url_safe(&self.openssl("dgst -sha256 -sign key.pem signed"));
        self.write(&format!("{subject}-{audience}.jwt"), &format!("{signed}.{signature}"))
    }

    fn write(&self, name: &str, text: &str) -> String {
        let file = self.0.path().join(name);
        fs::write(&file, text).expect("the folder is ours");
        format!("file:{}", file.display())
    }

    fn openssl(&self, arguments: &str) -> Vec<u8> {
        let mut command = Command::new("openssl");
        command.args(arguments.split(' ')).current_dir(self.0.path());
        let output = output_within(command, Duration::from_secs(60));
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        output.stdout
    }
}

fn url_safe(bytes: &[u8]) -> String {
    base64::encode(bytes).replace('+', "-").replace('/', "_").replace('=', "")
}

//! Lists the files of `web/` that the binary embeds.

use std::path::{Path, PathBuf};
use std::{env, fs, io};

fn main() -> io::Result<()> {
    println!("cargo::rerun-if-changed=web");
    let mut files = Vec::new();
    collect(Path::new("web"), &mut files)?;
    files.sort();
    let out = PathBuf::from(env::var_os("OUT_DIR").expect("cargo sets OUT_DIR"));
    fs::write(out.join("files.rs"), format!("&[{}]", files.join(",\n")))
}

/// Adds a tuple of URL path, media type and content for each file that a browser loads.
fn collect(folder: &Path, files: &mut Vec<String>) -> io::Result<()> {
    for entry in fs::read_dir(folder)? {
        let path = entry?.path();
        if path.is_dir() && path.starts_with("web/assets") {
            collect(&path, files)?;
        }
        let media_type = match path.extension().and_then(|ending| ending.to_str()) {
            Some("html") => "text/html; charset=utf-8",
            Some("js") => "text/javascript; charset=utf-8",
            Some("css") => "text/css; charset=utf-8",
            Some("svg") => "image/svg+xml",
            _ => continue,
        };
        let url = &path.to_string_lossy()["web".len()..];
        let place = format!(r#"concat!(env!("CARGO_MANIFEST_DIR"), "/web", {url:?})"#);
        files.push(format!("({url:?}, {media_type:?}, include_bytes!({place}))"));
    }
    Ok(())
}

//! Starts the image with Testcontainers for Rust.

use std::process::Command;

use testcontainers_modules::kafka::apache::{KAFKA_PORT, Kafka};
use testcontainers_modules::testcontainers::ImageExt;
use testcontainers_modules::testcontainers::runners::SyncRunner;

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let kafka = Kafka::default().with_name(std::env::var("IMAGE")?).with_tag("latest").start()?;
    let address = format!("127.0.0.1:{}", kafka.get_host_port_ipv4(KAFKA_PORT)?);
    assert!(Command::new("../carry-record").arg(address).status()?.success());
    Ok(())
}

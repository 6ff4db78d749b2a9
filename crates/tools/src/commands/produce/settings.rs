//! How the console producer writes, from its options and its producer properties (Kafka class
//! `ConsoleProducerOptions`). An option wins over a property.

use millrace_client::ProducerOptions;
use millrace_command_support::failure::Failure;
use millrace_command_support::properties::GivenProperties;

use super::ProduceArgs;
use crate::client_options;

/// Takes the producer properties that have an effect out of `given`, and returns the options.
pub(super) fn producer_options(
    args: &ProduceArgs,
    given: &mut GivenProperties,
) -> Result<ProducerOptions, Failure> {
    for (name, option) in [("acks", &args.acks), ("compression.type", &args.compression_codec)] {
        option.iter().for_each(|value| given.set(name, value));
    }
    for (name, option) in [
        ("batch.size", args.max_partition_memory_bytes.or(args.batch_size)),
        ("buffer.memory", args.max_memory_bytes),
        ("linger.ms", args.timeout),
        ("request.timeout.ms", args.request_timeout_ms),
        ("retries", args.message_send_max_retries),
    ] {
        option.iter().for_each(|value| given.set(name, value));
    }
    client_options::producer_options(given)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use millrace_client::{Acks, Compression};

    use super::*;
    use millrace_command_support::arguments::parse_args;

    fn options(options: &str) -> Result<ProducerOptions, String> {
        let args: ProduceArgs = parse_args(&format!("--topic t {options}"));
        let mut given = GivenProperties::default().with_arguments(&args.producer_property);
        producer_options(&args, &mut given).map_err(|failure| failure.message)
    }

    #[test]
    fn minus_one_stands_for_all_replicas_in_sync() {
        for line in [
            "",
            "--request-required-acks -1",
            "--request-required-acks=-1",
            "--acks all",
            "--producer-property acks=-1",
            "--command-property acks=all",
        ] {
            assert_eq!(options(line).map(|options| options.acks), Ok(Acks::All), "{line}");
        }
        assert_eq!(
            options("--acks -2").unwrap_err(),
            "Invalid value -2 for configuration acks: String must be one of: all, -1, 0, 1"
        );
    }

    #[test]
    fn an_option_wins_over_a_property() {
        let options = options(
            "--compression-codec zstd --timeout 7 --producer-property compression.type=lz4 \
             --producer-property linger.ms=9 --producer-property batch.size=100",
        );
        let options = options.unwrap();
        assert_eq!(options.compression, Compression::Zstd);
        assert_eq!((options.linger, options.batch_bytes), (Duration::from_millis(7), 100));
    }
}

//! Compression of record batches, with output that is bounded whatever the input claims.

mod blocks;
mod lz4;
mod snappy;

use std::io::{self, BufRead, BufReader, Read, Write};

use millrace_model::limits::{
    MAX_DECOMPRESSED_BATCH_BYTES, MAX_DECOMPRESSION_RATIO, MIN_DECOMPRESSION_BYTES,
};

use blocks::BlockReader;
pub(crate) use lz4::repaired as repaired_lz4;

/// The largest window of a zstd frame (128 MiB): the default of zstd, and so of Kafka.
const ZSTD_WINDOW_LOG_MAX: u32 = 27;

/// Bytes that gzip and zstd unpack at once: few enough for the processor's cache.
const UNPACKED_CHUNK_BYTES: usize = 16 * 1024;

/// The codec of a batch's records.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[repr(u8)]
pub enum Compression {
    /// No compression.
    #[default]
    None = 0,
    /// RFC 1952.
    Gzip = 1,
    /// Snappy blocks in the framing of xerial's Java library.
    Snappy = 2,
    /// LZ4 frames.
    Lz4 = 3,
    /// Zstandard (KIP-110).
    Zstd = 4,
}

/// Why compression or decompression failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CompressionError {
    /// The batch's attributes name an unknown codec.
    #[error("unknown compression type id: {0}")]
    Unknown(u8),
    /// The codec's library cannot read the bytes.
    #[error("the {codec} data is corrupt: {why}")]
    Corrupt {
        /// The codec's name.
        codec: &'static str,
        /// The error of the codec's library.
        why: String,
    },
    /// The output exceeds its limit.
    #[error("the data unpacks to more than {0} bytes")]
    TooLarge(usize),
}

impl Compression {
    /// Every codec, in the order of the ids.
    const ALL: [Self; 5] = [Self::None, Self::Gzip, Self::Snappy, Self::Lz4, Self::Zstd];

    /// The codec of a number in batch attributes.
    ///
    /// # Errors
    /// If the number is unknown.
    pub fn from_id(id: u8) -> Result<Compression, CompressionError> {
        Compression::ALL.get(usize::from(id)).copied().ok_or(CompressionError::Unknown(id))
    }

    /// The codec of this name, as `compression.type` writes it.
    pub fn from_name(name: &str) -> Option<Compression> {
        Compression::ALL.into_iter().find(|codec| codec.name() == name)
    }

    /// The number in batch attributes.
    pub const fn id(self) -> u8 {
        self as u8
    }

    /// The name, as `compression.type` writes it.
    pub const fn name(self) -> &'static str {
        match self {
            Compression::None => "none",
            Compression::Gzip => "gzip",
            Compression::Snappy => "snappy",
            Compression::Lz4 => "lz4",
            Compression::Zstd => "zstd",
        }
    }
}

impl CompressionError {
    pub(crate) fn corrupt(codec: Compression, why: impl std::fmt::Display) -> CompressionError {
        CompressionError::Corrupt { codec: codec.name(), why: why.to_string() }
    }
}

/// The most bytes that an input of this size may unpack to.
pub fn output_limit(input_bytes: usize) -> usize {
    input_bytes
        .saturating_mul(MAX_DECOMPRESSION_RATIO)
        .clamp(MIN_DECOMPRESSION_BYTES, MAX_DECOMPRESSED_BATCH_BYTES)
}

/// Compresses `input` at the codec's default level.
///
/// # Errors
/// If the codec's library fails, which happens only without memory.
pub fn compress(codec: Compression, input: &[u8]) -> Result<Vec<u8>, CompressionError> {
    compress_at(codec, None, input)
}

/// Compresses `input` at this level. Gzip has levels from 1 to 9 and zstd from -131072 to 22; the
/// other codecs ignore the level.
///
/// # Errors
/// If the codec's library fails, which happens only without memory.
pub fn compress_at(
    codec: Compression,
    level: Option<i32>,
    input: &[u8],
) -> Result<Vec<u8>, CompressionError> {
    let packed = match codec {
        Compression::None => Ok(input.to_vec()),
        Compression::Gzip => {
            let level = level.and_then(|level| u32::try_from(level).ok());
            let level = level.map_or_else(Default::default, flate2::Compression::new);
            let mut encoder = flate2::write::GzEncoder::new(Vec::new(), level);
            encoder.write_all(input).and_then(|()| encoder.finish())
        }
        Compression::Snappy => snappy::compress(input),
        Compression::Lz4 => lz4::compress(input),
        Compression::Zstd => {
            let level = level.unwrap_or(zstd::DEFAULT_COMPRESSION_LEVEL);
            zstd::stream::encode_all(input, level)
        }
    };
    packed.map_err(|error| CompressionError::corrupt(codec, error))
}

/// Decompresses `input` into at most `limit` bytes. Memory grows with the actual output, whatever
/// size the input announces.
///
/// # Errors
/// If the data is corrupt or there would be more than `limit` bytes.
pub fn decompress_bounded(
    codec: Compression,
    input: &[u8],
    limit: usize,
) -> Result<Vec<u8>, CompressionError> {
    let mut output = Vec::new();
    Unpacker::new(codec, input)
        .and_then(|unpacker| {
            unpacker.take((limit as u64).saturating_add(1)).read_to_end(&mut output)
        })
        .map_err(|error| CompressionError::corrupt(codec, error))?;
    if output.len() > limit {
        return Err(CompressionError::TooLarge(limit));
    }
    Ok(output)
}

/// Decompresses piece by piece, in memory that does not grow with the output.
pub(crate) enum Unpacker<'a> {
    None(&'a [u8]),
    Gzip(Box<BufReader<flate2::bufread::MultiGzDecoder<&'a [u8]>>>),
    Snappy(BlockReader<snappy::Stream<'a>>),
    Lz4(BlockReader<lz4::Frame<'a>>),
    Zstd(BufReader<zstd::stream::read::Decoder<'static, &'a [u8]>>),
}

impl<'a> Unpacker<'a> {
    pub(crate) fn new(codec: Compression, input: &'a [u8]) -> io::Result<Unpacker<'a>> {
        Ok(match codec {
            Compression::None => Unpacker::None(input),
            Compression::Gzip => {
                let decoder = flate2::bufread::MultiGzDecoder::new(input);
                Unpacker::Gzip(Box::new(BufReader::with_capacity(UNPACKED_CHUNK_BYTES, decoder)))
            }
            Compression::Snappy => Unpacker::Snappy(BlockReader::new(snappy::Stream::new(input))),
            Compression::Lz4 => Unpacker::Lz4(BlockReader::new(lz4::Frame::new(input)?)),
            Compression::Zstd => {
                let mut decoder = zstd::stream::read::Decoder::with_buffer(input)?;
                decoder.window_log_max(ZSTD_WINDOW_LOG_MAX)?;
                Unpacker::Zstd(BufReader::with_capacity(UNPACKED_CHUNK_BYTES, decoder))
            }
        })
    }
}

impl Read for Unpacker<'_> {
    fn read(&mut self, output: &mut [u8]) -> io::Result<usize> {
        match self {
            Unpacker::None(bytes) => bytes.read(output),
            Unpacker::Gzip(reader) => reader.read(output),
            Unpacker::Snappy(reader) => reader.read(output),
            Unpacker::Lz4(reader) => reader.read(output),
            Unpacker::Zstd(reader) => reader.read(output),
        }
    }
}

impl BufRead for Unpacker<'_> {
    #[inline]
    fn fill_buf(&mut self) -> io::Result<&[u8]> {
        match self {
            Unpacker::None(bytes) => Ok(bytes),
            Unpacker::Gzip(reader) => reader.fill_buf(),
            Unpacker::Snappy(reader) => reader.fill_buf(),
            Unpacker::Lz4(reader) => reader.fill_buf(),
            Unpacker::Zstd(reader) => reader.fill_buf(),
        }
    }

    #[inline]
    fn consume(&mut self, bytes: usize) {
        match self {
            Unpacker::None(rest) => rest.consume(bytes),
            Unpacker::Gzip(reader) => reader.consume(bytes),
            Unpacker::Snappy(reader) => reader.consume(bytes),
            Unpacker::Lz4(reader) => reader.consume(bytes),
            Unpacker::Zstd(reader) => reader.consume(bytes),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_packed_unpacks() {
        let noise: Vec<u8> = (0u32..200_000).map(|n| (n.wrapping_mul(n) >> 7) as u8).collect();
        for codec in Compression::ALL {
            assert_eq!(Compression::from_id(codec.id()), Ok(codec));
            assert_eq!(Compression::from_name(codec.name()), Some(codec));
            for input in [&[][..], b"a", &[0; 100_000], &noise] {
                let packed = compress(codec, input).expect("memory is there");
                let unpacked = decompress_bounded(codec, &packed, input.len());
                assert_eq!(unpacked.as_deref(), Ok(input), "{codec:?}");
            }
        }
    }

    #[test]
    fn output_stops_at_the_limit() {
        let zeros = vec![0; 10_000_000];
        for codec in Compression::ALL {
            let packed = compress(codec, &zeros).expect("memory is there");
            let refused = decompress_bounded(codec, &packed, zeros.len() - 1);
            assert_eq!(refused, Err(CompressionError::TooLarge(zeros.len() - 1)), "{codec:?}");
        }
    }

    #[test]
    fn limits_follow_the_input() {
        assert_eq!(output_limit(0), MIN_DECOMPRESSION_BYTES);
        assert_eq!(output_limit(usize::MAX), MAX_DECOMPRESSED_BATCH_BYTES);
    }
}

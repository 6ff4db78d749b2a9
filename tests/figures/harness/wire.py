"""Parts of raw requests, in versions without tagged fields."""
import struct, time
from collections.abc import Sequence

PRODUCE, FETCH, METADATA, OFFSET_COMMIT, FIND_COORDINATOR, API_VERSIONS = 0, 1, 3, 8, 10, 18
INIT_PRODUCER_ID, ADD_PARTITIONS_TO_TXN, DESCRIBE_ACLS, CREATE_ACLS, DELETE_ACLS = 22, 24, 29, 30, 31
INCREMENTAL_ALTER_CONFIGS = 44
# Errors that say "not here" or "not yet".
RETRIABLE = {3, 6, 14, 15, 16, 19, 51}


def text(value: str | None) -> bytes:
    return struct.pack(">h", -1) if value is None else struct.pack(">h", len(value)) + value.encode()


def array(items: Sequence[bytes]) -> bytes:
    return struct.pack(">i", len(items)) + b"".join(items)


def frame(key: int, version: int, body: bytes = b"") -> bytes:
    """A whole request, with its length."""
    return struct.pack(">ihhi", 10 + len(body), key, version, 0) + text(None) + body


def one_record(producer: bytes | None = None, record: bytes = b"\x0c\0\0\0\1\0\0") -> bytes:
    """A batch of one record, by default empty, with its length. With a producer's id and epoch it is transactional."""
    now = int(time.time() * 1000)
    attributes, sequence = (0x10, 0) if producer else (0, -1)
    checked = struct.pack(">hiqq10sii", attributes, 0, now, now, producer or b"\xff" * 10, sequence, 1)
    checked += record
    return struct.pack(">iqiibI", len(checked) + 21, 0, len(checked) + 9, -1, 2, crc32c(checked)) + checked


def crc32c(data: bytes) -> int:
    crc = 0xFFFFFFFF
    for byte in data:
        crc ^= byte
        for _ in range(8):
            crc = (crc >> 1) ^ (0x82F63B78 * (crc & 1))
    return crc ^ 0xFFFFFFFF

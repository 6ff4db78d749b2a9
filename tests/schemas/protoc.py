"""Google's compiler of .proto files, as the package grpcio-tools has it."""
import tempfile
from pathlib import Path
from typing import Any

from google.protobuf import descriptor_pb2, descriptor_pool, message_factory
from grpc_tools import protoc

PACKAGE = Path(protoc.__file__).parent


def compiled(files: dict[str, str]) -> Any:
    """The set of descriptors of the last file, which comes after all its imports."""
    with tempfile.TemporaryDirectory() as folder:
        for name, text in files.items():
            Path(folder, name).write_text(text)
        paths = [f"-I{path}" for path in (folder, PACKAGE / "_proto", PACKAGE.parent)]
        assert protoc.main(["protoc", *paths, "--include_imports", f"-o{folder}/out", name]) == 0, text
        return descriptor_pb2.FileDescriptorSet.FromString(Path(folder, "out").read_bytes())


def message_class(descriptors: Any, name: str) -> Any:
    pool = descriptor_pool.DescriptorPool()
    for file in descriptors.file:
        pool.Add(file)
    return message_factory.GetMessageClass(pool.FindMessageTypeByName(name))

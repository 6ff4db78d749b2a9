"""The serializers of confluent-kafka, as a driver of serializers.py. The arguments are the registry's URLs."""
import base64, json, sys
from typing import Any

from confluent_kafka.schema_registry import SchemaRegistryClient
from confluent_kafka.schema_registry.avro import AvroDeserializer, AvroSerializer
from confluent_kafka.schema_registry.json_schema import JSONDeserializer, JSONSerializer
from confluent_kafka.schema_registry.protobuf import ProtobufDeserializer, ProtobufSerializer
from confluent_kafka.serialization import MessageField, SerializationContext
from google.protobuf import descriptor_pb2, json_format

from protoc import message_class

CLIENT = SchemaRegistryClient({"url": ",".join(sys.argv[1:]), "retries.wait.ms": 50})
# With a cache of its own, so that it fetches each id.
READER = SchemaRegistryClient({"url": ",".join(reversed(sys.argv[1:])), "retries.wait.ms": 50})
DESERIALIZERS: dict[str, Any] = {"AVRO": AvroDeserializer(READER), "JSON": JSONDeserializer(None, schema_registry_client=READER)}


def answer(request: dict[str, Any]) -> object:
    context, kind = SerializationContext(request["topic"], MessageField.VALUE), request["kind"]
    message = f"shop.Order.{request['nested']}" if "nested" in request else "shop.Order"
    if "bytes" in request:
        value = DESERIALIZERS[message if kind == "PROTOBUF" else kind](base64.b64decode(request["bytes"]), context)
        return json_format.MessageToDict(value) if kind == "PROTOBUF" else value
    serializer: Any
    value = request["value"]
    if kind == "PROTOBUF":
        order = message_class(descriptor_pb2.FileDescriptorSet.FromString(base64.b64decode(request["descriptors"])), message)
        DESERIALIZERS[message] = ProtobufDeserializer(order, schema_registry_client=READER)
        serializer, value = ProtobufSerializer(order, CLIENT), order(**value)
    else:
        serializer = AvroSerializer(CLIENT, request["schema"]) if kind == "AVRO" else JSONSerializer(request["schema"], CLIENT)
    return base64.b64encode(serializer(value, context)).decode()


for line in sys.stdin:
    try:
        print(json.dumps({"result": answer(json.loads(line))}), flush=True)
    except Exception as error:
        print(json.dumps({"error": repr(error), "status": getattr(error, "http_status_code", 0)}), flush=True)

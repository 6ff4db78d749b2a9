// The serializers of Confluent's client for JavaScript, as a driver of serializers.py. The arguments are the registry's URLs.
const { createInterface } = require("node:readline");
const protobuf = require("@bufbuild/protobuf");
const { FileDescriptorSetSchema } = require("@bufbuild/protobuf/wkt");
const confluent = require("@confluentinc/schemaregistry");

const { VALUE } = confluent.SerdeType;
const connect = (baseURLs) => new confluent.SchemaRegistryClient({ baseURLs, retriesWaitMs: 50 });
const client = connect(process.argv.slice(2));
// With a cache of its own, so that it fetches each id.
const reader = connect(process.argv.slice(2).reverse());
const deserializers = {
  AVRO: new confluent.AvroDeserializer(reader, VALUE, {}),
  PROTOBUF: new confluent.ProtobufDeserializer(reader, VALUE, {}),
  JSON: new confluent.JsonDeserializer(reader, VALUE, { validate: true }),
};

async function write({ kind, topic, schema, descriptors, value }) {
  if (kind === "PROTOBUF") {
    const files = protobuf.fromBinary(FileDescriptorSetSchema, Buffer.from(descriptors, "base64"));
    const order = protobuf.createFileRegistry(files).getMessage("shop.Order");
    const serializer = new confluent.ProtobufSerializer(client, VALUE, { autoRegisterSchemas: true });
    serializer.registry.add(order);
    return serializer.serialize(topic, protobuf.create(order, value));
  }
  const useSchemaId = await client.register(`${topic}-value`, { schemaType: kind, schema });
  const Serializer = kind === "AVRO" ? confluent.AvroSerializer : confluent.JsonSerializer;
  return new Serializer(client, VALUE, { useSchemaId }).serialize(topic, value);
}

async function answer(request) {
  if (!request.bytes) return (await write(request)).toString("base64");
  const value = await deserializers[request.kind].deserialize(request.topic, Buffer.from(request.bytes, "base64"));
  return { ...value, $typeName: undefined };
}

(async () => {
  for await (const line of createInterface({ input: process.stdin })) {
    const failed = (error) => ({ error: String(error), status: error.status ?? 0 });
    console.log(JSON.stringify(await answer(JSON.parse(line)).then((result) => ({ result }), failed)));
  }
})();

// The client and the Serde of franz-go's pkg/sr, as a driver of serializers.py. The arguments are the registry's URLs.
package main

import (
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"os"

	"github.com/linkedin/goavro/v2"
	"github.com/twmb/franz-go/pkg/sr"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protodesc"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/descriptorpb"
	"google.golang.org/protobuf/types/dynamicpb"
	_ "google.golang.org/protobuf/types/known/timestamppb"
)

type request struct {
	Kind                  sr.SchemaType
	Topic, Schema, Nested string
	Value                 json.RawMessage
	Bytes                 []byte
}

// A conversion turns JSON into the bytes of a format, or back. Its failure ends the program.
type conversion func([]byte) []byte

func check(err error) {
	if err != nil {
		panic(err)
	}
}

func must[T any](value T, err error) T {
	check(err)
	return value
}

func avro(schema string) (encode, decode conversion) {
	codec := must(goavro.NewCodec(schema))
	native := func(value any, _ []byte, err error) any { return must(value, err) }
	encode = func(text []byte) []byte {
		return must(codec.BinaryFromNative(nil, native(codec.NativeFromTextual(text))))
	}
	decode = func(data []byte) []byte {
		return must(codec.TextualFromNative(nil, native(codec.NativeFromBinary(data))))
	}
	return
}

func protobuf(serialized, nested string) (encode, decode conversion, index []int) {
	var file descriptorpb.FileDescriptorProto
	check(proto.Unmarshal(must(base64.StdEncoding.DecodeString(serialized)), &file))
	order := must(protodesc.NewFile(&file, protoregistry.GlobalFiles)).Messages().ByName("Order")
	index = []int{order.Index()}
	if nested != "" {
		order = order.Messages().ByName(protoreflect.Name(nested))
		index = append(index, order.Index())
	}
	message := dynamicpb.NewMessage(order)
	encode = func(text []byte) []byte {
		check(protojson.Unmarshal(text, message))
		return must(proto.Marshal(message))
	}
	decode = func(data []byte) []byte {
		check(proto.Unmarshal(data, message))
		return must(protojson.Marshal(message))
	}
	return encode, decode, index
}

// serdeOf knows the schema that the registry has under an id.
func serdeOf(client *sr.Client, id int, nested string) (*sr.Serde, error) {
	schema, err := client.SchemaByID(sr.WithParams(context.Background(), sr.Format("serialized")), id)
	if err != nil {
		return nil, err
	}
	var index []int
	var encode conversion = func(text []byte) []byte { return text }
	decode := encode
	switch schema.Type {
	case sr.TypeAvro:
		encode, decode = avro(schema.Schema)
	case sr.TypeProtobuf:
		encode, decode, index = protobuf(schema.Schema, nested)
	}
	serde := sr.NewSerde()
	serde.Register(id, json.RawMessage{}, sr.Index(index...),
		sr.EncodeFn(func(value any) ([]byte, error) { return encode(value.(json.RawMessage)), nil }),
		sr.DecodeFn(func(data []byte, value any) error { return json.Unmarshal(decode(data), value) }))
	return serde, nil
}

func answer(client *sr.Client, asked request) (any, error) {
	id, _, err := new(sr.ConfluentHeader).DecodeID(asked.Bytes)
	if asked.Bytes == nil {
		var created sr.SubjectSchema
		created, err = client.CreateSchema(context.Background(), asked.Topic+"-value", sr.Schema{Schema: asked.Schema, Type: asked.Kind})
		id = created.ID
	}
	if err != nil {
		return nil, err
	}
	serde, err := serdeOf(client, id, asked.Nested)
	if err != nil {
		return nil, err
	}
	if asked.Bytes == nil {
		return must(serde.Encode(asked.Value)), nil
	}
	check(serde.Decode(asked.Bytes, &asked.Value))
	return asked.Value, nil
}

func main() {
	client := must(sr.NewClient(sr.URLs(os.Args[1:]...)))
	for input := json.NewDecoder(os.Stdin); input.More(); {
		var asked request
		check(input.Decode(&asked))
		result, err := answer(client, asked)
		line := map[string]any{"result": result}
		if err != nil {
			refusal := &sr.ResponseError{}
			errors.As(err, &refusal)
			line = map[string]any{"error": err.Error(), "status": refusal.StatusCode}
		}
		check(json.NewEncoder(os.Stdout).Encode(line))
	}
}

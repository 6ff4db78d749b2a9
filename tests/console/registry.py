"""A schema registry with three schemas, and messages that are encoded by them."""
import json, struct, threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

PAYMENT = {"type": "record", "name": "Payment", "fields": [
    {"name": "id", "type": "long"},
    {"name": "payer", "type": "string"},
    {"name": "method", "type": {"type": "enum", "name": "Method", "symbols": ["CARD", "TRANSFER"]}}]}
SHIPMENT = 'syntax = "proto3"; import "place.proto"; message Shipment { int32 parcels = 1; Place to = 2; }'
PLACE = 'syntax = "proto3"; message Place { string city = 1; }'
ANSWERS = {
    "/schemas/ids/1": {"schema": json.dumps(PAYMENT)},
    "/schemas/ids/2": {"schemaType": "PROTOBUF", "schema": SHIPMENT,
                       "references": [{"name": "place.proto", "subject": "place", "version": 1}]},
    "/subjects/place/versions/1": {"schemaType": "PROTOBUF", "schema": PLACE}}


class Handler(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        answer = ANSWERS.get(self.path.partition("?")[0])
        body = json.dumps(answer or {"error_code": 40403, "message": "Schema not found"}).encode()
        self.send_response(200 if answer else 404)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, format: str, *args: object) -> None:
        """Keeps requests out of the test's output."""


def start() -> str:
    """Serves until the process ends. Returns the URL."""
    server = ThreadingHTTPServer(("127.0.0.1", 0), Handler)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    return f"http://127.0.0.1:{server.server_port}"


def header(schema_id: int) -> bytes:
    return struct.pack(">bI", 0, schema_id)


def varint(number: int) -> bytes:
    return bytes([number]) if number < 128 else bytes([number & 127 | 128]) + varint(number >> 7)


def avro_transfer(number: int, payer: bytes) -> bytes:
    """Avro's zigzag encoding doubles a number that is not negative."""
    return header(1) + varint(2 * number) + varint(2 * len(payer)) + payer + varint(2 * 1)


def protobuf_shipment(parcels: int, city: bytes) -> bytes:
    """The zero after the header selects the schema's first message."""
    place = b"\x0a" + varint(len(city)) + city
    return header(2) + b"\0\x08" + varint(parcels) + b"\x12" + varint(len(place)) + place
